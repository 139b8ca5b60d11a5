//! A backup of the metadata as files, and the making of a new group from a backup or a replica.
//!
//! ```text
//! label             the cluster and incarnation that it is of
//! snapshot-INDEX    all rows at that log index; called `snapshot.partial` until it is whole and flushed
//! entries-INDEX     the commands after that index, in batches
//! ```
//!
//! The newest snapshot and the entries that follow it without a gap are the backup. `node::recovery` fills the files.

pub mod directory;
pub mod frames;
pub mod restore;
pub mod selection;

use platform::disk::DiskError;
use thiserror::Error;

use crate::store::StoreFault;

#[derive(Debug, Error)]
pub enum BackupError {
    #[error("{}", with_cause(.0))]
    Disk(#[from] DiskError),
    #[error("{file} is damaged: {why}")]
    Damaged { file: String, why: String },
    #[error(transparent)]
    State(#[from] StoreFault),
}

fn with_cause(error: &DiskError) -> String {
    std::error::Error::source(error).map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}

#[cfg(test)]
mod tests;
