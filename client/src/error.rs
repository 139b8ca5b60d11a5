//! The error of operations on objects, blobs and accounts, and how the errors of lower layers map to it.

use proto::refusal::Refusal;
use proto::tree::errno::Errno;
use thiserror::Error;

use crate::chunk::reader::ReadError;
use crate::chunk::writer::WriteError;
use crate::meta::MetaError;

/// What a caller can do about a failed object operation. Gateways map it in one table. Any operation may be `Unavailable`.
#[derive(Clone, Debug, Error)]
pub enum ObjectError {
    #[error("bucket does not exist")]
    NoSuchBucket,
    /// The bucket exists and belongs to another user.
    #[error("bucket belongs to another user")]
    BucketAlreadyExists,
    /// The bucket exists and belongs to the caller.
    #[error("bucket already belongs to you")]
    BucketAlreadyOwnedByYou,
    /// A bucket with objects cannot be deleted.
    #[error("bucket is not empty")]
    BucketNotEmpty,
    /// The bucket's state in the trash does not allow the operation, or the cluster's feature level is too low for it.
    #[error("{0}")]
    Trash(String),
    #[error("key does not exist")]
    NoSuchKey,
    #[error("upload does not exist")]
    NoSuchUpload,
    /// Complete names a part that was never uploaded or has another ETag or checksum.
    #[error("part {number} is missing or differs")]
    InvalidPart { number: u32 },
    /// Complete lists parts out of ascending order.
    #[error("parts are not in ascending order")]
    InvalidPartOrder,
    /// A part other than the last is below 5 MiB.
    #[error("part {number} of {size} bytes is smaller than 5 MiB")]
    EntityTooSmall { number: u32, size: u64 },
    /// A condition (If-Match, If-None-Match) did not hold when the command was applied.
    #[error("precondition failed")]
    PreconditionFailed,
    /// No such access key or user.
    #[error("no such key or user")]
    NoSuchAccessKey,
    /// The request is not allowed, or no longer.
    #[error("access denied")]
    Denied,
    /// Overload or a memory budget: retry later.
    #[error("overloaded, retry later: {0}")]
    SlowDown(String),
    /// No quorum, no leader, too few disks: retry later.
    #[error("unavailable: {0}")]
    Unavailable(String),
    #[error("no space left: {0}")]
    NoSpace(String),
    /// More shards are lost or damaged than the redundancy covers.
    #[error("data damaged: {0}")]
    Damaged(String),
    /// A request that can never succeed.
    #[error("invalid: {0}")]
    Invalid(String),
    /// In a tree bucket: the key is no possible path, or a file or directory is in its way.
    #[error("the key does not fit into the tree: {0}")]
    PathConflict(String),
    /// A quota is used up. The string names what the quota applies to.
    #[error("the quota of {0} is used up")]
    QuotaExceeded(String),
    /// The key has no such version.
    #[error("version does not exist")]
    NoSuchVersion,
    /// The version that was found is a delete marker.
    #[error("the version is a delete marker")]
    DeleteMarker {
        /// The marker's version id.
        version: String,
        /// Milliseconds since 1970.
        modified_ms: u64,
        /// Whether the request named the delete marker by its version id.
        is_named: bool,
    },
    /// Object lock protects the version.
    #[error("the version is locked")]
    Locked,
    /// The bucket's kind, versioning state or object lock setting does not allow the operation.
    #[error("{0}")]
    BucketState(String),
    /// The bucket or the accounts are mirrored, and this site is not their primary.
    #[error("{0}")]
    NotPrimary(String),
    /// The object has changed since it was read: read it again.
    #[error("the object has changed")]
    Replaced,
}

