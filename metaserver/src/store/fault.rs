//! The error of the state store.

use thiserror::Error;

const DAMAGED: &str = "stored rows are damaged";

/// The state can no longer be read or written: the replica stops rather than guess.
#[derive(Debug, Error, Clone)]
#[error("state store: {0}")]
pub struct StoreFault(pub String);

impl StoreFault {
    pub(crate) fn of(what: &str, error: impl std::fmt::Display) -> StoreFault {
        StoreFault(format!("{what}: {error}"))
    }

    /// This replica's files fail a checksum, or cannot be read.
    pub(crate) fn damage(why: impl std::fmt::Display) -> StoreFault {
        StoreFault::of(DAMAGED, why)
    }

    /// The mark is in the text, because faults pass through the errors of other crates as text.
    pub(crate) fn is_damage(&self) -> bool {
        self.0.contains(DAMAGED)
    }
}
