//! Rows of chunks: their redundancy, their shards, and the extents that lie in them.

use prost::{Enumeration, Message};
use types::extent::Extent;
use types::ids::ChunkId;
use types::range_set::RangeSet;
use types::redundancy::Redundancy;

use crate::damage::Loss;

/// Redundancy as stored: parity 0 and `copies` > 0, or data and parity.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RedundancyRow {
    /// Copies(n) when not 0.
    #[prost(uint32, tag = "1")]
    pub copies: u32,
    /// Erasure data columns.
    #[prost(uint32, tag = "2")]
    pub data: u32,
    /// Erasure parity columns.
    #[prost(uint32, tag = "3")]
    pub parity: u32,
}

impl From<Redundancy> for RedundancyRow {
    fn from(redundancy: Redundancy) -> RedundancyRow {
        match redundancy {
            Redundancy::Copies(copies) => RedundancyRow { copies: copies.into(), data: 0, parity: 0 },
            Redundancy::Erasure { data, parity } => {
                RedundancyRow { copies: 0, data: data.into(), parity: parity.into() }
            }
        }
    }
}

impl RedundancyRow {
    /// The policy, `None` for numbers that cannot be one.
    pub fn policy(&self) -> Option<Redundancy> {
        let policy = match self.copies {
            0 => Redundancy::Erasure { data: self.data.try_into().ok()?, parity: self.parity.try_into().ok()? },
            copies => Redundancy::Copies(copies.try_into().ok()?),
        };
        policy.is_supported().then_some(policy)
    }
}

/// A chunk's redundancy. That of a compressed chunk is in a field which older programs skip. They find no policy and fail, instead
/// of serving frames as data.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ChunkRedundancy {
    /// This field and the next two are those of [`RedundancyRow`].
    #[prost(uint32, tag = "1")]
    copies: u32,
    #[prost(uint32, tag = "2")]
    data: u32,
    #[prost(uint32, tag = "3")]
    parity: u32,
    #[prost(message, optional, tag = "4")]
    of_frames: Option<RedundancyRow>,
}

impl From<RedundancyRow> for ChunkRedundancy {
    fn from(RedundancyRow { copies, data, parity }: RedundancyRow) -> ChunkRedundancy {
        ChunkRedundancy { copies, data, parity, of_frames: None }
    }
}

impl From<Redundancy> for ChunkRedundancy {
    fn from(redundancy: Redundancy) -> ChunkRedundancy {
        RedundancyRow::from(redundancy).into()
    }
}

impl ChunkRedundancy {
    /// The policy, `None` for numbers that cannot be one.
    pub fn policy(&self) -> Option<Redundancy> {
        self.of_frames.unwrap_or(self.for_older_programs()).policy()
    }

    /// What a program finds that does not know compression.
    pub fn for_older_programs(&self) -> RedundancyRow {
        RedundancyRow { copies: self.copies, data: self.data, parity: self.parity }
    }
}

/// How a compressed chunk's logical bytes are stored: as zstd frames, followed by the table of their lengths.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Frames {
    #[prost(uint64, tag = "1")]
    pub logical_len: u64,
    /// The bytes of frames and tables, without the padding of the last stripe.
    #[prost(uint64, tag = "2")]
    pub stored_len: u64,
    /// The logical bytes of each frame but the last.
    #[prost(uint32, tag = "3")]
    pub frame_size: u32,
    #[prost(fixed64, tag = "4")]
    pub table_crc: u64,
}

/// A run of logical bytes in a chunk.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ExtentRow {
    /// First byte inside the blob.
    #[prost(uint64, tag = "1")]
    pub logical: u64,
    #[prost(uint64, tag = "2")]
    pub chunk: u64,
    /// First byte inside the chunk.
    #[prost(uint64, tag = "3")]
    pub offset: u64,
    #[prost(uint64, tag = "4")]
    pub len: u64,
}

impl From<Extent> for ExtentRow {
    fn from(Extent { logical, chunk, offset, len }: Extent) -> ExtentRow {
        ExtentRow { logical, chunk: chunk.0, offset, len }
    }
}

