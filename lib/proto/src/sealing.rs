//! The key that seals secret keys and session tokens (docs/decisions/tenants.md), and its rotation (docs/decisions/secrets.md).
//! Only gateways receive it.

use prost::{Enumeration, Message};

use crate::keys::table;
use crate::level;

/// The context for which the secrets of remotes are sealed.
pub const OF_REMOTE: &str = "remote";
/// The context for which the credentials of the link between two sites are sealed.
pub const OF_SITE_LINK: &str = "site link\n";
/// The most exposed secrets that one answer names.
pub const LISTED_MAX: usize = 1000;

/// For this long after an upgrade is finalized, session tokens that were sealed by the old, derived key are still
/// accepted.
const OLD_TOKENS_MS: u64 = 36 * 3_600_000;

/// Since feature level 18.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SealingRow {
    /// Wrapped by the node secret of its generation, or in generation 0 by the key that is derived from the cluster's secret.
    /// Empty until it is first needed.
    #[prost(bytes = "vec", tag = "1")]
    pub wrapped_key: Vec<u8>,
    /// When the cluster rose to that level, milliseconds since 1970. Absent if it never had a lower one.
    #[prost(uint64, optional, tag = "2")]
    pub finalized_ms: Option<u64>,
    /// Stored secrets may still be sealed by an older key.
    #[prost(bool, tag = "3")]
    pub has_old_secrets: bool,
    /// It rises with each rotation. This and the later fields exist since feature level 44.
    #[prost(uint64, tag = "4")]
    pub generation: u64,
    /// They open stored secrets and name older exports, and are wrapped like the newest key.
    #[prost(message, repeated, tag = "5")]
    pub former_keys: Vec<FormerKey>,
    /// Present from the beginning of a rotation to its end. No node joins meanwhile.
    #[prost(message, optional, tag = "6")]
    pub rotation: Option<Rotation>,
    /// When the last rotation ended, milliseconds since 1970.
    #[prost(uint64, optional, tag = "7")]
    pub rotated_ms: Option<u64>,
    /// An operator has accepted the secrets that are older than this generation.
    #[prost(bool, tag = "8")]
    pub is_exposure_accepted: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct FormerKey {
    #[prost(uint64, tag = "1")]
    pub generation: u64,
    #[prost(bytes = "vec", tag = "2")]
    pub wrapped_key: Vec<u8>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Rotation {
    /// The random number of the last command that has begun it. Only that command can go on.
    #[prost(fixed64, tag = "1")]
    pub attempt: u64,
    /// When that command began, milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub since_ms: u64,
    /// The root key in the cluster's row when the first command began.
    #[prost(bytes = "vec", tag = "3")]
    pub root_key_before: Vec<u8>,
}

impl SealingRow {
    /// Session tokens that the derived key has sealed hold until then at most.
    pub fn old_tokens_end_ms(&self) -> u64 {
        self.finalized_ms.map_or(0, |finalized_ms| finalized_ms.saturating_add(OLD_TOKENS_MS))
    }

    /// All wrapped keys with their generations.
    pub fn wrapped_keys(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let former = self.former_keys.iter().map(|key| (key.generation, &key.wrapped_key[..]));
        former.chain([(self.generation, &self.wrapped_key[..])])
    }

    /// Whether secrets from before a rotation are to be reported.
    pub fn tracks_exposure(&self) -> bool {
        self.generation > 0 && !self.is_exposure_accepted
    }
}

/// Stores the key, unless there is one.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CreateSealingKey {
    #[prost(bytes = "vec", tag = "1")]
    pub wrapped_key: Vec<u8>,
}

/// A page of rows whose secrets the leader has sealed anew.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ResealSecrets {
    #[prost(message, repeated, tag = "1")]
    pub rows: Vec<ResealedRow>,
    /// No secret of an older key is left.
    #[prost(bool, tag = "2")]
    pub is_last: bool,
    /// The generation that has sealed them. The page is dropped if there is a newer one. Since feature level 44.
    #[prost(uint64, tag = "3")]
    pub generation: u64,
    /// The fingerprints of these secrets, which a thief of an older key may know.
    #[prost(bytes = "vec", repeated, tag = "4")]
    pub exposed: Vec<Vec<u8>>,
}

impl ResealSecrets {
    pub(crate) fn level(&self) -> u64 {
        if self.generation > 0 { level::SECRET_ROTATION } else { level::TENANTS }
    }
}

/// The tables whose rows may hold sealed secrets in this generation. In the first, later kinds of rows never had an older key.
pub fn tables_with_secrets(generation: u64) -> &'static [u8] {
    use table::{ACCESS_KEY, ENTITY, OPERATOR_SETTING, REMOTE, REMOTE_JOB, SETTING, SITE};
    match generation {
        0 => &[ACCESS_KEY, ENTITY, SETTING],
        _ => &[ACCESS_KEY, ENTITY, SETTING, OPERATOR_SETTING, SITE, REMOTE, REMOTE_JOB],
    }
}

/// A row of one of the [`tables_with_secrets`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ResealedRow {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
    /// CRC-64 of the stored value that it was made from. A row that has changed since is left for the next pass.
    #[prost(uint64, tag = "3")]
    pub replaces: u64,
}

/// Begins or ends a rotation of the secrets.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RotationAttempt {
    #[prost(fixed64, tag = "1")]
    pub attempt: u64,
}

/// Begins a generation. Every node has the node secret that wraps these keys.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReplaceSealingKey {
    #[prost(fixed64, tag = "1")]
    pub attempt: u64,
    #[prost(uint64, tag = "2")]
    pub generation: u64,
    #[prost(bytes = "vec", tag = "3")]
    pub wrapped_key: Vec<u8>,
    /// All keys of the stored row.
    #[prost(message, repeated, tag = "4")]
    pub former_keys: Vec<FormerKey>,
}

/// An operator keeps the secrets that are older than this generation.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AcceptExposure {
    #[prost(uint64, tag = "1")]
    pub generation: u64,
}

/// The secrets in use that are older than the last rotation.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ExposureView {
    /// The first [`LISTED_MAX`].
    #[prost(message, repeated, tag = "1")]
    pub listed: Vec<ExposedSecret>,
    #[prost(uint64, tag = "2")]
    pub count: u64,
    /// How many stored secrets are not sealed by the newest key yet.
    #[prost(uint64, tag = "3")]
    pub old_seal_count: u64,
    #[prost(uint64, tag = "4")]
    pub generation: u64,
    #[prost(bool, tag = "5")]
    pub is_accepted: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ExposedSecret {
    #[prost(enumeration = "SecretKind", tag = "1")]
    pub kind: i32,
    /// The id of a key or an export, or the name of a bucket, a remote or a target.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The account or the IAM user, if it has one.
    #[prost(string, tag = "3")]
    pub owner: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
#[repr(i32)]
pub enum SecretKind {
    RootCredentials = 0,
    AccessKey = 1,
    IamKey = 2,
    MigrationSource = 3,
    EventTarget = 4,
    SitePairing = 5,
    RemoteCredentials = 6,
    RemoteProxyLogin = 7,
    BackupKey = 8,
    ColdDataKey = 9,
    Export = 10,
}
