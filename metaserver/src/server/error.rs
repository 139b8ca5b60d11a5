//! The service's error, and the failure that a caller receives for it.

use proto::service::{Failure, class, code};
use tree::rows::TreeError;

use crate::consensus::replica::ReplicaError;
use crate::store::StoreFault;

/// Why the leader could not do what was asked.
#[derive(Debug)]
pub(crate) enum MetaServerError {
    Replica(ReplicaError),
    State(StoreFault),
    Failure(Failure),
}

impl From<ReplicaError> for MetaServerError {
    fn from(error: ReplicaError) -> MetaServerError {
        MetaServerError::Replica(error)
    }
}

impl From<StoreFault> for MetaServerError {
    fn from(fault: StoreFault) -> MetaServerError {
        MetaServerError::State(fault)
    }
}

impl From<TreeError> for MetaServerError {
    fn from(error: TreeError) -> MetaServerError {
        match error {
            TreeError::Damaged(text) => MetaServerError::State(StoreFault(text)),
            error => MetaServerError::new(class::GIVE_UP, code::OTHER, error.to_string()),
        }
    }
}

impl MetaServerError {
    pub(crate) fn disks_not_heard() -> MetaServerError {
        let text = "the metadata's leader has not heard from all disks yet";
        MetaServerError::new(class::RETRY, code::OTHER, text)
    }

    pub(crate) fn new(class: u32, code: u32, text: impl Into<String>) -> MetaServerError {
        MetaServerError::Failure(Failure::new(class, code, text))
    }

    pub(crate) fn failure(self) -> Failure {
        match self {
            MetaServerError::Failure(failure) => failure,
            MetaServerError::Replica(ReplicaError::NotLeader(leader)) => {
                let mut failure = Failure::new(class::ELSEWHERE, code::NOT_LEADER, "not the leader");
                failure.hint = leader;
                failure
            }
            MetaServerError::Replica(ReplicaError::Dropped) => {
                Failure::new(class::RETRY, code::OTHER, "leadership moved before the outcome was known")
            }
            MetaServerError::Replica(error @ ReplicaError::Stopped(_)) => {
                Failure::new(class::ELSEWHERE, code::NOT_LEADER, error.to_string())
            }
            MetaServerError::Replica(error @ ReplicaError::TooLarge { .. }) => {
                Failure::new(class::GIVE_UP, code::BAD_REQUEST, error.to_string())
            }
            MetaServerError::State(fault) => Failure::new(class::ELSEWHERE, code::NOT_LEADER, fault.to_string()),
        }
    }
}
