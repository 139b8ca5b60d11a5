//! The commands and queries of volumes.

use prost::{Enumeration, Message};
use types::volume::split_account;

use super::rows::{Encryption, Format, Held, Provisioning, Qos, VolumeRow, WantedSize};
use crate::alias::Alias;
use crate::rows::{ExtentRow, RedundancyRow};
use crate::snapshot_request::OwnerProgress;

/// Moves [`Provisioning::format`] forward.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct NoteFormat {
    #[prost(uint64, tag = "1")]
    pub volume: u64,
    #[prost(enumeration = "Format", tag = "2")]
    pub format: i32,
}

/// Asks for volumes in the order of their names. Leaders of earlier releases may ignore any of these fields.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskVolumes {
    #[prost(enumeration = "VolumeFilter", tag = "1")]
    pub filter: i32,
    /// The last name of the page before.
    #[prost(string, tag = "2")]
    pub after: String,
    #[prost(uint32, optional, tag = "3")]
    pub max: Option<u32>,
    /// Only the volumes that this session owns.
    #[prost(uint64, optional, tag = "4")]
    pub session: Option<u64>,
}

impl AskVolumes {
    pub fn only(filter: VolumeFilter) -> AskVolumes {
        AskVolumes { filter: filter.into(), ..AskVolumes::default() }
    }

    /// Whether the row belongs to the list, on whichever page.
    pub fn accepts(&self, row: &VolumeRow) -> bool {
        self.filter().accepts(row) && self.session.is_none_or(|session| session == row.session)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum VolumeFilter {
    All = 0,
    /// Those that wait for compaction or flattening.
    NeedingMaintenance = 1,
    /// Those whose snapshots count against a tenant's quota.
    Metered = 2,
    /// Those that a session owns, other than for maintenance.
    Owned = 3,
}

impl VolumeFilter {
    pub fn accepts(self, row: &VolumeRow) -> bool {
        match self {
            VolumeFilter::All => true,
            VolumeFilter::NeedingMaintenance => row.is_untidy || row.is_flattening,
            VolumeFilter::Metered => row.snapshots_made > 0 && split_account(&row.name).0.is_some(),
            VolumeFilter::Owned => row.has_owner() && !row.is_maintained,
        }
    }
}

/// Names a volume by its number. The query `NumberedVolume` also finds it in the trash.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskNumbered {
    #[prost(uint64, tag = "1")]
    pub volume: u64,
}

/// Asks for an account's volume by an id that it had before it was mirrored or restored, also in the trash.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskAlias {
    #[prost(string, tag = "1")]
    pub account: String,
    #[prost(message, required, tag = "2")]
    pub alias: Alias,
}

/// Records which claim a volume belongs to.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NoteClaim {
    #[prost(uint64, tag = "1")]
    pub volume: u64,
    #[prost(string, tag = "2")]
    pub claim: String,
    /// The id in the claim's handle, if the volume is to be found by another one than its own.
    #[prost(message, optional, tag = "3")]
    pub alias: Option<Alias>,
}

/// Stores a measurement of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct NoteHeldBytes {
    #[prost(uint64, tag = "1")]
    pub volume: u64,
    #[prost(uint64, tag = "2")]
    pub snapshot: u64,
    #[prost(message, required, tag = "3")]
    pub held: Held,
}

/// Makes a volume of zeroes.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CreateVolume {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint64, tag = "2")]
    pub size: u64,
    #[prost(message, required, tag = "3")]
    pub redundancy: RedundancyRow,
    /// How it is encrypted. The client says `suite`, the leader draws the key and wraps it.
    #[prost(message, optional, tag = "4")]
    pub encryption: Option<Encryption>,
    #[prost(message, optional, tag = "5")]
    pub provisioning: Option<Provisioning>,
    /// Its chunks are never compressed.
    #[prost(bool, tag = "6")]
    pub stays_plain: bool,
}

/// Asks for the key of a volume, to encrypt and decrypt by.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskVolumeKey {
    #[prost(uint64, tag = "1")]
    pub volume: u64,
}

/// A volume's key. The receiver zeroes `key` after use; it is sent only inside TLS.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct VolumeKey {
    #[prost(uint32, tag = "1")]
    pub suite: u32,
    /// The key's own number, as the row has it.
    #[prost(bytes = "vec", tag = "2")]
    pub number: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub key: Vec<u8>,
}

