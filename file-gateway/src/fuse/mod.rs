//! FUSE: a thread reads the kernel's requests and hands each to the reactor, which answers the kernel directly.
//!
//! The kernel checks permissions (`default_permissions`). It caches pages, and names and attributes for the rest of the
//! mount's lease. It writes through: its write-back cache would ignore sizes that other mounts have changed.

mod convert;
mod dispatch;
mod expiry;
pub mod in_memory;
mod kernel_cache;
mod killed;
mod page_cache;
mod plain_inodes;
mod process;
mod replies;
mod requests;
mod service;
pub mod session;
