//! Backup and recovery of the metadata, for when its Raft group loses its majority. `backup` continuously copies the
//! metadata into a directory, and `recover` makes a new group from such a backup or from a replica
//! (docs/decisions/recovery.md).

pub mod backup;
mod other_nodes;
pub mod recover;
mod sources;

use metaserver::backup::BackupError;
use metaserver::store::StoreFault;

use crate::NodeError;

impl From<BackupError> for NodeError {
    fn from(error: BackupError) -> NodeError {
        NodeError::new(error.to_string())
    }
}

impl From<StoreFault> for NodeError {
    fn from(fault: StoreFault) -> NodeError {
        NodeError::new(fault.to_string())
    }
}

#[cfg(test)]
mod tests;
