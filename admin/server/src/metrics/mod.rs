//! The content of `/metrics`. docs/reference/metrics.md lists the names; a name that was released stays.

pub mod cluster;
pub mod private;
pub mod process;
pub mod text;
