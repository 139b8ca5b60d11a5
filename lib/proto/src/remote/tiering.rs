//! Blobs whose bytes lie in a remote: rows, commands and answers. All of it needs feature level 23.

use prost::bytes::Bytes;
use prost::{Message, Oneof};

use crate::meta::NewBody;
use crate::remote_place::RemotePlace;
use crate::site::change::Nothing;

/// The most blobs or names of one command.
pub const BATCH_MAX: usize = 1000;

/// The blobs of one remote.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TierRow {
    /// The names that this history of the metadata has given out. After a recovery, others may be in use elsewhere.
    #[prost(message, repeated, tag = "1")]
    pub issued: Vec<IssuedNames>,
    #[prost(message, required, tag = "2")]
    pub stored: Amount,
    #[prost(message, required, tag = "3")]
    pub to_move: Amount,
    #[prost(message, required, tag = "4")]
    pub to_fetch: Amount,
    /// Where the search for the objects of its classes goes on.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub scan: Option<Bytes>,
    /// The name from which the search for blobs of classes that have left it goes on.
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
    /// What has left `to_fetch` since that was last empty.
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

/// A worker's command.
#[derive(Clone, PartialEq, Message)]
pub struct ChangeTier {
    #[prost(oneof = "TierChange", tags = "1,2,3,4,5,6,7,8,9,10")]
    pub change: Option<TierChange>,
}

#[derive(Clone, PartialEq, Oneof)]
pub enum TierChange {
    /// Answers the attempt's name; 0 if the blob need not move any more.
    #[prost(message, tag = "1")]
    BeginMove(TierEntry),
    /// All pieces of this name are in the remote.
    #[prost(uint64, tag = "2")]
    CommitMove(u64),
    /// Gives the attempt of this name up, or with 0 a page of all.
    #[prost(uint64, tag = "3")]
    GiveUp(u64),
    #[prost(message, tag = "4")]
    Fill(FillBlob),
    /// Does a page of the scan, the sweep and the expiry of local copies.
    #[prost(message, tag = "5")]
    Maintain(Nothing),
    /// Frees those of the listed names that no blob and no attempt has, and notes how far the inventory is.
    #[prost(message, tag = "6")]
    FreeUnknown(FreedNames),
    #[prost(message, tag = "7")]
    NoteDeleted(FreedNames),
    #[prost(message, tag = "8")]
    NoteInventory(Nothing),
    #[prost(string, tag = "9")]
    NoteProblem(String),
    /// Ends the worker if no class and no blob is left. The [`TierRow`] keeps only the names that it has issued.
    #[prost(message, tag = "10")]
    End(Nothing),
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

/// Of an object in a remote class that must be restored before it is read.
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

impl Amount {
    pub fn add(&mut self, bytes: u64) {
        (self.count, self.bytes) = (self.count + 1, self.bytes + bytes);
    }

    pub fn remove(&mut self, bytes: u64) {
        (self.count, self.bytes) = (self.count.saturating_sub(1), self.bytes.saturating_sub(bytes));
    }
}

impl ArchiveState {
    pub fn is_readable(self) -> bool {
        self.until_ms.is_some() && !self.is_ongoing
    }
}
