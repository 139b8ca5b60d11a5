//! The number of a simulated host.

/// Index of a host in the order in which names were first used.
pub(crate) type HostId = u32;
