//! Rows: the values of the metaserver's tables, as protobuf. Unknown fields are kept out of
//! decisions, so later versions may add fields.

use prost::bytes::Bytes;
use prost::{Enumeration, Message};
use types::extent::Extent;
use types::ids::ChunkId;
use types::redundancy::Redundancy;

use crate::blob_name::BlobRange;
use crate::encryption::BlobEncryption;
use crate::lock::LockRow;
use crate::remote_place::{RemoteClass, RemotePlace, RestoredUntil};

/// A disk with fewer bytes available gets no new chunk.
pub const SPACE_MIN: u64 = 32 << 20;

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
    /// Bytes of each of them then.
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
    /// The policy it is to have in the end, if that is another one.
    #[prost(message, optional, tag = "13")]
    pub target_redundancy: Option<RedundancyRow>,
    /// It is in a volume's journal: its redundancy is the volume's, whatever the cluster's is.
    #[prost(bool, tag = "14")]
    pub of_volume: bool,
    /// The storage class whose redundancy it keeps, whatever the cluster's is; 0 = none.
    #[prost(uint32, tag = "15")]
    pub class: u32,
}

/// Whether a disk's shards count; read with [`DiskRow::state()`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum DiskState {
    /// In use.
    In = 0,
    /// The cluster does without it: it was silent for too long, has failed, or was removed.
    Lost = 1,
}

/// The kind of drive under a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum DeviceClass {
    /// Not detected, or not chosen.
    Unknown = 0,
    Ssd = 1,
    Hdd = 2,
}

impl DeviceClass {
    /// As operators write it; `None` for `Unknown`.
    pub fn name(self) -> Option<&'static str> {
        match self {
            DeviceClass::Unknown => None,
            DeviceClass::Ssd => Some("ssd"),
            DeviceClass::Hdd => Some("hdd"),
        }
    }

    pub fn named(name: &str) -> Option<DeviceClass> {
        [DeviceClass::Ssd, DeviceClass::Hdd].into_iter().find(|class| class.name() == Some(&name.to_ascii_lowercase()))
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct DiskRow {
    /// Random name of the store on it.
    #[prost(uint64, tag = "1")]
    pub store: u64,
    /// Process name.
    #[prost(string, tag = "2")]
    pub node: String,
    /// Failure domain path: zone/rack/host, the smallest domain last.
    #[prost(string, tag = "3")]
    pub domain: String,
    /// Address of the process for frames; empty when it is in this process.
    #[prost(string, tag = "4")]
    pub address: String,
    /// The directory, for display and for "same place, other store".
    #[prost(string, tag = "5")]
    pub path: String,
    /// 0 in use, 1 lost.
    #[prost(enumeration = "DiskState", tag = "6")]
    pub state: i32,
    /// It takes no new shards, and those it has are moved away. It is in use all the same.
    #[prost(bool, tag = "7")]
    pub draining: bool,
    /// An operator has taken it out of the pool for good; `state` is `Lost` then.
    #[prost(bool, tag = "8")]
    pub removed: bool,
    /// Address of the metaserver replica that lives in the same directory; empty = none.
    #[prost(string, tag = "9")]
    pub replica: String,
    /// What its node has found out, and what an operator has said instead; see [`DiskRow::device`].
    #[prost(enumeration = "DeviceClass", tag = "10")]
    pub detected_device: i32,
    #[prost(enumeration = "DeviceClass", tag = "11")]
    pub chosen_device: i32,
    /// It is kept for a replica of the metadata: like a draining disk it takes no shards, and gives up those it has.
    #[prost(bool, tag = "12")]
    pub is_metadata_only: bool,
    /// It is `Lost`, but chunks keep its shards until they are replaced, and it is taken back if it works again.
    #[prost(bool, tag = "13")]
    pub may_return: bool,
    /// Until this reading of the cluster clock its silence is no reason to give it up.
    #[prost(uint64, optional, tag = "14")]
    pub maintenance_until_clock_ms: Option<u64>,
}

impl DiskRow {
    pub fn device(&self) -> DeviceClass {
        match self.chosen_device() {
            DeviceClass::Unknown => self.detected_device(),
            chosen => chosen,
        }
    }

    /// Whether new shards may go there, if it works and has room.
    pub fn takes_shards(&self) -> bool {
        self.state() == DiskState::In && !self.gives_up_shards()
    }

    /// Whether what it holds may be read again some day.
    pub fn holds_shards(&self) -> bool {
        self.state() == DiskState::In || self.may_return
    }

    /// Whether its shards are moved to other disks.
    pub fn gives_up_shards(&self) -> bool {
        self.draining || self.is_metadata_only
    }

    pub fn replica_fitness(&self) -> ReplicaFitness {
        match (self.device(), self.is_metadata_only) {
            (_, true) => ReplicaFitness::MetadataOnly,
            (DeviceClass::Ssd, false) => ReplicaFitness::Ssd,
            (_, false) => ReplicaFitness::Other,
        }
    }
}

/// How well a directory suits a replica of the metadata. The best sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ReplicaFitness {
    MetadataOnly,
    Ssd,
    Other,
}

