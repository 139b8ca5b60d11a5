//! Results that several routes share.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What became of a bucket, volume, disk or node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Disposition {
    /// It is in the trash.
    Kept,
    /// It is being deleted from the trash.
    Purging,
    /// It was restored from the trash.
    Restored,
    /// It was deleted permanently.
    Deleted,
    /// It was removed from the cluster.
    Removed,
    /// It has no owner.
    Detached,
    /// A value that this version does not know.
    #[default]
    #[serde(other)]
    Other,
}

/// The bucket or volume that would be restored.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RestorePreview {
    /// Its id in the trash.
    pub id: String,
    /// The name it would get.
    pub name: String,
    /// The policies that contain the old name. Present only for a bucket that would get a new name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policies: Option<RenamedPolicies>,
}

/// A response whose form depends on `dry_run` in the request.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum Outcome<P, D> {
    /// The response to a dry run.
    Preview(P),
    /// The response after the change.
    Done(D),
}

/// The policies that contain the old name of a bucket which is cloned or restored under another.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RenamedPolicies {
    /// The name it had.
    pub old_name: String,
    /// Whether its bucket policy is rewritten to the new name. Null if that is not known yet.
    pub policy_rewritten: Option<bool>,
    /// The policies of users, groups and roles that name the old bucket. They stay, and what they allow does not apply to the new name.
    pub identity_policies: Vec<String>,
    /// What those policies deny is also denied under the new name. False until an upgrade from 6211faea or earlier is finalized.
    pub denials_follow: bool,
}
