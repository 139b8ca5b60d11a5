//! What a store's answer to a failed request means. Stores differ in their statuses and codes.

use std::time::Duration;

use s3_client::error::ClientError;
use s3_client::retry;

use crate::error::RemoteError;

const TEXT_LEN_MAX: usize = 300;
/// Error codes that pass by themselves, whatever their status is.
const PASSING_CODES: [&str; 7] = [
    "RequestTimeout",
    "SlowDown",
    "OperationAborted",
    "ConditionalRequestConflict",
    "InternalError",
    "IncompleteBody",
    "TooManyRequests",
];
const INSUFFICIENT_STORAGE: u16 = 507;

/// An attempt that did not succeed.
#[derive(Default)]
pub(super) struct Failed {
    /// `None` if no whole response came.
    pub status: Option<u16>,
    pub code: String,
    pub why: String,
    /// For how long the store has asked to be left alone.
    pub retry_after: Duration,
}

impl From<ClientError> for Failed {
    fn from(error: ClientError) -> Failed {
        let status = matches!(error, ClientError::LinkLocal | ClientError::Request(_)).then_some(400);
        Failed { status, why: error.to_string(), ..Failed::default() }
    }
}

impl Failed {
    pub fn is_transient(&self) -> bool {
        retry::is_transient(self.status) && self.status != Some(INSUFFICIENT_STORAGE)
            || PASSING_CODES.contains(&self.code.as_str())
    }

    /// Whether the store itself says that the object does not exist. A 404 for a missing bucket, or from a proxy, does
    /// not count.
    pub fn is_no_such_key(&self) -> bool {
        self.status == Some(404) && ["NoSuchKey", "NoSuchVersion"].contains(&self.code.as_str())
    }

    /// Whether a delete has found nothing to delete. Some stores say that with a bare 404.
    pub fn is_already_deleted(&self) -> bool {
        self.status == Some(404) && self.code != "NoSuchBucket"
    }

    pub fn asks_for_md5(&self) -> bool {
        self.status == Some(400) && self.why.to_ascii_lowercase().contains("md5")
    }

    /// Whether the store does not implement a header or a subresource, whose name has this word in lower case.
    pub fn lacks(&self, word: &str) -> bool {
        let is_named = || self.why.to_ascii_lowercase().contains(word);
        self.status == Some(501)
            || self.code == "NotImplemented"
            || matches!(self.status, Some(400 | 405)) && is_named()
    }

    /// The store's text is shortened and stripped of control characters, because it ends up in logs and terminals.
    pub fn into_error(self, action: &str, name: &str, remote: &str) -> RemoteError {
        let why: String = self.why.chars().filter(|character| !character.is_control()).take(TEXT_LEN_MAX).collect();
        let text = format!("cannot {action} {name} at the remote {remote}: {}", why.trim_end_matches([' ', ':', '.']));
        match self.status {
            _ if self.is_transient() => RemoteError::Unreachable(text),
            _ if self.code == "ExpiredToken" => RemoteError::Denied(text + "; give a new one with bixi remote set"),
            Some(401 | 403 | 407) => RemoteError::Denied(text),
            _ => RemoteError::Conflict(text),
        }
    }
}