/// A session: one process start that may hold grants and send commands.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SessionRow {
    /// Process name, for display.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Commands at or below are acknowledged by the client.
    #[prost(uint64, tag = "2")]
    pub floor: u64,
    #[prost(bool, tag = "3")]
    pub ended: bool,
}

/// A blob that deleted rows have named, and that still counts them.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct QueuedBlobRow {
    /// How many such rows.
    #[prost(uint64, tag = "1")]
    pub references: u64,
}

/// The outcome of a command, kept until the client has acknowledged it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OutcomeRow {
    /// CRC-64 of the command's body.
    #[prost(uint64, tag = "1")]
    pub body_hash: u64,
    /// The encoded outcome.
    #[prost(bytes = "bytes", tag = "2")]
    pub outcome: Bytes,
}

/// How a bucket keeps its keys; fixed when it is made.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum BucketKind {
    /// A sorted list of objects.
    Flat = 0,
    /// A file system.
    Tree = 1,
}

/// Whether a bucket keeps replaced and deleted objects.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum Versioning {
    /// It never did.
    Unversioned = 0,
    Enabled = 1,
    /// It keeps the versions it has; new objects replace the null version.
    Suspended = 2,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct BucketRow {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(string, tag = "3")]
    pub owner: String,
    /// Milliseconds since 1970.
    #[prost(uint64, tag = "4")]
    pub created_ms: u64,
    /// 0 flat, 1 tree.
    #[prost(enumeration = "BucketKind", tag = "5")]
    pub kind: i32,
    /// 0 unversioned, 1 enabled, 2 suspended.
    #[prost(enumeration = "Versioning", tag = "6")]
    pub versioning: i32,
    /// Rises with every change of its settings.
    #[prost(uint64, tag = "7")]
    pub generation: u64,
    /// Object lock is enabled, for good.
    #[prost(bool, tag = "8")]
    pub has_lock: bool,
    /// A flat bucket that has had a snapshot or a schedule, so its rows record when they were written. Since feature level 20.
    #[prost(bool, tag = "9")]
    pub has_history: bool,
    /// Of a clone; see [`BucketRow::origin`].
    #[prost(message, optional, tag = "10")]
    pub inherited_origin: Option<BucketOrigin>,
    /// Its version numbers begin with it, so that two sites never give out the same. 0 = it was never mirrored. This and the
    /// next since feature level 21.
    #[prost(uint64, tag = "11")]
    pub epoch: u64,
    /// A drill has made it, and deletes it despite its locks.
    #[prost(bool, tag = "12")]
    pub is_of_drill: bool,
}

impl BucketRow {
    /// What its version ids and wrapped data keys are bound to. A clone has that of its source, so both hold there.
    pub fn origin(&self) -> BucketOrigin {
        self.inherited_origin.unwrap_or(BucketOrigin { id: self.id, created_ms: self.created_ms })
    }
}

/// The bucket in which a line of clones began.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct BucketOrigin {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub created_ms: u64,
}

/// A bucket in the trash. Objects and uploads stay under its number.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TrashRow {
    /// The bucket, with the name it had.
    #[prost(message, required, tag = "1")]
    pub bucket: BucketRow,
    /// When it came here, milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub trashed_ms: u64,
    /// Until when it can be restored, milliseconds since 1970.
    #[prost(uint64, tag = "3")]
    pub keep_until_ms: u64,
    /// It was purged: what it holds is being removed.
    #[prost(bool, tag = "4")]
    pub purging: bool,
    /// Keys of objects and uploads below this one are gone.
    #[prost(bytes = "bytes", tag = "5")]
    pub purged_upto: Bytes,
    /// The same by the cluster clock, which decides; 0 = trashed before there was one.
    #[prost(uint64, tag = "6")]
    pub keep_until_clock_ms: u64,
    /// A clone that was never complete: its versions go despite their locks. Since feature level 20.
    #[prost(bool, tag = "7")]
    pub ignores_locks: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Pair {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub value: String,
}

