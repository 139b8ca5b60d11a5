//! Tree buckets: creating and mounting them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::volumes::HostCredentials;

/// Creates a tree bucket that the caller owns.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateTree {
    /// Its name.
    pub bucket: String,
}

/// Looks a tree bucket up.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetTree {
    /// Its name.
    pub bucket: String,
}

/// What a mount needs to know about a tree bucket.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Tree {
    /// Its name.
    pub bucket: String,
    /// Its number in calls to the metaservers.
    pub number: u64,
    /// Replicas of the metadata, which decide whether small files are stored in it.
    pub metadata_copies: usize,
}

/// Requests what a host needs to mount trees.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IssueMountCredentials {
    /// The host's name.
    pub host: String,
}

/// The secrets and addresses with which a host mounts trees.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct MountCredentials {
    /// Their certificate has the role `mount`.
    pub credentials: HostCredentials,
    /// Of a standalone server: the loopback address to which all calls go, until it restarts.
    pub standalone: Option<String>,
}
