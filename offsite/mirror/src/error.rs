//! Errors of the mirror between two sites. Each variant tells the caller what to do next.

use client::chunk::reader::ReadError;
use client::error::ObjectError;
use client::meta::MetaError;
use client::volume::VolumeError;
use proto::refusal::Refusal;
use proto::service::{Failure, class, code};
use rpc::call::CallError;
use thiserror::Error;

pub type Result<T> = std::result::Result<T, SiteError>;

#[derive(Clone, Debug, Error)]
pub enum SiteError {
    /// The request can never succeed.
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    NotFound(String),
    /// The state of the pair or of a dataset does not allow it.
    #[error("{0}")]
    Conflict(String),
    /// The standby has a bucket or volume of that name.
    #[error("{0}")]
    NameTaken(String),
    /// Another worker or an operator has changed the dataset: read it again.
    #[error("the dataset has changed meanwhile")]
    Outdated,
    /// The snapshot that was being transferred no longer exists. The caller undoes the transfer and begins another.
    #[error("the primary no longer has the snapshot")]
    SnapshotGone,
    /// The requested time lies outside the snapshot history, which reaches from `oldest_ms`, if there is any history,
    /// to `now_ms`.
    #[error("the time is outside the history")]
    OutsideHistory { oldest_ms: Option<u64>, now_ms: u64 },
    /// The history has a gap at the requested time, because this site was the primary from `from_ms` on. It continues
    /// at `until_ms` if the site is a standby again.
    #[error("the time is outside the history")]
    GapInHistory { from_ms: u64, until_ms: Option<u64> },
    /// The primary has gone back in time, and lacks writes that the standby has. An operator must decide.
    #[error("the primary has gone back in time, and lacks writes that the standby has")]
    WentBack,
    /// A switchover waits until these datasets have caught up.
    #[error("the standby is behind with {0}")]
    Behind(String),
    /// The other site gave no answer.
    #[error("{0}")]
    Unreachable(String),
    /// Stored bytes cannot be read.
    #[error("{0}")]
    Unreadable(String),
    /// The standby's disks, or an account's share of them, have no room for the transfer. A later snapshot may need less.
    #[error("{0}")]
    NoRoom(String),
    /// Try again later.
    #[error("{0}")]
    Unavailable(String),
}

impl SiteError {
    pub(crate) fn malformed_answer() -> SiteError {
        SiteError::Invalid("the other site's answer is malformed".into())
    }

    pub(crate) fn unpaired() -> SiteError {
        SiteError::Conflict("this cluster is not paired with a site".into())
    }

    /// Converts the error into the RPC failure that is sent to the other site.
    pub(crate) fn into_failure(self) -> Failure {
        let (class, code) = match self {
            SiteError::SnapshotGone => (class::REFETCH, code::NO_SNAPSHOT),
            SiteError::WentBack => (class::GIVE_UP, code::WENT_BACK),
            SiteError::Unreadable(_) => (class::RETRY, code::UNREADABLE),
            SiteError::Invalid(_) => (class::GIVE_UP, code::BAD_REQUEST),
            SiteError::NotFound(_) | SiteError::Conflict(_) | SiteError::NameTaken(_) => {
                (class::GIVE_UP, code::CONFLICT)
            }
            _ => (class::RETRY, code::OTHER),
        };
        Failure::new(class, code, self.to_string())
    }

    pub(crate) fn of_call(peer: &str, error: CallError) -> SiteError {
        let CallError::Refused(failure) = error else {
            return SiteError::Unreachable(format!("site {peer} does not answer: {error}"));
        };
        // Strip control characters and limit the length, because the other site's text ends up in logs and terminals.
        let text: String = failure.text.chars().filter(|character| !character.is_control()).take(500).collect();
        match failure.code {
            code::NO_SNAPSHOT => SiteError::SnapshotGone,
            code::WENT_BACK => SiteError::WentBack,
            code::UNREADABLE => SiteError::Unreadable(format!("at site {peer}: {text}")),
            code::CONFLICT | code::BAD_REQUEST | code::NOT_PERMITTED => {
                SiteError::Conflict(format!("site {peer} refuses: {text}"))
            }
            _ => SiteError::Unavailable(format!("at site {peer}: {text}")),
        }
    }
}

impl From<MetaError> for SiteError {
    fn from(error: MetaError) -> SiteError {
        match error {
            MetaError::Refused { refusal: Refusal::Replaced, .. } => SiteError::Outdated,
            MetaError::Refused { refusal: Refusal::Malformed, text } => SiteError::Invalid(text),
            MetaError::Refused { refusal: Refusal::NoDataset | Refusal::NoRemote, text } => SiteError::NotFound(text),
            MetaError::Refused { refusal: Refusal::Exists, text } => SiteError::NameTaken(text),
            MetaError::Refused { refusal: Refusal::Tree(errno), .. } => SiteError::Conflict(errno.to_string()),
            MetaError::Refused { text, .. } => SiteError::Conflict(text),
            MetaError::Failed(failure) if failure.code == code::CONFLICT => SiteError::Conflict(failure.text),
            error => SiteError::Unavailable(error.to_string()),
        }
    }
}

impl From<VolumeError> for SiteError {
    fn from(error: VolumeError) -> SiteError {
        SiteError::Unavailable(error.to_string())
    }
}

impl From<ObjectError> for SiteError {
    fn from(error: ObjectError) -> SiteError {
        SiteError::Unavailable(error.to_string())
    }
}

impl From<ReadError> for SiteError {
    fn from(error: ReadError) -> SiteError {
        match error {
            ReadError::Meta(error) => error.into(),
            error => SiteError::Unreadable(error.to_string()),
        }
    }
}
