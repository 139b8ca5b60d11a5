//! The chunk layer: append to a chunk, read from a chunk.

pub mod cache;
pub(crate) mod compressed;
pub(crate) mod damage;
mod frame_streams;
pub mod frames;
pub mod layout;
mod layouts;
pub mod packer;
pub mod parity;
pub(crate) mod pieces;
mod read_queues;
pub mod reader;
mod release;
pub mod shards;
pub mod writer;
