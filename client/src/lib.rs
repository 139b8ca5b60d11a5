//! Client library: turns objects, files and volumes into chunk appends and metadata commands. Every gateway uses it.
//!
//! Every write ends in the same two steps: append to a chunk, then commit extents. The chunk layer ([`chunk`]) stores
//! and reads bytes, [`blob`] streams bodies of any size through it, [`object`] and [`mod@file`] give them names, and
//! [`background`] executes what the metaserver plans.
//!
//! Invariants: a byte range of a chunk is written once; after an append whose outcome is unknown the chunk is given up,
//! sealed by the metaserver, and writing goes on in another one; nothing is visible before its command is applied.

pub mod accounts;
pub mod background;
pub mod blob;
pub mod chunk;
pub mod cold_reads;
pub mod damage;
pub mod disks;
pub mod error;
pub mod exports;
pub mod file;
pub mod kms;
pub mod lease_renewer;
mod level;
mod lookups;
pub mod meta;
pub mod object;
mod owned;
mod rate;
mod redundancy;
mod speeds;
pub mod tenants;
pub mod tree_cache;
pub mod trees;
pub mod usage_reports;
pub mod volume;
pub mod write_queue;
