//! The error of the state store.

use thiserror::Error;

/// The state can no longer be read or written: the replica stops rather than guess.
#[derive(Debug, Error, Clone)]
#[error("state store: {0}")]
pub struct StoreFault(pub String);

impl StoreFault {
    pub(crate) fn of(what: &str, error: impl std::fmt::Display) -> StoreFault {
        StoreFault(format!("{what}: {error}"))
    }
}
