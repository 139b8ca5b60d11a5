//! Keeps the blobs of storage classes in a remote (docs/decisions/tiering.md). The metadata queues them; this folder carries bytes.

mod pieces;
pub mod reading;
pub(crate) mod worker;
