//! Bodies on their way in: off the wire, out of their chunks, through the hashes, into a writer.
//!
//! ```text
//! hyper -> payload (length, aws-chunked, signatures) -> receive -> BlobWriter
//!                                                          \---> hashing (blocking pool if large)
//! ```
//!
//! Invariants: memory is bounded whatever the size; nothing is committed before length, signature and every checksum
//! that was announced have been verified.

pub mod archive;
pub mod chunk_signature;
pub mod chunked;
pub mod default_checksum;
pub mod form;
pub mod hashing;
pub mod md5_queue;
pub mod payload;
pub mod receive;
pub mod request_body;
