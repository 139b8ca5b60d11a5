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
    /// Change nothing.
    pub dry_run: bool,
}
