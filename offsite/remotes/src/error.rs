//! Errors of work with a remote. Each variant tells the caller what to do next.

use client::chunk::reader::ReadError;
use client::error::ObjectError;
use client::meta::MetaError;
use client::volume::VolumeError;
use mirror::error::SiteError;
use thiserror::Error;

pub type Result<T> = std::result::Result<T, RemoteError>;

#[derive(Clone, Debug, Error)]
pub enum RemoteError {
    /// The request can never succeed.
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    NotFound(String),
    /// The state of the remote or of a job does not allow it.
    #[error("{0}")]
    Conflict(String),
    /// A remote, bucket or volume has that name already.
    #[error("{0}")]
    NameTaken(String),
    /// Another worker has the remote now, or an operator has changed the rules: read them again.
    #[error("the remote's worker or its rules have changed meanwhile")]
    Outdated,
    /// Begin again with a new snapshot, if the dataset still exists.
    #[error("the dataset or its snapshot was deleted")]
    SnapshotGone,
    /// The remote gave no answer.
    #[error("{0}")]
    Unreachable(String),
    /// Bytes that are stored in this cluster cannot be read.
    #[error("{0}")]
    Unreadable(String),
    /// The remote's key or a backup's passphrase is wrong.
    #[error("{0}")]
    Denied(String),
    /// A file in the remote is missing, or has other bytes.
    #[error("{0}")]
    Damaged(String),
    /// Try again later.
    #[error("{0}")]
    Unavailable(String),
}

/// Backups read this cluster's snapshots with the code of the mirror.
impl From<SiteError> for RemoteError {
    fn from(error: SiteError) -> RemoteError {
        match error {
            SiteError::Invalid(text) => RemoteError::Invalid(text),
            SiteError::NotFound(text) => RemoteError::NotFound(text),
            SiteError::Conflict(text) => RemoteError::Conflict(text),
            SiteError::NameTaken(text) => RemoteError::NameTaken(text),
            SiteError::Outdated => RemoteError::Outdated,
            SiteError::SnapshotGone => RemoteError::SnapshotGone,
            SiteError::Unreadable(text) => RemoteError::Unreadable(text),
            error => RemoteError::Unavailable(error.to_string()),
        }
    }
}

impl From<MetaError> for RemoteError {
    fn from(error: MetaError) -> RemoteError {
        SiteError::from(error).into()
    }
}

impl From<VolumeError> for RemoteError {
    fn from(error: VolumeError) -> RemoteError {
        SiteError::from(error).into()
    }
}

impl From<ObjectError> for RemoteError {
    fn from(error: ObjectError) -> RemoteError {
        SiteError::from(error).into()
    }
}

impl From<ReadError> for RemoteError {
    fn from(error: ReadError) -> RemoteError {
        SiteError::from(error).into()
    }
}
