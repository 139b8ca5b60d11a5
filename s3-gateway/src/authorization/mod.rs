//! Authorization of S3 requests: gathers what `policy::decision::decide` needs, and keeps its answer current.
//!
//! Leaves to others: which rights an operation needs (`operations/permissions.rs`).
//!
//! Invariant: a handler reaches a bucket only through [`request_authorizer::open`], and the `BucketInfo` that it gets carries the
//! judgement into every query and command.

pub mod controls;
pub mod explain;
pub mod policy_context;
pub mod request_authorizer;
pub mod required;
pub mod snapshot_path;
