//! OpenTelemetry traces of S3 requests, with a child span for each internal call.
//!
//! Invariants: a request never waits for the collector; what does not fit the queue is dropped and counted; spans hold
//! no names of buckets or objects and no credentials.

pub mod export;
pub mod span;
