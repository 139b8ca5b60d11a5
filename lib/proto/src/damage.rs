//! Bytes that no shard has any more, and the objects, files and volumes that need them.

use prost::{Enumeration, Message};
use types::range_set::RangeSet;

/// The most ranges that a chunk's row lists. Beyond that, the shortest gaps between them count as lost.
pub const LOST_RANGES_MAX: usize = 256;

/// A set of ranges as it is stored and sent: the start and the end of each, in order.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Ranges {
    #[prost(uint64, repeated, tag = "1")]
    bounds: Vec<u64>,
}

impl Ranges {
    pub fn set(&self) -> RangeSet {
        self.bounds.as_chunks().0.iter().map(|[start, end]| *start..*end).collect()
    }
}

impl From<&RangeSet> for Ranges {
    fn from(set: &RangeSet) -> Ranges {
        Ranges { bounds: set.iter().flat_map(|range| [range.start, range.end]).collect() }
    }
}

/// The logical bytes of a chunk for which every holder has shown damage.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Loss {
    #[prost(message, required, tag = "1")]
    pub ranges: Ranges,
    /// No object, file or volume needs them any more.
    #[prost(bool, tag = "2")]
    pub is_harmless: bool,
}

/// Adds ranges to a chunk's [`Loss`], or says that all of it is harmless. The second has no effect if the row has further ranges.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NoteLoss {
    #[prost(uint64, tag = "1")]
    pub chunk: u64,
    #[prost(message, required, tag = "2")]
    pub loss: Loss,
    /// With a harmless loss: those of its ranges that have been read again. The row forgets them.
    #[prost(message, required, tag = "3")]
    pub readable: Ranges,
}

/// What a move does about bytes that no shard has.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum OnLoss {
    /// It fails, because the feature level is too low for anything else.
    Fail = 0,
    /// It records them, and gives them up only if they are known to be harmless. Otherwise the old shards stay.
    Record = 1,
    /// It also gives up those that the row lists already.
    GiveUp = 2,
}

/// Asks for a page of the chunks that have a loss which matters, or too few sound shards although their disks work.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskDamagedChunks {
    #[prost(uint64, tag = "1")]
    pub after: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ChunkLoss {
    #[prost(uint64, tag = "1")]
    pub chunk: u64,
    #[prost(message, required, tag = "2")]
    pub ranges: Ranges,
}

/// Asks what needs these bytes.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskLossUsers {
    #[prost(message, repeated, tag = "1")]
    pub losses: Vec<ChunkLoss>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct LossUsers {
    /// The chunks in which a blob has lost bytes.
    #[prost(uint64, repeated, tag = "1")]
    pub chunks_of_blobs: Vec<u64>,
    /// The volumes whose journals have one of the chunks. Only their indexes say whether they need the bytes.
    #[prost(uint64, repeated, tag = "2")]
    pub volumes: Vec<u64>,
}

/// Asks for the names of what needs these bytes. That reads all objects, so it is repeated with the same id until it is answered.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskDamagedNames {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(message, repeated, tag = "2")]
    pub losses: Vec<ChunkLoss>,
    /// The answer also has these volumes, with their backups.
    #[prost(uint64, repeated, tag = "3")]
    pub volumes: Vec<u64>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct DamagedNames {
    #[prost(message, repeated, tag = "1")]
    pub entries: Vec<DamagedEntry>,
    /// Further ones that are not listed.
    #[prost(uint64, tag = "2")]
    pub unlisted_count: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum DamagedKind {
    Object = 0,
    /// A version that is not the latest.
    OldVersion = 1,
    /// A part of an unfinished multipart upload.
    Upload = 2,
    File = 3,
    /// An object or file that only a snapshot has, or a file that is deleted but still open.
    Kept = 4,
    Volume = 5,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct DamagedEntry {
    #[prost(enumeration = "DamagedKind", tag = "1")]
    pub kind: i32,
    /// The number of its bucket, or of the volume.
    #[prost(uint64, tag = "2")]
    pub dataset: u64,
    #[prost(string, tag = "3")]
    pub bucket: String,
    /// The object's key, or the file's path without its first slash.
    #[prost(string, tag = "4")]
    pub key: String,
    /// Present in a bucket that has versions.
    #[prost(uint64, optional, tag = "5")]
    pub version: Option<u64>,
    /// Empty if they are not known.
    #[prost(message, required, tag = "6")]
    pub ranges: Ranges,
    #[prost(bool, tag = "7")]
    pub is_trashed: bool,
    /// When an object was written; 0 for anything else.
    #[prost(uint64, tag = "8")]
    pub modified_ms: u64,
    /// The remotes whose last backup of the dataset is not older than that.
    #[prost(message, repeated, tag = "9")]
    pub backups: Vec<LastBackup>,
    /// The remotes to which this version has been replicated.
    #[prost(string, repeated, tag = "10")]
    pub replicas: Vec<String>,
    /// For [`DamagedKind::Kept`]: the snapshot, if it is a user's.
    #[prost(string, tag = "11")]
    pub snapshot: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct LastBackup {
    #[prost(string, tag = "1")]
    pub remote: String,
    #[prost(uint64, tag = "2")]
    pub taken_ms: u64,
    #[prost(bool, tag = "3")]
    pub is_incomplete: bool,
}