impl std::fmt::Debug for VolumeKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("VolumeKey(..)")
    }
}

/// Deletes a detached volume.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DeleteVolume {
    #[prost(string, tag = "1")]
    pub name: String,
}

/// Gives back some chunks of a volume that is being deleted.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct PurgeVolume {
    #[prost(uint64, tag = "1")]
    pub volume: u64,
}

/// Changes the size. Only the owner (epoch above 0) may shrink, having checked that no data is beyond the new size.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ResizeVolume {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint64, tag = "2")]
    pub size: u64,
    #[prost(uint64, tag = "3")]
    pub epoch: u64,
}

/// Asks the volume's owner to shrink it, or withdraws that request. If an epoch is given, the command is the owner's
/// answer to the request.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct WantSize {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, optional, tag = "2")]
    pub wanted: Option<WantedSize>,
    #[prost(uint64, tag = "3")]
    pub epoch: u64,
}

/// Makes the session the owner. With `take_over` also if another session is.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AttachVolume {
    #[prost(string, tag = "1")]
    pub name: String,
    /// The new owner's name, for display.
    #[prost(string, tag = "2")]
    pub owner: String,
    #[prost(bool, tag = "3")]
    pub take_over: bool,
    /// Above 0: only if it was not attached since this epoch.
    #[prost(uint64, tag = "4")]
    pub only_epoch: u64,
    /// Above 0: only the volume of this number; another one may have got its name.
    #[prost(uint64, tag = "5")]
    pub only_volume: u64,
    /// Attach as a maintenance owner, and only if the volume is detached.
    #[prost(bool, tag = "6")]
    pub for_maintenance: bool,
    /// An operator has asked for it; see [`VolumeRow::is_held_back`].
    #[prost(bool, tag = "7")]
    pub is_forced: bool,
    /// Above 0: it is attached for a client of this export, and only if that exists.
    #[prost(uint64, tag = "8")]
    pub export: u64,
    /// Attach as a maintenance owner that receives a mirror's diffs. It takes over from any other. This and the next since
    /// feature level 21.
    #[prost(bool, tag = "9")]
    pub for_mirror: bool,
    /// With `for_maintenance`: also if the owner has vanished; see [`VolumeRow::resumable_epoch`].
    #[prost(bool, tag = "10")]
    pub follows_vanished: bool,
    /// The new owner knows [`VolumeRow::stripes_from_order`]. Since feature level 42.
    #[prost(bool, tag = "11")]
    pub replays_stripes: bool,
    /// The new owner can serve a volume of which [`VolumeRow::is_shared_disk`] is true. Since feature level 45.
    #[prost(bool, tag = "12")]
    pub knows_reservations: bool,
}

/// The owner gives the volume up.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DetachVolume {
    #[prost(uint64, tag = "1")]
    pub volume: u64,
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// The last record written: if the index covers it, there is nothing to replay.
    #[prost(uint64, tag = "3")]
    pub sequence: u64,
    /// Its chunks hold too much dead data.
    #[prost(bool, tag = "4")]
    pub is_untidy: bool,
    /// Chunks that were taken, and to which nothing was ever appended.
    #[prost(uint64, repeated, tag = "5")]
    pub unused: Vec<u64>,
}

/// The owner's journal goes on in these chunks, which were granted to its session.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TakeChunks {
    #[prost(uint64, tag = "1")]
    pub volume: u64,
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    #[prost(uint64, repeated, tag = "3")]
    pub chunks: Vec<u64>,
    /// See [`VolumeChunkRow::is_for_moves`](super::VolumeChunkRow::is_for_moves).
    #[prost(bool, tag = "4")]
    pub is_for_moves: bool,
    /// See [`VolumeChunkRow::is_for_striped_changes`](super::VolumeChunkRow::is_for_striped_changes).
    #[prost(bool, tag = "5")]
    pub is_for_striped_changes: bool,
}

