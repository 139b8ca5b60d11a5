//! KMS keys: the named keys of SSE-KMS. No route returns key material.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::request_without_body;

request_without_body! {
    /// Requests all KMS keys.
    ListKmsKeys
}

/// All KMS keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KmsKeyList {
    /// The keys, by name.
    pub keys: Vec<KmsKey>,
}

/// A KMS key.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KmsKey {
    /// Its name.
    pub name: String,
    /// Its ARN, for clients that accept no other key id.
    pub arn: String,
    /// Objects can be written and read with it.
    pub is_enabled: bool,
    /// The number of versions of the key: one at first, and one more after each rotation.
    pub versions: u64,
    /// Creation time, Unix milliseconds.
    pub created_ms: u64,
}

/// Creates, changes or deletes a KMS key.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeKmsKey {
    /// Its name: 1 to 128 letters, digits, `.`, `_` and `-`.
    pub name: String,
    /// What to do.
    pub action: KmsKeyAction,
}

/// What can be done to a KMS key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum KmsKeyAction {
    /// Create it.
    Create,
    /// Refuse reads and writes of its objects.
    Disable,
    /// Allow reads and writes of the key's objects again.
    Enable,
    /// Add a version for new objects.
    Rotate,
    /// Delete it, which makes its objects unreadable for good.
    Delete,
}

/// Replaces the root encryption key on all nodes, and wraps all keys by the new one.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateRootKey {
    /// Only check that every node could take part.
    #[serde(default)]
    pub dry_run: bool,
}

/// The result of a rotation. A key's name is a fingerprint, and does not reveal it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RotatedRootKey {
    /// The new key's name, in hex.
    pub name: String,
    /// The name of the key before.
    pub previous: String,
    /// Nodes that took part, or would.
    pub nodes: u64,
}
