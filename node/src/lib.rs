//! A server process as a library. `bixi server`, `bixi dev` and the simulator assemble their clusters from it.
//!
//! Each folder imports only those below it in this list. Nothing here reads flags or the environment; the admin API
//! lies above, in `admin/server`.

pub mod recovery;

pub mod startup;

pub mod gateways;

pub mod membership;

pub mod stores;

pub mod certificates;

pub mod transit;

pub mod directories;

pub mod port;

pub mod resources;

use std::fmt;

/// Why a process cannot start or continue, with advice for the operator.
#[derive(Debug)]
pub struct NodeError {
    /// What failed, why, what to do.
    pub text: String,
    pub exit: u8,
}

impl NodeError {
    /// A failure with exit code 1.
    pub fn new(text: impl Into<String>) -> NodeError {
        NodeError { text: text.into(), exit: 1 }
    }

    /// A conflict with what is there: exit code 4.
    pub fn conflict(text: impl Into<String>) -> NodeError {
        NodeError { text: text.into(), exit: 4 }
    }
}

impl fmt::Display for NodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for NodeError {}
