//! Copying a bucket from another S3 store.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::request_without_body;

/// Copies the objects of a bucket into the existing one of the same name, while the request keeps being repeated.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct MigrateBucket {
    /// Its name in both stores.
    pub bucket: String,
    /// The other store: `http://HOST:PORT` or `https://HOST:PORT`.
    pub url: String,
    /// The region to sign for.
    pub region: String,
    /// A key that may read the bucket there.
    pub access_key: String,
    /// Its secret.
    pub secret_key: String,
    /// Certificates to trust; empty = those that the server's machine trusts.
    pub ca_pem: String,
    /// A number that identifies the run. Repeating the request with the same number asks for progress, and another
    /// number starts the copy again.
    pub run: u64,
    /// Copy nothing now, but serve missing keys from the other store until a copy has succeeded.
    pub follow: bool,
    /// The old store's rules that remove objects. The result names those that apply to what was written here.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub expiries: Vec<Expiry>,
}

/// What a lifecycle rule may remove.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Expiry {
    /// The rule's id.
    pub rule: String,
    /// Keys that begin with this.
    pub prefix: String,
    /// Whether the rule removes the noncurrent versions of those keys, instead of their current versions.
    pub noncurrent: bool,
}

/// How far a copy is.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MigrationProgress {
    /// It has ended, with or without errors.
    pub is_finished: bool,
    /// Bytes found in the source so far.
    pub listed_bytes: u64,
    /// Bytes copied.
    pub transferred_bytes: u64,
    /// Bytes that needed no copy.
    pub skipped_bytes: u64,
    /// Versions and delete markers copied.
    pub copied: u64,
    /// Versions and delete markers that an earlier run has copied.
    pub present: u64,
    /// Versions and delete markers that a client has replaced or deleted in this cluster.
    pub superseded: u64,
    /// The number of errors.
    pub failed: u64,
    /// The first hundred of them.
    pub errors: Vec<String>,
    /// The comparison that ends a run; none if the old store could not be listed.
    pub compared: Option<Comparison>,
    /// The rules among `expiries` that apply to an object which clients wrote here before the bucket began to follow,
    /// each with one such key.
    pub endangered: BTreeMap<String, String>,
}

/// The old store's current objects, listed anew after the copy and looked up here.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Comparison {
    /// All current objects of the old store.
    pub source: ObjectCount,
    /// Objects that are the current version in this cluster too.
    pub same: ObjectCount,
    /// Objects whose key a client has written or deleted in this cluster.
    pub changed_here: ObjectCount,
    /// Objects that were copied only during the comparison, because the old store was written to during the run.
    pub late: ObjectCount,
    /// Objects that are hidden in this cluster by a newer version or delete marker, which was removed from the old
    /// store after it had been copied.
    pub hidden_here: ObjectCount,
    /// The remaining objects, which are missing in this cluster.
    pub missing: ObjectCount,
}

/// A number of objects.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ObjectCount {
    /// How many.
    pub objects: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The key of the first.
    pub first_key: Option<String>,
}

request_without_body! {
    /// Requests the buckets that follow another store: all for the root user, otherwise those of the caller's account.
    ListFollowing
}

/// Buckets that follow another store.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FollowingList {
    /// By name.
    pub buckets: Vec<Following>,
}

/// A bucket that reads the keys that it lacks from another store.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Following {
    /// Its name.
    pub bucket: String,
    /// The other store.
    pub url: String,
    /// Since when, in Unix milliseconds, if that is known.
    pub since_ms: Option<u64>,
}

/// Makes a bucket stop reading from another store. What is not copied yet is no longer served.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Unfollow {
    /// Its name.
    pub bucket: String,
    /// Change nothing.
    pub dry_run: bool,
}

/// What a bucket followed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Unfollowed {
    /// Its name.
    pub bucket: String,
    /// The other store; none if it followed none.
    pub url: Option<String>,
}

request_without_body! {
    /// Requests the settings of this server that keep the applications of another store working.
    GetCompatibility
}

/// Keys of the configuration's section `[s3]`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Compatibility {
    /// The region that requests are signed for.
    pub region: String,
    /// The origins that buckets without a CORS configuration answer.
    pub cors_allow_origins: Vec<String>,
    /// `compatibility` is `minio`.
    pub is_like_minio: bool,
    /// ACL headers are accepted where ACLs are disabled.
    pub ignore_acls: bool,
    /// Signatures for any region are accepted.
    pub accept_any_region: bool,
    /// AssumeRole without a role's ARN gives a session of the caller.
    pub assume_role_ignores_arn: bool,
    /// The notification targets, and whether each gets MinIO's format.
    pub notify_is_minio: BTreeMap<String, bool>,
}
