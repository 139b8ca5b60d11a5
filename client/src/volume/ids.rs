//! Identifiers of ownerships and snapshots, which stay valid when names are reused.

use types::ids::VolumeId;

/// Identifies one ownership of a volume. It holds the id because names are reused and each volume counts its own
/// epochs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ownership {
    pub volume: VolumeId,
    /// Rises with every owner.
    pub epoch: u64,
}

/// Identifies a snapshot permanently, unlike names, which can be reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct SnapshotId {
    pub volume: VolumeId,
    /// Rises with every snapshot of the volume.
    pub number: u64,
}