/// What a client may say about an object.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MetaRow {
    /// Without quotes.
    #[prost(string, tag = "1")]
    pub etag: String,
    /// Standard headers.
    #[prost(message, repeated, tag = "2")]
    pub content: Vec<Pair>,
    #[prost(message, repeated, tag = "3")]
    pub user: Vec<Pair>,
    /// Checksum kind and base64 value.
    #[prost(message, repeated, tag = "4")]
    pub checksums: Vec<Pair>,
    /// FULL_OBJECT or COMPOSITE.
    #[prost(string, tag = "5")]
    pub checksum_type: String,
    /// Empty = STANDARD.
    #[prost(string, tag = "6")]
    pub storage_class: String,
    #[prost(string, tag = "7")]
    pub owner: String,
    /// An encoded ObjectEncryption; empty if the bytes are not encrypted.
    #[prost(bytes = "bytes", tag = "8")]
    pub encryption: Bytes,
    /// Reserved: compression kind.
    #[prost(uint32, tag = "9")]
    pub compression: u32,
    /// By name.
    #[prost(message, repeated, tag = "10")]
    pub tags: Vec<Pair>,
    /// Its access control list, encoded by the gateway; empty = private.
    #[prost(bytes = "bytes", tag = "11")]
    pub acl: Bytes,
    /// Retention and holds.
    #[prost(message, optional, tag = "12")]
    pub lock: Option<LockRow>,
}

/// Where an object's or part's bytes are: blobs one behind another.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BodyRow {
    /// Empty for no bytes.
    #[prost(message, repeated, tag = "2")]
    pub blobs: Vec<BlobRef>,
}

/// A blob as part of a body.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct BlobRef {
    #[prost(uint64, tag = "1")]
    pub blob: u64,
    #[prost(uint64, tag = "2")]
    pub len: u64,
    /// Set if the bytes are encrypted; `len` then includes their tags.
    #[prost(message, optional, tag = "3")]
    pub encryption: Option<BlobEncryption>,
}

/// A blob: immutable list of extents, or tiny bytes.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BlobRow {
    /// In logical order, without gaps. In a tree they need not begin at 0: blobs are split there.
    #[prost(message, repeated, tag = "1")]
    pub extents: Vec<ExtentRow>,
    /// The bytes themselves, when tiny; then there are no extents.
    #[prost(bytes = "bytes", tag = "2")]
    pub inline: Bytes,
    /// How many rows name it besides the first: copies of an object.
    #[prost(uint64, tag = "3")]
    pub shares: u64,
    /// Present if it came from another site: what its bytes from logical offset 0 on are there. Since feature level 21.
    #[prost(message, optional, tag = "4")]
    pub origin: Option<BlobRange>,
    /// Then it has extents only while it is restored, or on its way back. This and the next since feature level 23.
    #[prost(message, optional, tag = "5")]
    pub remote: Option<RemotePlace>,
    #[prost(message, optional, tag = "6")]
    pub restored: Option<RestoredUntil>,
}

/// A part that an object was completed from.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PartBound {
    /// 1..=10000.
    #[prost(uint32, tag = "1")]
    pub number: u32,
    #[prost(uint64, tag = "2")]
    pub size: u64,
    /// Its checksum of the object's kind, in base64; empty = none.
    #[prost(string, tag = "3")]
    pub checksum: String,
}

/// A version of an object. Here and in the rows of uploads and parts, field 15 is taken: see `tree::s3_rows`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ObjectRow {
    #[prost(uint64, tag = "1")]
    pub size: u64,
    /// Milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub modified_ms: u64,
    /// Orders the versions of a key; 0 = written before the bucket had versions.
    #[prost(uint64, tag = "3")]
    pub version: u64,
    /// Headers and checksums.
    #[prost(message, required, tag = "4")]
    pub meta: MetaRow,
    /// Where the bytes are.
    #[prost(message, required, tag = "5")]
    pub body: BodyRow,
    #[prost(message, repeated, tag = "6")]
    pub parts: Vec<PartBound>,
    #[prost(bool, tag = "7")]
    pub delete_marker: bool,
    /// It was written while versioning was suspended, so it is a null version despite its number.
    #[prost(bool, tag = "8")]
    pub is_suspended: bool,
    /// The cluster clock when it was written; 0 = before there was one.
    #[prost(uint64, tag = "9")]
    pub clock_ms: u64,
    /// The cluster clock when a newer version came; 0 = it is the latest.
    #[prost(uint64, tag = "10")]
    pub replaced_clock_ms: u64,
    /// A delete marker that is not replicated: a lifecycle rule has made it, or it is a replica. Since feature level 22.
    #[prost(bool, tag = "11")]
    pub stays_local: bool,
}

