//! The file workload and its checker: every client process runs the real mount core on one tree bucket.
//!
//! ```text
//! /0, /1, /2   mounts take turns in each directory; every result is compared with a plain tree
//! /shared      all mounts race for names, locks and quotas; a plain tree follows the Raft log,
//!              and a cache in each process must never differ from it
//! /log         all mounts append at once; an acknowledged record is there exactly once
//! ```
//!
//! Each process also mounts a second tree, with [`write_back`].
//!
//! A turn that ends in a crash or with an unknown outcome may have applied any prefix of its operations. The next turn
//! waits until the session of a crashed mount has ended, and must then find one of those states.

pub mod actor;
pub mod driver;
mod racer;
mod refusals;
mod watcher;
pub mod write_back;
