//! Consensus: raft-rs, its own log, and the loop that drives both. No other module uses the `raft` crate.
//!
//! ```text
//! propose/read/receive -> inbox -> turn(): step, ready -> messages out, log write, apply
//!                                               ^ persisted <- write + flush (one at a time, grouped)
//! ```
//!
//! A member that is behind gets old entries from the leader's disk (`catch_up`), or else a snapshot (`snapshot_sender`).
//! Other reactors read what a replica has `published`, and make their reads linearizable by a `read_index`.

mod applying;
mod backlog;
mod backup_feed;
mod backup_progress;
mod bad_marks;
pub(crate) mod bad_sectors;
mod catch_up;
mod damaged_state;
mod entry_moves;
mod event_loop;
pub mod failed_entry;
mod helpers;
mod leader_load;
mod local_rows;
pub mod log;
mod membership;
mod old_entries;
mod persist;
mod published;
pub(crate) mod read_ahead;
pub(crate) mod read_index;
mod recovery;
mod recovery_state;
pub mod replica;
mod retention;
pub mod salvage;
pub mod shared_changes;
mod snapshot_offer;
mod snapshot_receiver;
mod snapshot_sender;
mod snapshot_source;
mod snapshot_transfers;
mod start;
mod state_hash;
mod storage;
mod timers;
mod transport;
mod vote_file;

#[cfg(test)]
mod tests;
