//! Server access logs: a line for each request to a bucket that asks for it, written as objects to another bucket.
//!
//! Like S3's they are best effort. Lines wait in memory, so a crash loses those of the last period.
//! `server/log_writer.rs` stores them.

pub mod buffer;
pub mod destination;
pub mod record;
