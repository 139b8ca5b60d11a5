//! Usage and quotas of buckets and accounts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::request_without_body;

request_without_body! {
    /// Requests the usage of all that the caller owns; of everything for the root user.
    GetUsage
}

/// Usage by bucket and by account.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UsageReport {
    /// The version of this document's layout.
    pub schema: u32,
    /// By name; those in the trash come last.
    pub buckets: Vec<BucketUsage>,
    /// By name. The trash is included.
    pub accounts: Vec<AccountUsage>,
    /// What the disks hold. Only for the root account, and once every node has measured it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub space: Option<crate::space::Space>,
    /// The limits that new accounts get, if there are any. Only for the root account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_quota: Option<Totals>,
}

/// What is stored, and its limits.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Totals {
    /// The bytes of all object versions and of unfinished uploads, not counting redundancy.
    pub bytes: u64,
    /// Current versions; files in a tree bucket.
    pub objects: u64,
    /// Noncurrent versions.
    pub old_versions: u64,
    /// Delete markers.
    pub delete_markers: u64,
    /// The limit of `bytes`; 0 = none.
    pub quota_bytes: u64,
    /// The limit of current and noncurrent versions together; 0 = none.
    pub quota_objects: u64,
    /// An account's limit of requests a second. Absent if there is none.
    #[serde(default, skip_serializing_if = "crate::is_zero")]
    pub quota_requests: u64,
    /// An account's limit of bytes a second, in and out together. Absent if there is none.
    #[serde(default, skip_serializing_if = "crate::is_zero")]
    pub quota_bandwidth: u64,
}

/// The usage of a bucket.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BucketUsage {
    /// Its name.
    pub bucket: String,
    /// Its owner.
    pub account: String,
    /// It is in the trash.
    pub in_trash: bool,
    /// False while the first count after an upgrade is running.
    pub is_counted: bool,
    /// What it holds.
    #[serde(flatten)]
    pub totals: Totals,
}

/// The usage of an account.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AccountUsage {
    /// Its name.
    pub account: String,
    /// What its flat buckets hold, and its limits.
    #[serde(flatten)]
    pub totals: Totals,
    /// The sizes of the files in its trees, and their unfinished uploads.
    pub tree_bytes: u64,
    /// The sizes of its volumes.
    pub volume_bytes: u64,
    /// The bytes that only snapshots hold. Snapshots of the root account's volumes are not measured.
    pub snapshot_bytes: u64,
    /// What `quota_bytes` is compared with: the sum of all these for a tenant, `bytes` for the root account.
    pub quota_used_bytes: Option<u64>,
    /// It is suspended. Absent otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspended: bool,
}

/// The limits of a bucket or an account, and how much of them is used.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QuotaUsage {
    /// The limits, and what the bucket or the account's flat buckets hold.
    #[serde(flatten)]
    pub totals: Totals,
    /// What `quota_bytes` is compared with.
    pub quota_used_bytes: Option<u64>,
}

/// Sets the limits of one bucket or one account. A limit that is not given stays; 0 removes it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SetQuota {
    /// The bucket.
    pub bucket: Option<String>,
    /// The account.
    pub account: Option<String>,
    /// The most bytes.
    pub bytes: Option<u64>,
    /// The most versions.
    pub objects: Option<u64>,
    /// Change nothing.
    pub dry_run: bool,
    /// For an account: the most requests a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests: Option<u64>,
    /// For an account: the most bytes a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<u64>,
    /// In place of a bucket or an account: set the limits that new accounts get.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub default: bool,
}

/// Starts the check of reference counts and usage, or asks for its result.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CheckObjects {
    /// A random number that names this check. Repeat the request with it until `done` is true.
    pub id: u64,
}

/// The result of the check of reference counts and usage.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ObjectCheck {
    /// The check has ended. Until then the other fields are empty.
    pub done: bool,
    /// Inconsistencies found.
    pub problem_count: u64,
    /// The first 100 of them.
    pub problems: Vec<String>,
    /// Versions whose bytes are nowhere: their remote was removed, or they came from a primary that could not read them.
    /// This and the next field are absent if there are none.
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub lost_count: u64,
    /// The first 100 of them, as `BUCKET/KEY`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<String>,
}

/// Suspends an account or resumes it. A suspension is answered when no node serves the account any more.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SuspendAccount {
    /// A tenant.
    pub account: String,
    /// False resumes it.
    pub suspended: bool,
    /// Change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// Whether an account is served.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AccountState {
    /// Its name.
    pub account: String,
    /// Its keys, users, sessions and exports are refused.
    pub suspended: bool,
}
