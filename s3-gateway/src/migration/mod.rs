//! Moving a bucket in from another S3 store.
//!
//! `job` walks the source's listing and has `pull` copy each key through the ordinary write operations. Meanwhile `follow`
//! can answer for keys that are not copied yet. The source is only ever read.

pub mod follow;
pub mod job;
pub mod listing;
mod pull;
pub mod source;
