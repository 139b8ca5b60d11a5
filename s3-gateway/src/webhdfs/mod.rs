//! WebHDFS, the REST protocol of Hadoop's file system, for trees (docs/decisions/webhdfs.md). `/webhdfs/v1/TREE/PATH` is the key
//! `PATH` of the bucket `TREE`.
//!
//! Invariant: a request needs the rights of the S3 requests that would have the same effect, and learns nothing without them.

pub mod dispatch;

mod changes;
mod memory;
mod reading;
mod rename;
mod trash;
mod writing;

mod open_file;

pub mod call;
pub mod sign_in;

pub mod errors;
mod json;
pub mod request;
