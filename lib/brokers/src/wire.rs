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

pub struct BrokerMessage {
    /// Messages with the same key keep their order.
    pub key: String,
    /// JSON.
    pub body: String,
}

/// After any of these the connection is closed, and the caller tries again later.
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
}

impl From<TryGetError> for BrokerError {
    fn from(_: TryGetError) -> BrokerError {
        BrokerError::Malformed
    }
}

pub(crate) fn refused<T>(reason: impl AsRef<[u8]>) -> BrokerResult<T> {
    let text = String::from_utf8_lossy(reason.as_ref());
    Err(BrokerError::Refused(text.chars().filter(|letter| !letter.is_control()).take(REASON_CHARS_MAX).collect()))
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
