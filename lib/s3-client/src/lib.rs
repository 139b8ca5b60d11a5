//! The client's side of S3, and the encodings that both sides share.
//!
//! The command line, migration, webhooks and the trace exporter send their requests through it. It decides nothing
//! about buckets or rights.

pub mod client;
pub mod connection;
pub mod dates;
mod dial;
pub mod egress;
pub mod error;
pub mod metadata;
pub mod proxy;
pub mod retry;
pub mod signer;
pub mod uri;
pub mod xml;
