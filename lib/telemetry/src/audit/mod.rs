//! Collects an audit record for each S3, IAM and admin request.
//!
//! ```text
//! request -> trail::PendingRecord -> handlers fill in note::AuditNote -> trail::Trail -> the process's writer
//! ```
//!
//! Leaves to others: the files and their hash chain ([`crate::audit_log`]).
//!
//! Invariants: every admitted request leaves a record, also if it is cancelled; a change is answered only when its
//! record is durable; no request is admitted while records cannot be written.

pub mod config;
pub mod note;
pub mod trail;

pub mod attachment;
