//! Copying a bucket from another S3 store.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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
    /// The same number asks for progress; another one starts again.
    pub run: u64,
    /// Copy nothing now, but serve missing keys from there until a copy has succeeded.
    pub follow: bool,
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
    /// Those that an earlier run has copied.
    pub present: u64,
    /// Those that a client has replaced or deleted here.
    pub superseded: u64,
    /// The number of errors.
    pub failed: u64,
    /// The first hundred of them.
    pub errors: Vec<String>,
}
