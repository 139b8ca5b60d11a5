//! Encrypted objects, and the named keys (KMS keys) that wrap their data keys.

use prost::{Enumeration, Message};

/// The KMS key of SSE-S3, and of SSE-KMS without a key id. It is created at its first use and is always enabled.
pub const DEFAULT_KEY: &str = "default";

/// Whether a KMS key may have this name.
pub fn is_key_name(name: &str) -> bool {
    (1..=128).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
#[repr(i32)]
pub enum SseKind {
    /// SSE-S3: the default KMS key wraps the data key.
    S3 = 0,
    /// SSE-KMS: a named KMS key wraps the data key.
    Kms = 1,
    /// SSE-C: a key that the client sends with each request wraps the data key.
    Customer = 2,
}

/// How a request or a bucket's default wants an object encrypted.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SseMethod {
    #[prost(enumeration = "SseKind", tag = "1")]
    pub kind: i32,
    /// The KMS key as the client named it; empty for the default key.
    #[prost(string, tag = "2")]
    pub key_id: String,
    /// The client's encryption context: JSON in base64.
    #[prost(string, tag = "3")]
    pub context: String,
    /// S3's bucket key flag, which is only reported back.
    #[prost(bool, tag = "4")]
    pub bucket_key: bool,
}

/// What the `encryption` of an object's or upload's metadata holds.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ObjectEncryption {
    #[prost(message, required, tag = "1")]
    pub method: SseMethod,
    /// 1 is AES-256-GCM, 2 is SM4-GCM.
    #[prost(uint32, tag = "2")]
    pub suite: u32,
    /// The data key, bound to bucket, object key and encryption context.
    #[prost(bytes = "vec", tag = "3")]
    pub wrapped: Vec<u8>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct BucketEncryption {
    /// The encryption for writes that do not request one themselves.
    #[prost(message, optional, tag = "1")]
    pub default: Option<SseMethod>,
    /// The bucket key flag of SSE-KMS writes that do not set it.
    #[prost(bool, tag = "2")]
    pub bucket_key: bool,
    /// Writes with SSE-C are refused; absent if the configuration did not say.
    #[prost(bool, optional, tag = "3")]
    pub blocks_customer_keys: Option<bool>,
}

/// What it takes, beside the data key, to decrypt a blob.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct BlobEncryption {
    #[prost(uint64, tag = "1")]
    pub plain_len: u64,
    /// The part number it was uploaded with; 0 for a whole object.
    #[prost(uint32, tag = "2")]
    pub part: u32,
    /// The first 8 bytes of its salt, big-endian.
    #[prost(fixed64, tag = "3")]
    pub salt_high: u64,
    /// The last 8 bytes of the salt.
    #[prost(fixed64, tag = "4")]
    pub salt_low: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct KmsKeyRow {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint64, tag = "2")]
    pub created_ms: u64,
    #[prost(bool, tag = "3")]
    pub is_disabled: bool,
    /// The name of the root key from which its versions are derived.
    #[prost(bytes = "vec", tag = "4")]
    pub root: Vec<u8>,
    /// A random seed for each version, oldest first. Seeds are empty in answers.
    #[prost(bytes = "vec", repeated, tag = "5")]
    pub seeds: Vec<Vec<u8>>,
    /// The versions from before the root key was replaced, oldest first, each wrapped by `root`. They precede those of
    /// `seeds`, and are empty in answers too.
    #[prost(bytes = "vec", repeated, tag = "6")]
    pub wrapped_versions: Vec<Vec<u8>>,
    /// The key has been part of the accounts that are mirrored between the two sites. This field and the next exist
    /// since feature level 21.
    #[prost(bool, tag = "7")]
    pub is_mirrored: bool,
    /// When a standby site learnt that the key was deleted, by the cluster clock. From then on the key is kept only for
    /// going back to earlier states.
    #[prost(uint64, optional, tag = "8")]
    pub retired_clock_ms: Option<u64>,
}

impl KmsKeyRow {
    pub fn version_count(&self) -> usize {
        self.wrapped_versions.len() + self.seeds.len()
    }
}

/// What can be done to a KMS key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
#[repr(i32)]
pub enum KmsAction {
    Create = 0,
    Disable = 1,
    Enable = 2,
    /// Adds a version, which wraps new data keys from then on.
    Rotate = 3,
    Delete = 4,
    /// Notes that the key encrypts objects of a bucket.
    Use = 5,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ChangeKmsKey {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(enumeration = "KmsAction", tag = "2")]
    pub action: i32,
    /// The seed of a new version.
    #[prost(bytes = "vec", tag = "3")]
    pub seed: Vec<u8>,
    /// For a new key: the name of the root key, which the leader fills in.
    #[prost(bytes = "vec", tag = "4")]
    pub root: Vec<u8>,
    /// The bucket that uses the key.
    #[prost(uint64, tag = "5")]
    pub bucket: u64,
}

/// Asks the leader to wrap or unwrap a data key.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct AskDataKey {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint64, tag = "2")]
    pub bucket: u64,
    /// What the wrapped key is bound to.
    #[prost(bytes = "vec", tag = "3")]
    pub context: Vec<u8>,
    #[prost(uint32, tag = "4")]
    pub suite: u32,
    /// The data key, plain or wrapped.
    #[prost(bytes = "vec", tag = "5")]
    pub key: Vec<u8>,
}

/// Whether a data key could be wrapped or unwrapped.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
#[repr(i32)]
pub enum KmsStatus {
    /// The KMS key, or that version of it, does not exist.
    NotFound = 0,
    Done = 1,
    Disabled = 2,
    /// The wrapped key fails authentication.
    Damaged = 3,
}

/// The answer to [`AskDataKey`].
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct DataKeyView {
    #[prost(enumeration = "KmsStatus", tag = "1")]
    pub status: i32,
    /// The data key, wrapped or plain.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
}

impl std::fmt::Debug for AskDataKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AskDataKey(..)")
    }
}

impl std::fmt::Debug for DataKeyView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DataKeyView(..)")
    }
}

/// The name of the key that `id` stands for. An ARN's region and account are ignored, and MinIO's `arn:aws:kms:NAME` is
/// understood too.
pub fn key_name(id: &str) -> &str {
    let is_arn = id.starts_with("arn:") && id.split(':').nth(2) == Some("kms");
    let resource = id.rsplit_once(':').filter(|_| is_arn).map_or(id, |(_, resource)| resource);
    if id.is_empty() || resource == "alias/aws/s3" {
        return DEFAULT_KEY;
    }
    ["key/", "alias/"].into_iter().find_map(|prefix| resource.strip_prefix(prefix)).unwrap_or(resource)
}

/// What the wrapped data key of an object is bound to. `origin` is the id of its bucket's origin.
pub fn wrapping_context(origin: u64, key: &str, method: &SseMethod) -> Vec<u8> {
    let key_len = (key.len() as u64).to_be_bytes();
    [&origin.to_be_bytes()[..], &key_len, key.as_bytes(), method.context.as_bytes()].concat()
}