impl From<MetaError> for ObjectError {
    fn from(error: MetaError) -> ObjectError {
        match error {
            MetaError::Unavailable(text) => ObjectError::Unavailable(text),
            MetaError::SessionEnded => ObjectError::Unavailable("the session has ended, retry".into()),
            MetaError::Failed(failure) if failure.code == proto::service::code::FULL => {
                ObjectError::NoSpace(failure.text)
            }
            MetaError::Failed(failure) if failure.code == proto::service::code::BUSY => {
                ObjectError::SlowDown(failure.text)
            }
            // The cluster's feature level is too low for the operation.
            MetaError::Failed(failure) if failure.code == proto::service::code::CONFLICT => {
                ObjectError::Trash(failure.text)
            }
            MetaError::Failed(failure) if failure.code == proto::service::code::DELEGATED => {
                ObjectError::SlowDown(failure.text)
            }
            MetaError::Failed(failure) => ObjectError::Unavailable(failure.text),
            MetaError::Refused { refusal, text } => refused(refusal, text),
        }
    }
}

fn refused(refusal: Refusal, text: String) -> ObjectError {
    match refusal {
        Refusal::NoBucket => ObjectError::NoSuchBucket,
        Refusal::BucketExists => ObjectError::BucketAlreadyExists,
        Refusal::BucketYours => ObjectError::BucketAlreadyOwnedByYou,
        Refusal::BucketNotEmpty => ObjectError::BucketNotEmpty,
        Refusal::NoKey => ObjectError::NoSuchKey,
        Refusal::NoUpload => ObjectError::NoSuchUpload,
        Refusal::InvalidPart { number } => ObjectError::InvalidPart { number },
        Refusal::PartOrder => ObjectError::InvalidPartOrder,
        Refusal::PartTooSmall { number, size } => ObjectError::EntityTooSmall { number, size },
        Refusal::Precondition => ObjectError::PreconditionFailed,
        Refusal::Locked => ObjectError::Locked,
        Refusal::Quota => ObjectError::QuotaExceeded(text),
        Refusal::BucketState => ObjectError::BucketState(text),
        Refusal::NotPrimary => ObjectError::NotPrimary(text),
        Refusal::Replaced => ObjectError::Replaced,
        Refusal::Trash => ObjectError::Trash(text),
        Refusal::NoAccessKey => ObjectError::NoSuchAccessKey,
        Refusal::Chunk | Refusal::NotInitialised | Refusal::Disk | Refusal::Epoch => ObjectError::Unavailable(text),
        Refusal::Tree(Errno::Quota) => {
            ObjectError::QuotaExceeded("a directory above this key or of the bucket's account".into())
        }
        Refusal::Tree(Errno::NoSpace) => ObjectError::NoSpace("the tree is full".into()),
        Refusal::Tree(Errno::Io) => ObjectError::Damaged("rows of the tree are missing".into()),
        Refusal::Tree(Errno::Range) => {
            ObjectError::Invalid("names of metadata have at most 250 bytes in a tree bucket".into())
        }
        Refusal::Tree(Errno::Invalid) => {
            ObjectError::PathConflict("a part of it is empty, . or .., or holds NUL".into())
        }
        Refusal::Tree(errno) => ObjectError::PathConflict(errno.to_string()),
        _ => ObjectError::Invalid(text),
    }
}

impl From<WriteError> for ObjectError {
    fn from(error: WriteError) -> ObjectError {
        match error {
            WriteError::Unavailable(text) => ObjectError::Unavailable(text),
            WriteError::NoSpace(text) => ObjectError::NoSpace(text),
            WriteError::SessionEnded => ObjectError::Unavailable("the session has ended, retry".into()),
        }
    }
}

impl From<ReadError> for ObjectError {
    fn from(error: ReadError) -> ObjectError {
        match error {
            ReadError::Gone(_) => ObjectError::NoSuchKey,
            ReadError::TooFewShards(text) => ObjectError::Unavailable(text),
            ReadError::Lost(..) => ObjectError::Unavailable(error.to_string()),
            ReadError::Remote(error) => ObjectError::Unavailable(error.to_string()),
            ReadError::Meta(error) => error.into(),
        }
    }
}
