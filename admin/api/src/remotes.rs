//! Remotes: buckets in other S3 stores.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::request_without_body;

request_without_body! {
    /// Requests all remotes.
    ListRemotes
}

/// All remotes.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RemoteList {
    /// Version of this document: 1.
    pub schema: u32,
    /// By name.
    pub remotes: Vec<Remote>,
}

/// A bucket in another S3 store, or a prefix in one.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Remote {
    /// Its name in this cluster.
    pub name: String,
    /// `https://HOST/BUCKET/PREFIX`.
    pub url: String,
    /// Requests go to `BUCKET.HOST`.
    pub virtual_hosted: bool,
    /// The region that requests to the remote are signed for.
    pub region: String,
    /// The access key that requests to the remote are signed with.
    pub access_key: String,
    /// Bytes a second, both ways together; 0 = no limit.
    pub bandwidth: u64,
    /// The tenants whose buckets may replicate to it.
    pub accounts: Vec<String>,
    /// Whether the remote is only read, for restores, and never written to.
    pub read_only: bool,
    /// Why it does not work; null if it does.
    pub problem: Option<String>,
    /// Since when the remote has not worked, in Unix milliseconds.
    pub down_since_ms: Option<u64>,
}

/// Adds a remote after a test write.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AddRemote {
    /// Small letters, digits, dots and hyphens.
    pub name: String,
    /// `https://HOST/BUCKET` or `https://HOST/BUCKET/PREFIX`, or the same with `http`.
    pub url: String,
    /// Send requests to `BUCKET.HOST`.
    pub virtual_hosted: bool,
    /// The remote's settings, which must include an access key and its secret.
    pub settings: RemoteSettings,
    /// Write nothing there. It may belong to another cluster.
    pub read_only: bool,
    /// Add the remote even if another cluster writes to it.
    pub take_over: bool,
    /// Only read from the remote, and change nothing.
    pub dry_run: bool,
}

/// New values of settings. One that is absent stays as it is, or gets its default.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RemoteSettings {
    /// A key of the other store.
    pub access_key: Option<String>,
    /// Its secret.
    pub secret_key: Option<String>,
    /// By default `us-east-1`.
    pub region: Option<String>,
    /// Certificates to trust; empty = those that the server's machine trusts.
    pub ca_pem: Option<String>,
    /// Bytes a second; by default 0, which is no limit.
    pub bandwidth: Option<u64>,
    /// The tenants whose buckets may replicate to the remote. The list replaces the earlier one. The root account may
    /// always replicate.
    pub accounts: Option<Vec<String>>,
}

/// Changes the key, region, authority or bandwidth of a remote.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ConfigureRemote {
    /// The remote.
    pub name: String,
    /// What changes.
    pub settings: RemoteSettings,
    /// Only check.
    pub dry_run: bool,
}

/// Removes a remote. What lies there stays.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RemoveRemote {
    /// The remote.
    pub name: String,
    /// Only check.
    pub dry_run: bool,
}
