//! What each operation on a tree bucket means: a POSIX file system as pure functions over sorted rows.
//!
//! The metaserver runs them on its transaction ([`rows::Rows`]) and discards the changes of one that fails. Chunks, sessions
//! and the log are the metaserver's business; buffering and open files are the mount's.
//!
//! A flat bucket uses the same code for its snapshots. It has a head and the tables that keep replaced rows, but no inodes.
//!
//! Invariants:
//! - the usage of a directory is the sum over everything below it, after every operation;
//! - no directory is below itself;
//! - a blob counts the pieces that hold it, current or old: one, unless it was copied or has been in a remote;
//! - an orphan stays until every live mount has reported that it does not have it open;
//! - a snapshot reads as the tree did when it was taken;
//! - two indexes name every row that differs between two snapshots;
//! - while `.snap` is switched off, no inode of a snapshot can be loaded, except for an operator's restore.

pub mod access;
mod acl;
pub mod archive;
mod attributes;
pub mod check;
pub mod clone;
pub mod content;
mod copy;
pub mod delegations;
pub mod diff;
mod directory;
pub mod inode;
pub mod internal_snapshots;
pub mod keys;
pub mod listing;
pub mod local;
pub mod locks;
pub mod lost_and_found;
pub mod mirror;
pub mod mirror_pages;
pub mod mode;
pub mod mounts;
mod names;
pub mod objects;
pub mod operations;
mod orphans;
pub mod owner_quota;
mod path_diff;
pub mod paths;
pub mod queued;
pub mod row_diff;
pub mod rows;
pub mod s3_rows;
pub mod security;
mod setting_copies;
mod snapshot_scan;
pub mod snapshots;
pub mod store;
pub mod subtree;
mod sweep;
pub mod time;
pub mod transitions;
pub mod units;
mod usage;
pub mod valid_names;
pub mod withholding;
pub mod xattrs;

#[cfg(test)]
mod sample;
