//! What an operator does after a theft: revoking the hosts of a key, and rotating the secrets that a node holds.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::request_without_body;

/// Shuts out the hosts that got their certificates with an access key, and deletes the key.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeHosts {
    /// The id of a key of an account or of an IAM user.
    pub access_key: String,
    /// Go on although no such key exists: it was deleted earlier, or is that of a session.
    #[serde(default)]
    pub even_if_unknown: bool,
    /// Only check that it can be done.
    #[serde(default)]
    pub dry_run: bool,
}

/// The result of revoking the hosts of a key.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RevokedHosts {
    /// The key's id.
    pub access_key: String,
    /// The key existed, and is deleted.
    pub is_deleted: bool,
    /// The nodes that refuse these hosts now.
    pub confirmed: Vec<String>,
    /// The nodes that have not said so. One that is stopped admits no host before it knows; one that is cut off may still
    /// serve them.
    pub unconfirmed: Vec<String>,
    /// Until then certificates of an older release may be valid, which name no key and are not revoked. Unix milliseconds.
    pub unnamed_certificates_until_ms: Option<u64>,
}

/// Replaces the certificate authority, the root encryption key, the node secret and the sealing key.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateSecrets {
    /// The names of all nodes. They get the new secrets, so the request is refused if the cluster has other nodes.
    #[serde(default)]
    pub nodes: Vec<String>,
    /// Only check that all nodes can take part, and list them.
    #[serde(default)]
    pub dry_run: bool,
}

/// The result of a rotation of the secrets.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RotatedSecrets {
    /// The nodes that took part, or would.
    pub nodes: Vec<RotatingNode>,
    /// What a thief still knows; absent after a dry run.
    pub exposed: Option<ExposedSecrets>,
    /// The leader is still wrapping the keys of volumes and the named keys by the new root encryption key.
    pub is_rewrapping: bool,
}

/// A node in a rotation.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RotatingNode {
    /// Its name.
    pub name: String,
    /// Its internal address; empty for a server that is no node of a cluster.
    pub address: String,
}

request_without_body! {
    /// Requests the secrets in use that are older than the last rotation.
    ListExposedSecrets
}

/// Keeps the secrets that are older than the last rotation, and ends the finding about them.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AcceptExposedSecrets {
    /// As in the list that the operator has seen.
    pub generation: u64,
}

/// The secrets in use that are older than the last rotation. A thief may know them, or may have made them.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ExposedSecrets {
    /// The generation of the sealing key; 0 if the secrets were never rotated.
    pub generation: u64,
    /// The first thousand.
    pub secrets: Vec<ExposedSecret>,
    /// How many there are.
    pub count: u64,
    /// An operator has accepted them.
    pub is_accepted: bool,
    /// How many stored secrets the leader has yet to seal with the new key.
    pub awaiting_seal: u64,
}

/// A secret that is older than the last rotation.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ExposedSecret {
    /// One of `root_credentials`, `access_key`, `iam_key`, `export`, `migration_source`, `event_target`, `site_pairing`,
    /// `remote_credentials`, `remote_proxy_login`, `backup_key` and `cold_data_key`.
    pub kind: String,
    /// The id of a key or an export, or the name of a target, a site or a remote.
    pub name: String,
    /// Its account or IAM user, or the store of a migration; empty for other kinds.
    pub owner: String,
    /// How it is replaced.
    pub remedy: String,
}
