//! Moving a bucket in from another S3 store.
//!
//! `job` walks the source's listing (`pages`, `walk`), has `pull` copy each version through the ordinary write operations,
//! and ends with `compare`. Meanwhile `follow` and `listing` answer for keys that are not copied yet. The source is only
//! ever read.

mod compare;
pub mod follow;
pub mod job;
mod layout;
pub mod listing;
mod pages;
mod pull;
pub mod source;
mod walk;
