//! Whether a write is durable on completion; shared by both engines of real disks.

/// When a write must be durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Durability {
    /// With the next flush.
    Later,
    /// When it is answered.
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
