//! Backups of buckets, trees, volumes and accounts, as restic repositories in remotes (docs/decisions/backups.md).
//!
//! ```text
//! operator -> job in the metadata -> worker with the remote's lease -> saving | pruning | checking | restoring -> repository
//! ```
//!
//! Each module imports only those below it in this list.

pub mod operator;

pub(crate) mod worker;

mod running;

mod saving;

mod restoring;

mod pruning;

mod checking;

mod retention;

pub mod catalog;

mod layout;

mod job;

pub mod context;
