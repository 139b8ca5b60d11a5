//! What the three protocols share: messages, errors, and bounded reads.

use std::io;

use bytes::{Bytes, TryGetError};
use platform::net::Stream;
use s3_client::egress::EgressError;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};

/// The longest frame or line that is taken from a broker.
pub(crate) const ANSWER_LEN_MAX: usize = 4 << 20;
const REASON_CHARS_MAX: usize = 200;

pub(crate) type BrokerStream = BufReader<Stream>;
pub type BrokerResult<T = ()> = Result<T, BrokerError>;

#[derive(Clone, PartialEq, Eq)]
pub struct BrokerMessage {
    /// Messages with the same key keep their order.
    pub key: String,
    /// JSON.
    pub body: String,
}

/// The caller tries again later. After any of these but `Blocked`, the connection is closed.
#[derive(Debug, thiserror::Error)]
pub enum BrokerError {
    #[error(transparent)]
    Unreachable(#[from] EgressError),
    #[error("the connection to the broker was lost ({0})")]
    Lost(#[from] io::Error),
    #[error("the broker has not answered in time")]
    TimedOut,
    #[error("the broker's answer cannot be read; check the port, and whether it needs TLS")]
    Malformed,
    #[error("the broker refuses: {0}")]
    Refused(String),
    #[error("the broker blocks its publishers because of an alarm: {0}")]
    Blocked(String),
}

impl From<TryGetError> for BrokerError {
    fn from(_: TryGetError) -> BrokerError {
        BrokerError::Malformed
    }
}

pub(crate) fn refused<T>(reason: impl AsRef<[u8]>) -> BrokerResult<T> {
    Err(BrokerError::Refused(printable(reason.as_ref())))
}

pub(crate) fn printable(reason: &[u8]) -> String {
    String::from_utf8_lossy(reason).chars().filter(|letter| !letter.is_control()).take(REASON_CHARS_MAX).collect()
}

pub(crate) async fn send(stream: &mut BrokerStream, bytes: &[u8]) -> BrokerResult {
    stream.write_all(bytes).await?;
    Ok(stream.flush().await?)
}

pub(crate) async fn receive(stream: &mut BrokerStream, len: usize) -> BrokerResult<Bytes> {
    if len > ANSWER_LEN_MAX {
        return Err(BrokerError::Malformed);
    }
    let mut bytes = vec![0; len];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes.into())
}

/// Takes the next `len` bytes of an answer.
pub(crate) fn take(bytes: &mut Bytes, len: usize) -> BrokerResult<Bytes> {
    if len <= bytes.len() { Ok(bytes.split_to(len)) } else { Err(BrokerError::Malformed) }
}
