//! How a process gets, keeps and gives up a volume.
//!
//! - [`recover`] takes it over: raises its epoch, seals its chunks, loads the index and replays the journal.
//! - [`watch`] receives requests from other processes: snapshots, resizes, limits.
//! - [`exports`] ends the requests of deleted exports.
//! - [`idle`] attaches detached volumes for maintenance, and [`leaked`] retries failed detaches.

mod exports;
pub(super) mod idle;
pub(super) mod journal_scan;
pub(super) mod leaked;
pub(super) mod recover;
pub(super) mod watch;
