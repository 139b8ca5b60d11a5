//! NFS version 3 and its MOUNT protocol (RFC 1813) on one TCP port, without a portmapper or a lock manager.
//!
//! ```text
//! server -> connection -> call -> service -> procedures -> open_tree -> mount core
//! accepts   records       decodes repeats    one each      open files
//! ```
//!
//! The gateway keeps nothing that a client needs after a restart: handles and cookies are valid on every gateway, and each write
//! is committed before its reply. After a stall it drops its connections and calls, which clients may have repeated elsewhere.

pub mod call;
pub mod config;
mod connection;
mod convert;
mod errors;
mod exports;
pub mod handles;
mod open_tree;
mod open_trees;
mod peer;
mod procedures;
mod reply_cache;
pub mod request;
pub mod server;
mod service;
mod xdr;
