//! Rows of chunks: their redundancy, their shards, and the extents that lie in them.

use prost::{Enumeration, Message};
use types::extent::Extent;
use types::ids::ChunkId;
use types::redundancy::Redundancy;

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
    pub redundancy: RedundancyRow,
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
    /// Bytes of each *shard* when sealed.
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
}

/// A placement whose shard is to be deleted from its disk.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct DeleteRow {
    #[prost(uint64, tag = "1")]
    pub disk: u64,
    #[prost(uint64, tag = "2")]
    pub chunk: u64,
}