/// An unfinished multipart upload.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UploadRow {
    #[prost(string, tag = "1")]
    pub key: String,
    /// Milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub created_ms: u64,
    /// What the object will carry.
    #[prost(message, required, tag = "3")]
    pub meta: MetaRow,
    /// Announced checksum kind.
    #[prost(string, tag = "4")]
    pub checksum_kind: String,
    /// The cluster clock when it was created; 0 = before there was one.
    #[prost(uint64, tag = "5")]
    pub clock_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct PartRow {
    #[prost(uint64, tag = "1")]
    pub size: u64,
    /// MD5 hex.
    #[prost(string, tag = "2")]
    pub etag: String,
    /// Milliseconds since 1970.
    #[prost(uint64, tag = "3")]
    pub modified_ms: u64,
    /// Kind and base64 value.
    #[prost(message, repeated, tag = "4")]
    pub checksums: Vec<Pair>,
    /// Where the bytes are.
    #[prost(message, required, tag = "5")]
    pub body: BodyRow,
}

/// An access key. The secret is sealed with a key derived from the cluster secret.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AccessKeyRow {
    #[prost(string, tag = "1")]
    pub user: String,
    /// nonce (12 bytes) and AES-256-GCM ciphertext.
    #[prost(bytes = "bytes", tag = "2")]
    pub sealed_secret: Bytes,
    #[prost(bool, tag = "3")]
    pub is_root: bool,
    /// Milliseconds since 1970.
    #[prost(uint64, tag = "4")]
    pub created_ms: u64,
    /// It was mirrored, and is a root key of this other cluster; 0 = no. Since feature level 21.
    #[prost(fixed64, tag = "5")]
    pub root_of: u64,
}

/// A placement whose shard is to be deleted from its disk.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct DeleteRow {
    #[prost(uint64, tag = "1")]
    pub disk: u64,
    #[prost(uint64, tag = "2")]
    pub chunk: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct CounterRow {
    /// The last number given out.
    #[prost(uint64, tag = "1")]
    pub last: u64,
}

/// What the cluster is; written by its first command.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ClusterRow {
    #[prost(uint64, tag = "1")]
    pub cluster: u64,
    /// Decides which commands and fields may be written.
    #[prost(uint64, tag = "2")]
    pub feature_level: u64,
    /// Logical partitions, fixed.
    #[prost(uint32, tag = "3")]
    pub partitions: u32,
    /// Default policy.
    #[prost(message, required, tag = "4")]
    pub redundancy: RedundancyRow,
    /// Logical bytes of a chunk.
    #[prost(uint64, tag = "5")]
    pub chunk_capacity: u64,
    #[prost(uint64, tag = "6")]
    pub cell_size: u64,
    /// When the feature level rose last, milliseconds since 1970; 0 = not since level 9.
    #[prost(uint64, tag = "7")]
    pub raised_ms: u64,
    /// The storage classes that have a redundancy of their own.
    #[prost(message, repeated, tag = "8")]
    pub classes: Vec<ClassRow>,
    /// How many replicas of the metadata an operator wants; absent: by the number of nodes.
    #[prost(uint32, optional, tag = "9")]
    pub voters: Option<u32>,
    /// How often the metadata was recovered, or more.
    #[prost(uint64, tag = "10")]
    pub incarnation: u64,
    /// After a recovery no shard is deleted until this reading of the cluster clock.
    #[prost(uint64, optional, tag = "11")]
    pub keeps_shards_until_clock_ms: Option<u64>,
    /// How long a silent disk is waited for, if an operator has set it.
    #[prost(uint64, optional, tag = "12")]
    pub rebuild_delay_s: Option<u64>,
    /// The name of the root encryption key; empty if it was never replaced.
    #[prost(bytes = "vec", tag = "13")]
    pub root_key: Vec<u8>,
    /// Present while keys may be wrapped by an earlier root key. It rises whenever another such key may have come.
    #[prost(uint64, optional, tag = "14")]
    pub rewrap_round: Option<u64>,
    /// It has been paired, so commands ask for the role of what they change. Since feature level 21.
    #[prost(bool, tag = "15")]
    pub has_datasets: bool,
    /// Since feature level 23.
    #[prost(message, repeated, tag = "16")]
    pub remote_classes: Vec<RemoteClass>,
}

/// The redundancy of a storage class, and the disks that it prefers.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ClassRow {
    #[prost(uint32, tag = "1")]
    pub class: u32,
    #[prost(message, required, tag = "2")]
    pub redundancy: RedundancyRow,
    #[prost(enumeration = "DeviceClass", tag = "3")]
    pub device: i32,
}

/// The cluster clock, as last stored.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ClockRow {
    /// It begins at the wall clock and stands still while there is no leader.
    #[prost(uint64, tag = "1")]
    pub clock_ms: u64,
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
        let (start, end) = (self.logical.max(range.start), (self.logical + self.len).min(range.end));
        (start < end).then(|| ExtentRow {
            logical: start,
            offset: self.offset + (start - self.logical),
            len: end - start,
            ..*self
        })
    }
}
