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
    /// The redundancy of new objects in this class: `copies:N` or `ec:K+M`.
    pub redundancy: String,
    /// Whether the class has a redundancy of its own, instead of using the cluster's.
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
    /// The kind of disks that the class prefers: `ssd`, `hdd` or `any`. If absent, the preference does not change.
    /// Objects that are already stored move to these disks too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub devices: Option<String>,
    /// Its objects move to this remote, also those that are stored already. Its redundancy then stays as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remote: Option<String>,
    /// Moves the objects of the class back from their remote into this cluster.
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
    /// The bytes that are stored in the remote.
    pub stored_bytes: u64,
    /// The bytes that are waiting to be moved to the remote.
    pub to_move_bytes: u64,
    /// The bytes that are waiting to be fetched from the remote, either for a restore or to stay in this cluster.
    pub to_fetch_bytes: u64,
    /// The bytes that have been fetched from the remote since the last time that nothing was waiting to be fetched.
    pub fetched_bytes: u64,
    /// Whether the search for further objects that must move is still running.
    pub searching: bool,
    /// Why some objects cannot be moved, if that is the case.
    pub problem: Option<String>,
}
