//! Why a request got no response.

use std::io;

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The connection could not be established.
    #[error("cannot connect to {addr}: {why}")]
    Connect {
        /// The server's address.
        addr: String,
        /// The operating system's error.
        why: String,
    },
    #[error(transparent)]
    Resolve(io::Error),
    /// The address is link-local, and the client was configured to refuse such addresses.
    #[error("its address is link-local")]
    LinkLocal,
    /// The connection broke.
    #[error("connection lost: {0}")]
    Lost(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// A header or target that cannot be sent.
    #[error("request cannot be sent: {0}")]
    Request(#[from] http::Error),
    /// The server took too long.
    #[error("no answer in time")]
    TimedOut,
}
