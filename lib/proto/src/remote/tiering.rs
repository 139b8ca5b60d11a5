//! Blobs whose bytes lie in a remote: rows, commands and answers. All of it needs feature level 23.

use prost::Message;
use prost::bytes::Bytes;

use crate::effects::Changes::NoDataset;
use crate::home::Home;
use crate::level;
use crate::meta::NewBody;
use crate::remote_place::RemotePlace;
use crate::rule::{ALWAYS, CommandRule, GATEWAY, operations};
use crate::site::change::Nothing;

/// The most blobs or names of one command.
pub const BATCH_MAX: usize = 1000;

/// The blobs of one remote.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TierRow {
    /// The blob names that this history of the metadata has issued. After a recovery, other names may be in use by
    /// another incarnation of the cluster.
    #[prost(message, repeated, tag = "1")]
    pub issued: Vec<IssuedNames>,
    #[prost(message, required, tag = "2")]
    pub stored: Amount,
    #[prost(message, required, tag = "3")]
    pub to_move: Amount,
    #[prost(message, required, tag = "4")]
    pub to_fetch: Amount,
    /// The position at which the scan resumes that looks for objects in this remote's storage classes.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub scan: Option<Bytes>,
    /// The blob name at which the sweep resumes. The sweep looks for blobs whose storage class no longer lies in this
    /// remote.
    #[prost(uint64, optional, tag = "6")]
    pub sweep: Option<u64>,
    /// Why a blob could not be moved, fetched or deleted; empty if the last round had no such one.
    #[prost(string, tag = "7")]
    pub problem: String,
    #[prost(uint64, tag = "8")]
    pub inventory_clock_ms: u64,
    /// The name from which an interrupted inventory goes on.
    #[prost(uint64, tag = "9")]
    pub inventory_from: u64,
    /// The bytes that have been taken off `to_fetch` since it was last empty.
    #[prost(uint64, tag = "10")]
    pub fetched_bytes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct IssuedNames {
    #[prost(uint64, tag = "1")]
    pub incarnation: u64,
    #[prost(uint64, tag = "2")]
    pub first: u64,
    #[prost(uint64, tag = "3")]
    pub last: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Amount {
    #[prost(uint64, tag = "1")]
    pub count: u64,
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
}

/// A blob in one of the tables of a tier.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct TierEntry {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    #[prost(uint64, tag = "2")]
    pub blob: u64,
    /// Its name is 0 while it waits to be moved.
    #[prost(message, required, tag = "3")]
    pub place: RemotePlace,
    /// Only in the queue of restores: the account that waits for it, as `keys::account_hash`. It is 0 below feature level 40.
    #[prost(fixed64, tag = "4")]
    pub account: u64,
}

impl TierEntry {
    /// The first number in its key in the queue of restores. The entries of one lane are restored in order, and the lanes side by side.
    pub fn restore_lane(self) -> u64 {
        if self.account == 0 { self.partition.into() } else { self.account }
    }
}

/// A name whose objects are to be deleted.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct FreedName {
    #[prost(uint64, tag = "1")]
    pub name: u64,
    #[prost(uint64, tag = "2")]
    pub piece_count: u64,
}

/// An operator's command. It names the remote that the class gets, or that it leaves.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SetClassRemote {
    #[prost(uint32, tag = "1")]
    pub class: u32,
    #[prost(bool, tag = "2")]
    pub is_local: bool,
    /// Used if the remote has no key for blobs yet.
    #[prost(bytes = "bytes", tag = "3")]
    pub sealed_key: Bytes,
}

/// A gateway's command. It names no remote.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RestoreObject {
    #[prost(message, required, tag = "1")]
    pub target: crate::version::VersionRef,
    #[prost(uint64, tag = "2")]
    pub keep_ms: u64,
}

operations! {
    /// A worker's command.
    pub struct ChangeTier {}

    pub enum TierChange in change -> CommandRule<'_> {
        /// Answers the attempt's name; 0 if the blob need not move any more.
        BeginMove(TierEntry) = 1 => Home::Partition, level::TIERING, GATEWAY, ALWAYS, NoDataset;
        /// All pieces of this name are in the remote.
        CommitMove[uint64 u64] = 2 => Home::Partition, level::TIERING, GATEWAY, ALWAYS, NoDataset;
        /// Abandons the upload attempt with this name. With 0 it abandons one page of all attempts.
        GiveUp[uint64 u64] = 3 => Home::Group, level::TIERING, GATEWAY, ALWAYS, NoDataset;
        Fill(FillBlob) = 4 => Home::Partition, level::TIERING, GATEWAY, ALWAYS, NoDataset;
        /// Does a page of the scan, the sweep and the expiry of local copies.
        Maintain(Nothing) = 5 => Home::Group, level::TIERING, GATEWAY, ALWAYS, NoDataset;
        /// Frees those of the listed names that no blob and no attempt has, and notes how far the inventory is.
        FreeUnknown(FreedNames) = 6 => Home::Group, level::TIERING, GATEWAY, ALWAYS, NoDataset;
        NoteDeleted(FreedNames) = 7 => Home::Group, level::TIERING, GATEWAY, ALWAYS, NoDataset;
        NoteInventory(Nothing) = 8 => Home::Group, level::TIERING, GATEWAY, ALWAYS, NoDataset;
        NoteProblem[string String] = 9 => Home::Group, level::TIERING, GATEWAY, ALWAYS, NoDataset;
        /// Ends the worker if no class and no blob is left. The [`TierRow`] keeps only the names that it has issued.
        End(Nothing) = 10 => Home::Everywhere, level::TIERING, GATEWAY, ALWAYS, NoDataset;
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct FillBlob {
    #[prost(message, required, tag = "1")]
    pub entry: TierEntry,
    /// Absent if the blob was found local, or gone.
    #[prost(message, optional, tag = "2")]
    pub body: Option<NewBody>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct FreedNames {
    #[prost(message, repeated, tag = "1")]
    pub names: Vec<FreedName>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct TierView {
    #[prost(message, required, tag = "1")]
    pub row: TierRow,
    /// Those that lie in this remote.
    #[prost(uint32, repeated, tag = "2")]
    pub classes: Vec<u32>,
    /// [`TierChange::Maintain`] has something to do.
    #[prost(bool, tag = "3")]
    pub needs_maintenance: bool,
    /// No blob, attempt or freed name is left.
    #[prost(bool, tag = "4")]
    pub is_empty: bool,
}

/// The restore state of an object whose storage class lies in a remote, and which must be restored before it can be
/// read.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ArchiveState {
    /// Present while it is restored, or being restored.
    #[prost(uint64, optional, tag = "1")]
    pub until_ms: Option<u64>,
    #[prost(bool, tag = "2")]
    pub is_ongoing: bool,
    /// The length of a day in lifecycle rules.
    #[prost(uint64, tag = "3")]
    pub day_ms: u64,
}

impl ArchiveState {
    pub fn is_readable(self) -> bool {
        self.until_ms.is_some() && !self.is_ongoing
    }
}
