//! Which disks get which shards, and in which order chunks are repaired.
//!
//! Everything here is pure: disks, time and random numbers come in as arguments. The entry points are `new_chunks` for
//! grants and `planner` for existing chunks.

pub(crate) mod absence;
pub(crate) mod around_sick;
mod candidates;
pub(crate) mod capacity;
pub mod copysets;
pub(crate) mod devices;
pub(crate) mod disk_table;
pub(crate) mod disk_view;
pub(crate) mod liveness;
pub(crate) mod moves;
pub(crate) mod new_chunks;
mod permutation;
pub(crate) mod planner;
pub(crate) mod repair_queue;
pub mod topology;