/// A whole index is in the journal. Chunks that nothing in it names and that hold no record after
/// `sequence` are dropped.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Checkpoint {
    #[prost(uint64, tag = "1")]
    pub volume: u64,
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    #[prost(message, repeated, tag = "3")]
    pub root: Vec<ExtentRow>,
    #[prost(uint64, tag = "4")]
    pub sequence: u64,
    #[prost(uint64, tag = "5")]
    pub used: u64,
    #[prost(uint64, repeated, tag = "6")]
    pub drop: Vec<u64>,
    /// Replay begins at the chunk of this order.
    #[prost(uint64, tag = "7")]
    pub from_order: u64,
    /// A clone whose index names no chunk of its base.
    #[prost(bool, tag = "8")]
    pub is_alone: bool,
    /// The bytes that the clone's index maps to chunks of its base.
    #[prost(uint64, tag = "9")]
    pub borrowed: u64,
    /// See [`VolumeRow::doubtful_bytes`](super::VolumeRow::doubtful_bytes).
    #[prost(uint64, tag = "10")]
    pub doubtful_bytes: u64,
    /// See [`VolumeRow::stripes_from_order`].
    #[prost(uint64, optional, tag = "11")]
    pub stripes_from_order: Option<u64>,
}

/// Asks the owner for a snapshot, or withdraws that.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct WantSnapshot {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub snapshot: String,
    #[prost(bool, tag = "3")]
    pub withdraw: bool,
}

/// Keeps the volume as it is after the record of this sequence number. Sent by the owner, or with epoch 0 for a volume
/// that was detached cleanly.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TakeSnapshot {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub snapshot: String,
    #[prost(uint64, tag = "3")]
    pub epoch: u64,
    #[prost(uint64, tag = "4")]
    pub sequence: u64,
    /// Above 0: it has no name, and is for the [`SnapshotRequest`] of this id. Since feature level 21.
    #[prost(fixed64, tag = "5")]
    pub request: u64,
}

/// Deletes a snapshot. One that clones need only loses its name.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DeleteSnapshot {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub snapshot: String,
    /// Above 0: the volume is the one of this number in the trash, not that of the name.
    #[prost(uint64, tag = "3")]
    pub trashed: u64,
}

/// Makes a volume that reads as a snapshot does.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CloneVolume {
    /// The volume and its snapshot.
    #[prost(string, tag = "1")]
    pub from: String,
    #[prost(string, tag = "2")]
    pub snapshot: String,
    #[prost(string, tag = "3")]
    pub name: String,
    /// Bytes, not less than the snapshot's; 0 = as many.
    #[prost(uint64, tag = "4")]
    pub size: u64,
    /// None: as the volume's.
    #[prost(message, optional, tag = "5")]
    pub redundancy: Option<RedundancyRow>,
    /// Above 0: the source is the volume of this number in the trash, not that of the name.
    #[prost(uint64, tag = "6")]
    pub trashed: u64,
    #[prost(message, optional, tag = "7")]
    pub provisioning: Option<Provisioning>,
}

/// Rolls a volume back: its owner replaces the volume's index by that of a snapshot.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RollBack {
    #[prost(uint64, tag = "1")]
    pub volume: u64,
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    #[prost(string, tag = "3")]
    pub snapshot: String,
    /// The sequence number of the last record in the journal.
    #[prost(uint64, tag = "4")]
    pub sequence: u64,
    #[prost(uint64, tag = "5")]
    pub from_order: u64,
}

/// Asks the owner of a clone to copy the data it shares with its base, or to stop copying.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FlattenVolume {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(bool, tag = "2")]
    pub stop: bool,
}

/// Sets the limits of a volume; none: it has none.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SetQos {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, optional, tag = "2")]
    pub qos: Option<Qos>,
    /// It is not from the operator, so it is refused unless [`Qos::ceiling`] allows it. Since feature level 32.
    #[prost(bool, tag = "3")]
    pub keeps_ceiling: bool,
}

/// Renames a detached volume.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RenameVolume {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub to: String,
}

/// Gives back some of the chunks that nothing needs, of a volume that is deleted or has lost a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SweepVolume {
    #[prost(uint64, tag = "1")]
    pub volume: u64,
}

/// A long poll: returns a volume's row once its revision differs from this one, or after a short wait.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskWatch {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// Present if the owner asks.
    #[prost(message, optional, tag = "3")]
    pub progress: Option<OwnerProgress>,
}

/// A page of a volume's snapshots.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskSnapshots {
    #[prost(uint64, tag = "1")]
    pub volume: u64,
    /// Numbers above this one.
    #[prost(uint64, tag = "2")]
    pub after: u64,
}

/// A page of a volume's chunks.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskVolumeChunks {
    #[prost(uint64, tag = "1")]
    pub volume: u64,
    /// Chunk numbers above this one.
    #[prost(uint64, tag = "2")]
    pub after: u64,
}
