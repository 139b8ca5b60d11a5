//! Files: the mount core that FUSE and NFS share.
//!
//! Names and attributes come from the leader, or from a cache that it recalls before a change, so all mounts agree. Content is
//! buffered: writes for at most half a second, and blocks read ahead for as long as the file's version stays the same.
//! What an operation means is decided by the crate `tree`, in the metaserver. With write-back, a mount that is alone in a
//! directory runs that crate itself, and queues the changes.

mod context;
mod defragment;
mod delegation_requester;
pub mod dirty;
mod fragments;
pub mod handle;
mod journals;
mod kernel_side;
mod lock_use;
mod lock_wait;
mod locks;
pub mod mount;
mod open_files;
mod queue_sender;
mod read_ahead;
pub mod read_ahead_budget;
pub mod references;
mod refused;
mod reporter;
pub mod rescue;
mod reservations;
pub mod restore;
pub mod space;
pub mod stalls;
pub mod statfs;
mod write_behind;