impl ExtentRow {
    pub fn extent(&self) -> Extent {
        Extent { logical: self.logical, chunk: ChunkId(self.chunk), offset: self.offset, len: self.len }
    }

    /// The part inside a range of logical offsets; `None` if there is none.
    pub fn slice(&self, range: std::ops::Range<u64>) -> Option<ExtentRow> {
        let start = self.logical.max(range.start);
        let end = (self.logical + self.len).min(range.end);
        (start < end).then(|| ExtentRow {
            logical: start,
            offset: self.offset + (start - self.logical),
            len: end - start,
            ..*self
        })
    }
}

/// One shard of a chunk: which column, which placement, on which disk.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ShardRow {
    /// Index in the chunk.
    #[prost(uint32, tag = "1")]
    pub index: u32,
    #[prost(uint64, tag = "2")]
    pub placement: u64,
    #[prost(uint64, tag = "3")]
    pub disk: u64,
    /// Some of its bytes are damaged or missing: it is read last, and replaced.
    #[prost(bool, tag = "4")]
    pub bad: bool,
    /// It is `bad` only because its disk was away. It counts again once the disk shows that it has all its bytes.
    #[prost(bool, tag = "5")]
    pub is_absent: bool,
}

/// A move that is under way: shards that will replace those of the same index at its commit.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MoveRow {
    /// Unique number of the move.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(message, repeated, tag = "2")]
    pub shards: Vec<ShardRow>,
    /// The chunk is transcoded: all its shards are replaced by these, of this policy.
    #[prost(message, optional, tag = "3")]
    pub target_redundancy: Option<RedundancyRow>,
    /// The length of each new shard after the transcode.
    #[prost(uint64, tag = "4")]
    pub sealed_len: u64,
    /// The transcode compresses the chunk, so its commit brings the length. Since feature level 30.
    #[prost(bool, tag = "5")]
    pub compresses: bool,
}

/// Where a chunk is in its life cycle; read with [`ChunkRow::state()`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum ChunkState {
    /// A session may append.
    Open = 0,
    /// Its length is final.
    Sealed = 1,
    /// Marked for deletion: it has no references and no writer, and its shards are being deleted.
    Deleting = 2,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ChunkRow {
    #[prost(message, required, tag = "1")]
    pub redundancy: ChunkRedundancy,
    /// Bytes of a cell (erasure only).
    #[prost(uint64, tag = "2")]
    pub cell_size: u64,
    /// Most logical bytes.
    #[prost(uint64, tag = "3")]
    pub capacity: u64,
    /// The chunk's own epoch.
    #[prost(uint64, tag = "4")]
    pub epoch: u64,
    /// 0 open, 1 sealed, 2 marked for deletion.
    #[prost(enumeration = "ChunkState", tag = "5")]
    pub state: i32,
    /// Bytes of each *shard* when sealed. See [`ChunkRow::logical_len`] for those of the chunk.
    #[prost(uint64, tag = "6")]
    pub sealed_len: u64,
    /// The session it was granted to.
    #[prost(uint64, tag = "7")]
    pub session: u64,
    /// The session released it or ended.
    #[prost(bool, tag = "8")]
    pub released: bool,
    #[prost(message, repeated, tag = "9")]
    pub shards: Vec<ShardRow>,
    /// End of the highest committed extent, logical bytes.
    #[prost(uint64, tag = "10")]
    pub committed_len: u64,
    /// Logical bytes that committed extents refer to.
    #[prost(uint64, tag = "11")]
    pub live_bytes: u64,
    /// At most one move.
    #[prost(message, optional, tag = "12")]
    pub pending_move: Option<MoveRow>,
    /// The redundancy to which the chunk is to be transcoded, if that differs from its current one.
    #[prost(message, optional, tag = "13")]
    pub target_redundancy: Option<RedundancyRow>,
    /// It is in a volume's journal: its redundancy is the volume's, whatever the cluster's is.
    #[prost(bool, tag = "14")]
    pub of_volume: bool,
    /// The storage class whose redundancy it keeps, whatever the cluster's is; 0 = none.
    #[prost(uint32, tag = "15")]
    pub class: u32,
    /// Present if it is compressed. This and the rest since feature level 30.
    #[prost(message, optional, tag = "16")]
    pub frames: Option<Frames>,
    /// It is never compressed: that would save too little, or its volume does not want it.
    #[prost(bool, tag = "17")]
    pub stays_plain: bool,
    /// The cluster clock at its release, in seconds; 0 if that was at a lower feature level.
    #[prost(uint64, tag = "18")]
    pub released_clock_s: u64,
    /// It has taken bytes of a compressed chunk, so it is released and compressed at once. Since feature level 38.
    #[prost(bool, tag = "30")]
    pub is_expanded: bool,
    /// Since feature level 38.
    #[prost(message, optional, boxed, tag = "19")]
    pub loss: Option<Box<Loss>>,
}

