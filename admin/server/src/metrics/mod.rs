//! The content of `/metrics`. docs/metrics.md lists the names; a name that was released stays.

pub mod cluster;
pub mod process;
pub mod text;
