//! Whole nodes with a sick disk, machine or link, and clusters of three machines. All times are virtual.

mod guest;
mod load;
mod rig;
mod server;

mod full_links;
mod hanging_disks;
mod latency;
mod leaders;
mod three_machines;
mod verdicts;
