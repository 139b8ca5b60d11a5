//! Starts a process: `local_node` and then `storage` for one that has everything, `role` for one with a single part.

mod emptied;
pub mod local_node;
pub mod role;
pub mod storage;
