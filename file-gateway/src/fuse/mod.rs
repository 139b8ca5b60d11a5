//! FUSE: a thread reads the kernel's requests and hands each to the reactor, which answers the kernel directly.
//!
//! The kernel checks permissions (`default_permissions`). It caches pages, but no names or attributes, and writes through: its
//! write-back cache would ignore sizes that other mounts have changed.

mod convert;
pub mod in_memory;
mod page_cache;
mod process;
mod requests;
mod service;
pub mod session;
