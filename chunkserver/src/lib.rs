//! The chunkserver stores shards: appends, fences, seals, verified reads and deletion. It knows neither objects nor
//! volumes, and deletes a shard only when the metaserver says so.
//!
//! ```text
//! append -> accept (epoch, offset) -> one device write -> flush shared by all waiting -> ack
//! ```
//!
//! Invariants: an ack means written and flushed, with every byte before it; once an epoch is stored no append of a
//! lower one is acked; every byte read was checked against its checksum and against the record's identity; a disk whose
//! flush failed is never flushed again and does not affect other disks.

pub mod service;
pub mod store;
