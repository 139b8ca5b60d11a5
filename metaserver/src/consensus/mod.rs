//! Consensus: raft-rs, its own log, and the loop that drives both. No other module uses the `raft` crate.
//!
//! ```text
//! propose/read/receive -> inbox -> turn(): step, ready -> messages out, log write, apply
//!                                               ^ persisted <- write + flush (one at a time, grouped)
//! ```

mod event_loop;
mod local_rows;
pub mod log;
mod membership;
mod persist;
mod recovery;
pub mod replica;
mod snapshot;
mod start;
mod state_hash;
mod storage;
mod transport;
