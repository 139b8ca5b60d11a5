//! The parts of a server process, which `bixi server` and `bixi dev` assemble. Nothing here knows the command line.

// Files in a data directory.
pub mod directory_list;
pub mod document;
pub mod identity;
pub mod identity_files;
pub mod naming;
pub mod root_key;

// Creating and joining a cluster, and trust between its nodes.
pub mod authority;
pub mod bootstrap;
pub mod certificates;
pub mod cluster;
pub mod founding;

// Stores.
pub mod chunks;
pub mod directories;
pub mod heartbeat;
pub mod stores;

// Metadata replicas.
pub mod discovery;
pub mod membership;
pub mod replica_files;
pub mod replicas;
pub mod supervisor;
pub mod voters;

// Serving clients and operators.
pub mod admin;
pub mod gateways;
pub mod hosts;
pub mod metrics;
pub mod monitor;
pub mod survival;
pub mod system_roots;
pub mod tree_restore;

// Resource limits.
pub mod descriptors;
pub mod memory;
pub mod memory_release;
pub mod reactors;

use std::fmt;

/// Why a process cannot start or continue, with advice for the operator.
#[derive(Debug)]
pub struct NodeError {
    /// What failed, why, what to do.
    pub text: String,
    /// The exit code.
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
