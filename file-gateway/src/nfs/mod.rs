//! NFS on one TCP port, without a portmapper: version 3 with its MOUNT protocol (RFC 1813), and version 4 in [`v4`].
//! A connection may begin by changing to TLS (RFC 9289).
//!
//! ```text
//! server -> gateway -> connection -> call -> service -> procedures (3) -> served_file -> open_tree -> mount core
//! accepts   a reactor  records       decodes            or v4             shared rules   open files
//! ```
//!
//! The gateway keeps nothing that a client needs after a restart: handles and cookies are valid on every gateway, and each write
//! is committed before its reply. After a stall it drops its connections and the calls of version 3,
//! which clients may have repeated elsewhere.

mod admission;
pub mod budgets;
pub mod call;
pub mod config;
mod connection;
mod convert;
mod credentials;
mod errors;
mod exports;
pub mod gateway;
pub mod handles;
mod metering;
mod open_tree;
mod open_trees;
mod peer;
mod procedures;
mod reply_cache;
pub mod request;
mod served_file;
pub mod server;
mod service;
mod slow_reads;
mod start_tls;
pub mod v4;
mod xdr;
