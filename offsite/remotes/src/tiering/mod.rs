//! Keeps the blobs of storage classes in a remote (docs/decisions/tiering.md). The metadata queues them; this folder carries bytes.

pub mod cache;
pub mod checking;
mod cleaning;
mod pieces;
pub mod reading;
mod restoring;
mod rounds;
pub(crate) mod worker;

use std::time::Duration;

/// How often an empty queue is looked at.
const PERIOD: Duration = Duration::from_secs(1);
const PAUSE_AFTER_PROBLEM: Duration = Duration::from_secs(5);
const BLOBS_AT_ONCE: usize = 16;
