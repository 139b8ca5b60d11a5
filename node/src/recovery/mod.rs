//! The metadata's way back after the loss of its majority: `backup` follows it into a directory, and `recover` makes a new
//! group from that or from a replica (docs/decisions/recovery.md).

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