impl ChunkRow {
    /// Whether it has lost bytes that something may still need.
    pub fn has_harmful_loss(&self) -> bool {
        self.loss.as_ref().is_some_and(|loss| !loss.is_harmless)
    }

    /// The logical bytes that are recorded as lost.
    pub fn lost(&self) -> RangeSet {
        self.loss.as_ref().map(|loss| loss.ranges.set()).unwrap_or_default()
    }

    /// Whether a read needs damaged shards, and enough of those are on disks that work.
    pub fn needs_damaged_shards(&self, is_working: impl Fn(u64) -> bool) -> bool {
        let needed = self.redundancy.policy().map_or(0, Redundancy::needed);
        let sound = self.shards.iter().filter(|shard| !shard.bad || shard.is_absent).count();
        sound < needed && self.shards.iter().filter(|shard| is_working(shard.disk)).count() >= needed
    }

    /// The logical bytes of a sealed chunk. Only whole stripes count, because no byte of a stripe that the seal cut short was
    /// ever acknowledged.
    pub fn logical_len(&self) -> u64 {
        self.frames.map_or_else(|| self.stored_len(), |frames| frames.logical_len)
    }

    /// The bytes that a sealed chunk's redundancy protects: its frames if it is compressed, and else its logical bytes.
    pub fn stored_len(&self) -> u64 {
        let cell = self.cell_size.max(1);
        match (self.frames, self.redundancy.policy()) {
            (Some(frames), _) => frames.stored_len,
            (None, Some(Redundancy::Erasure { data, .. })) => {
                (self.sealed_len / cell * cell).saturating_mul(data.into())
            }
            (None, _) => self.sealed_len,
        }
    }

    /// The bytes of each shard. Of an open chunk, only the committed ones are known.
    pub fn shard_len(&self) -> u64 {
        match self.state() {
            ChunkState::Open => self.committed_len / self.redundancy.policy().map_or(1, Redundancy::needed) as u64,
            _ => self.sealed_len,
        }
    }

    /// Whether its live bytes would take more room than it does, if they were written out uncompressed.
    pub fn grows_by_compaction(&self) -> bool {
        self.frames.is_some_and(|frames| self.live_bytes > frames.stored_len)
    }

    /// Whether a chunk that takes so many of its live bytes must be compressed at once, to keep the pool from getting fuller.
    pub fn expands_into_copy(&self, live_bytes: u64) -> bool {
        self.frames.map_or(self.is_expanded, |frames| live_bytes > frames.stored_len)
    }

    /// Says how the chunk is stored from now on.
    pub fn set_layout(&mut self, redundancy: RedundancyRow, frames: Option<Frames>) {
        self.frames = frames;
        self.redundancy = match frames {
            Some(_) => ChunkRedundancy { of_frames: Some(redundancy), ..ChunkRedundancy::default() },
            None => redundancy.into(),
        };
    }
}

/// A placement whose shard is to be deleted from its disk.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct DeleteRow {
    #[prost(uint64, tag = "1")]
    pub disk: u64,
    #[prost(uint64, tag = "2")]
    pub chunk: u64,
}
