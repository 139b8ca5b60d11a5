//! The key that seals secret keys and session tokens (docs/decisions/tenants.md). Only gateways receive it.

use prost::Message;

/// For this long after an upgrade is finalized, session tokens that were sealed by the old, derived key are still
/// accepted.
const OLD_TOKENS_MS: u64 = 36 * 3_600_000;

/// Since feature level 18.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SealingRow {
    /// Wrapped by the key that is derived from the cluster's secret. Empty until it is first needed.
    #[prost(bytes = "vec", tag = "1")]
    pub wrapped_key: Vec<u8>,
    /// When the cluster rose to that level, milliseconds since 1970. Absent if it never had a lower one.
    #[prost(uint64, optional, tag = "2")]
    pub finalized_ms: Option<u64>,
    /// Stored secrets may still be sealed by the derived key.
    #[prost(bool, tag = "3")]
    pub has_old_secrets: bool,
}

impl SealingRow {
    /// Session tokens that the derived key has sealed hold until then at most.
    pub fn old_tokens_end_ms(&self) -> u64 {
        self.finalized_ms.map_or(0, |finalized_ms| finalized_ms.saturating_add(OLD_TOKENS_MS))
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
    /// No secret of the derived key is left.
    #[prost(bool, tag = "2")]
    pub is_last: bool,
}

/// An access key, an IAM entity or the source of a migration.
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
