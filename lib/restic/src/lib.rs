//! The formats of a restic repository, version 2. Pure: callers bring the random bytes, and do the reading and writing.
//!
//! ```text
//! snapshots/ID -> root tree -> trees -> data blobs      all blobs lie in packs, data/XX/ID; index/ID says in which
//! ```
//!
//! A file's name is the SHA-256 of its stored bytes, and a blob's id that of its plain bytes. A repository is foreign input, so
//! nothing in it causes a panic.

pub mod id;

pub mod key;

pub mod files;

pub mod pack;

pub mod tree;

pub mod chunker;

mod base64;
pub mod times;

/// Bytes that the key does not open, or that are not what the format says.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Damaged(pub &'static str);
