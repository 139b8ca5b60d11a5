//! Tree buckets (file systems): their rows, the commands that change them and the queries that read them.
//!
//! What they mean is in the crate `tree`.

pub mod change;
pub mod delegation;
pub mod errno;
pub mod lease;
pub mod mounts;
pub mod paths;
pub mod query;
pub mod rows;
