//! The trees that the CSI driver makes for shared claims. Its key reaches no other tree by these routes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::exports::Export;

/// The names of provisioned trees and of their snapshots begin so.
pub const NAME_PREFIX: &str = "csi-";
/// So many hexadecimal digits follow in the name of a tree.
pub const NAME_DIGITS: usize = 32;

/// Makes a tree with a quota. If it exists, it is returned as it is.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ProvisionTree {
    /// `csi-` and 32 hexadecimal digits.
    pub bucket: String,
    /// Its quota.
    pub bytes: u64,
    /// What the provisioner was asked for. It is kept, so that a repeated request can be told from another one.
    pub request: String,
    /// `NAMESPACE/NAME` of its claim.
    pub claim: Option<String>,
    /// How long the trash keeps it, if not as long as other buckets.
    pub keep_seconds: Option<u64>,
    /// A provisioned tree to clone. Until the clone is filled, the answer is 503.
    pub source: Option<String>,
    /// A snapshot of the source to clone instead of its present state.
    pub snapshot: Option<String>,
}

/// Asks for a page of the account's provisioned trees, in the order of their names.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListProvisionedTrees {
    /// The first name.
    pub from: Option<String>,
    /// Only the tree of this name.
    pub only: Option<String>,
}

/// Changes a provisioned tree. A change that has been made already succeeds.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeProvisionedTree {
    /// The tree's name.
    pub bucket: String,
    /// Raises its quota to this.
    pub bytes: Option<u64>,
    /// Takes a snapshot, whose name no other provisioned tree of the account may have.
    pub take_snapshot: Option<String>,
    /// Deletes a snapshot.
    pub delete_snapshot: Option<String>,
    /// Moves the tree to the trash, as soon as the provisioner has deleted its snapshots.
    #[serde(default)]
    pub delete: bool,
}

/// A page of provisioned trees.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProvisionedTrees {
    /// The id of the cluster that answers.
    pub cluster: String,
    /// The caller's account.
    pub account: String,
    /// It may be empty although a page follows.
    pub trees: Vec<ProvisionedTree>,
    /// With `only`: that tree is in the trash.
    pub in_trash: bool,
    /// With `only`: that tree has been begun. A repeated request to make it needs no source.
    pub unfinished: bool,
    /// Where the next page begins.
    pub next: Option<String>,
}

/// The tree of a shared claim.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProvisionedTree {
    /// Its name.
    pub bucket: String,
    /// Its owner.
    pub account: String,
    /// The id of the cluster in which it was made.
    pub cluster: String,
    /// The number that it had there.
    pub number: u64,
    /// Its quota; 0 if that has been lifted.
    pub bytes: u64,
    /// The bytes of its files.
    pub used_bytes: u64,
    /// What the provisioner was asked for.
    pub request: String,
    /// It is deleted, and stays only for its snapshots.
    pub deleted: bool,
    /// Those that the provisioner has taken, oldest first.
    pub snapshots: Vec<ProvisionedSnapshot>,
    /// Its exports that have a holder.
    pub held_exports: Vec<Export>,
}

/// A snapshot of a shared claim.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProvisionedSnapshot {
    /// Its name in `.snap`.
    pub name: String,
    /// It rises from one snapshot of the tree to the next.
    pub number: u64,
    /// When it was taken.
    pub created_ms: u64,
    /// The bytes of its files.
    pub bytes: u64,
}
