//! Backups of buckets, trees, volumes and accounts, as restic repositories in remotes (docs/decisions/backups.md).
//!
//! ```text
//! operator -> job in the metadata -> worker with the remote's lease -> saving | pruning | checking | restoring | rehearsing -> repository
//! ```
//!
//! Each module imports only those below it in this list.

pub mod operator;

pub mod remote_setup;

pub(crate) mod worker;

mod running;

mod saving;

mod rehearsing;

mod restoring;

mod pruning;

mod checking;

mod retention;

mod archive;

pub mod catalog;

mod layout;

mod job;

pub mod context;
