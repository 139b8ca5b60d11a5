//! What a server records about its requests: the audit log, and traces for a collector.

pub mod audit;
pub mod audit_log;
pub mod trace;
