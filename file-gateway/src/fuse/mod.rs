//! FUSE: the reactor reads the kernel's requests and answers them. The crate `fuser` mounts, and sends notifications.
//!
//! The kernel checks permissions (`default_permissions`). It caches pages, and names and attributes for the rest of the
//! mount's lease. It writes through: its write-back cache would ignore sizes that other mounts have changed.

pub mod abort;
mod content;
pub mod control;
mod convert;
mod device;
mod dispatch;
mod expiry;
mod flushing;
mod handshake;
pub mod in_memory;
mod kernel_cache;
mod kernel_inodes;
mod killed;
mod mapped_writes;
mod notifier;
mod notifier_thread;
mod page_cache;
mod page_twins;
mod page_watch;
mod process;
mod replies;
mod requests;
mod service;
pub mod session;
mod shared_memory;
mod walk_barriers;
