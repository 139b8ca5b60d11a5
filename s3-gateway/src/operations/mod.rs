//! The handlers of S3's operations. Each gets a [`call::Call`], and returns a reply or an error.
//!
//! Leaves to others: which handler runs, and what a migration does before it (`server/`).

pub mod call;
pub mod leading_slashes;

pub mod bucket;
pub mod multipart;
pub mod object;
pub mod settings;

pub mod encryption;
