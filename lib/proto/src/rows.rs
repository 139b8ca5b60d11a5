//! Rows: the values of the metaserver's tables, as protobuf. Unknown fields are kept out of
//! decisions, so later versions may add fields.

mod buckets;
mod chunks;
mod cluster;
mod disks;
mod objects;

pub use self::buckets::{BucketKind, BucketOrigin, BucketRow, TrashRow, Versioning};
pub use self::chunks::{
    ChunkRedundancy, ChunkRow, ChunkState, DeleteRow, ExtentRow, Frames, MoveRow, RedundancyRow, ShardRow,
};
pub use self::cluster::{
    AccessKeyRow, ClassRow, ClockRow, ClusterRow, Compression, CounterRow, OutcomeRow, SaturatedCounter, SessionRow,
};
pub use self::disks::{DeviceClass, DiskRow, DiskState, ReplicaFitness, SPACE_MIN};
pub use self::objects::{
    BlobRef, BlobRow, BodyRow, MetaRow, ObjectRow, Pair, PartBound, PartRow, QueuedBlobRow, RenameToken, UploadRow,
};
