//! What every function of apply takes and returns.

use proto::refusal::Refusal;
use types::ids::{Partition, SessionId};

use crate::store::StoreFault;

/// A refusal, or a damaged store (which stops the replica).
pub(crate) enum Stop {
    Refused { refusal: Refusal, text: String },
    Fault(StoreFault),
}

impl From<StoreFault> for Stop {
    fn from(fault: StoreFault) -> Stop {
        Stop::Fault(fault)
    }
}

/// For a refusal whose values say everything.
impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Stop {
        Stop::Refused { refusal, text: String::new() }
    }
}

/// The result of a command: a row, or a type of [`proto::outcome`].
pub(crate) type Applied<T = ()> = Result<T, Stop>;

pub(crate) fn refuse<T>(refusal: Refusal, text: impl Into<String>) -> Result<T, Stop> {
    Err(Stop::Refused { refusal, text: text.into() })
}

/// What apply knows beside the state: where and when the command was proposed.
pub(crate) struct Env {
    pub partition: Partition,
    pub now_ms: u64,
    /// The cluster clock; 0 while the cluster has none.
    pub clock_ms: u64,
    pub session: SessionId,
    /// The cluster's feature level; 0 before it is known.
    pub level: u64,
}

impl Env {
    /// A copy of this environment, switched to the partition of the bucket or volume with this number.
    pub fn in_partition_of(&self, bucket_or_volume: impl Into<u64>) -> Env {
        Env { partition: proto::keys::partition_of(bucket_or_volume), ..*self }
    }

    /// The cluster clock at the end of a period that begins now; 0 while the cluster has none.
    pub fn clock_after(&self, period_ms: u64) -> u64 {
        if self.clock_ms == 0 { 0 } else { self.clock_ms.saturating_add(period_ms) }
    }
}
