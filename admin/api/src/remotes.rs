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
    /// HOST:PORT of the HTTP proxy through which it is reached.
    pub proxy: Option<String>,
    /// Its key is a temporary one, with a session token.
    pub temporary_key: bool,
    /// The storage class that the other store gives to cold data; null for its default.
    pub storage_class: Option<String>,
    /// What was found there. It is present only in the answer to adding the remote.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probe: Option<RemoteProbe>,
}

/// What a store and its key can do, as far as that was tried.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RemoteProbe {
    /// The place has backups already.
    pub has_backups: bool,
    /// The bucket has versioning, which replication needs. This and the later fields are null if nothing was written.
    pub versioning: Option<bool>,
    /// The key can list versions, which reading the backups of an earlier time needs.
    pub lists_versions: Option<bool>,
    /// The key can delete versions, which freeing cold data in a bucket with versioning needs.
    pub deletes_versions: Option<bool>,
    /// Replicas can have tags there.
    pub keeps_tags: Option<bool>,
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
    /// The session token of a temporary key. A new access key without one is a permanent key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_token: Option<String>,
    /// An HTTP proxy, as `http://HOST:PORT` or `http://USER:PASSWORD@HOST:PORT`; empty for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
    /// The storage class that the other store gives to cold data; empty for its default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage_class: Option<String>,
}

/// Changes the address or the settings of a remote.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ConfigureRemote {
    /// The remote.
    pub name: String,
    /// What changes.
    pub settings: RemoteSettings,
    /// The new address of the same data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Send requests to `BUCKET.HOST`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub virtual_hosted: Option<bool>,
    /// Only check.
    pub dry_run: bool,
}

/// Removes a remote. What lies there stays.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RemoveRemote {
    /// The remote.
    pub name: String,
    /// Remove it although cold data lies there. Those objects can never be read again.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lose_cold_data: bool,
    /// Only check.
    pub dry_run: bool,
}

/// Compares a page of the cold data in a remote with what the remote lists.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CheckColdData {
    /// The remote.
    pub name: String,
    /// `next` of the page before.
    pub cursor: Option<String>,
}

/// The result for a page of cold data. A blob is an object, or a part of one.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ColdDataCheck {
    /// The blobs that were looked for.
    pub checked_count: u64,
    /// Those that the remote lacks, wholly or in part.
    pub missing_count: u64,
    /// Their size.
    pub missing_bytes: u64,
    /// The cursor of the next page; null on the last.
    pub next: Option<String>,
}
