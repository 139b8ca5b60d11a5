//! What S3 cannot express about buckets: the trash, and the space of unfinished uploads.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::request_without_body;
use crate::outcome::{Disposition, RenamedPolicies};

request_without_body! {
    /// Requests the unfinished uploads in the caller's buckets; for the root user, in all buckets.
    ListUploads
}

/// Unfinished multipart uploads.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UploadList {
    /// Version of this document: 1.
    pub schema: u32,
    /// The buckets that have any.
    pub buckets: Vec<BucketUploads>,
}

/// The unfinished uploads of one bucket.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BucketUploads {
    /// Its name.
    pub bucket: String,
    /// Their number.
    pub uploads: u64,
    /// Bytes of their parts.
    pub bytes: u64,
    /// False if counting stopped at its limit.
    pub counted_all: Option<bool>,
}

request_without_body! {
    /// Requests the buckets in the trash.
    ListBucketTrash
}

/// The buckets in the trash.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BucketTrash {
    /// Version of this document: 1.
    pub schema: u32,
    /// The buckets.
    pub buckets: Vec<TrashedBucketUsage>,
}

/// A bucket in the trash.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TrashedBucket {
    /// `PARTITION:NUMBER`, which is never a valid bucket name.
    pub id: String,
    /// The name it had.
    pub name: String,
    /// Its owner.
    pub owner: String,
    /// Creation time, Unix milliseconds.
    pub created_ms: u64,
    /// Deletion time.
    pub deleted_ms: u64,
    /// The time at which it is purged.
    pub kept_until_ms: u64,
    /// `kept` or `purging`.
    pub state: Disposition,
}

/// A bucket in the trash, with its size.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TrashedBucketUsage {
    /// The bucket.
    #[serde(flatten)]
    pub bucket: TrashedBucket,
    /// Objects in it.
    pub objects: u64,
    /// Bytes of those objects.
    pub bytes: u64,
    /// False if counting stopped at its limit.
    pub counted_all: bool,
}

/// Moves a bucket and its objects to the trash.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TrashBucket {
    /// Its name.
    pub bucket: String,
    /// Retention, 0 to 36525; by default the server's `--trash-days`.
    pub keep_days: Option<f64>,
    /// Only report what would be done.
    #[serde(default)]
    pub dry_run: bool,
}

/// The bucket that would go to the trash.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TrashBucketPreview {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its retention.
    pub keep_seconds: u64,
}

/// Restores a bucket from the trash.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreBucket {
    /// The name it had, or its id.
    pub bucket: String,
    /// Its new name; by default the old one.
    #[serde(default, rename = "as")]
    pub new_name: String,
    /// Only report what would be done.
    #[serde(default)]
    pub dry_run: bool,
}

/// A restored bucket.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RestoredBucket {
    /// Its id.
    pub id: String,
    /// Its name now.
    pub name: String,
    /// The name it had.
    pub was: String,
    /// Its owner.
    pub owner: String,
    /// `restored`.
    pub state: Disposition,
    /// The policies that contain the bucket's old name. Present only if the bucket is restored under a new name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policies: Option<RenamedPolicies>,
}

/// Deletes a bucket in the trash permanently.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PurgeBucket {
    /// The name it had, or its id.
    pub bucket: String,
    /// Only report what would be done.
    #[serde(default)]
    pub dry_run: bool,
}

/// Lifts the restrictions that a clone or a restored bucket has from its source.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DetachBucket {
    /// The copy.
    pub bucket: String,
    /// Only report which buckets this bucket is a copy of, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// The restrictions that a bucket had from its source.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DetachedBucket {
    /// Its name.
    pub bucket: String,
    /// The source buckets whose policy denials also applied to this bucket. Empty if it was not a copy.
    pub sources: Vec<String>,
    /// Its bucket policy allowed nothing on the objects that the source had deleted or changed.
    pub withheld: bool,
}
