//! Whether a write is durable on completion; shared by both engines of real disks.

/// When a write must be durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Durability {
    /// The write must be durable after the next flush.
    Later,
    /// The write must be durable when it completes.
    Now,
}

impl Durability {
    /// The flags of pwritev2 that ask for it.
    pub(crate) fn flags(self) -> libc::c_int {
        match self {
            Durability::Later => 0,
            Durability::Now => libc::RWF_DSYNC,
        }
    }
}
