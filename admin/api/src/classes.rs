//! Storage classes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::request_without_body;

request_without_body! {
    /// Requests all storage classes.
    ListClasses
}

/// All storage classes.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClassList {
    /// The version of this document's layout.
    pub schema: u32,
    /// From the warmest to the coldest.
    pub classes: Vec<Class>,
    /// The remotes that hold objects of classes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tiers: Vec<Tier>,
}

/// A storage class.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Class {
    /// Its name in S3.
    pub name: String,
    /// That of new objects: `copies:N` or `ec:K+M`.
    pub redundancy: String,
    /// The redundancy is its own, not the cluster's.
    pub is_set: bool,
    /// The disks that it prefers: `ssd` or `hdd`. Absent if it has no preference.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub devices: Option<String>,
    /// The remote to which its objects move. Absent if they stay here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remote: Option<String>,
}

/// Sets the redundancy of what is written to a class from now on.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SetClass {
    /// Its name in S3, not `STANDARD`.
    pub name: String,
    /// `copies:N` or `ec:K+M`. Without it and without `devices`, the class is stored like `STANDARD` again.
    pub redundancy: Option<String>,
    /// `ssd`, `hdd` or `any`; without it they stay. Stored objects move there too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub devices: Option<String>,
    /// Its objects move to this remote, also those that are stored already. Its redundancy then stays as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remote: Option<String>,
    /// Its objects come back from their remote.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub local: bool,
    /// Change nothing.
    pub dry_run: bool,
}

/// The objects of storage classes in one remote. Copies that share their bytes count once.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Tier {
    /// Its name.
    pub remote: String,
    /// They lie there.
    pub stored_bytes: u64,
    /// They wait to go there.
    pub to_move_bytes: u64,
    /// They wait to come here, for a restore or for good.
    pub to_fetch_bytes: u64,
    /// They have come here since the last time that none waited to.
    pub fetched_bytes: u64,
    /// It still looks for more that must move.
    pub searching: bool,
    /// Why some do not move.
    pub problem: Option<String>,
}
