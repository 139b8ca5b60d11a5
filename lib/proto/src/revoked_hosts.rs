//! The access keys whose hosts are shut out (docs/decisions/secrets.md). Since feature level 44.

use prost::Message;

/// The lifetime of a host's certificate.
pub const HOST_CERTIFICATE_DAYS: u64 = 30;
pub const DAY_MS: u64 = 86_400_000;
/// How long a key stays listed. The further day covers nodes whose clocks differ.
pub const LISTED_MS: u64 = (HOST_CERTIFICATE_DAYS + 1) * DAY_MS;
/// The list travels in one piece.
pub const KEYS_MAX: usize = 4096;
pub const KEY_LEN_MAX: usize = 128;

/// The row, and the part of a heartbeat's answer that brings it to a node.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RevokedHostsRow {
    /// It rises with each change of the list.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    #[prost(message, repeated, tag = "2")]
    pub keys: Vec<RevokedKey>,
    /// When the cluster rose to this level, milliseconds since 1970. Older certificates may name no key. Absent if it never
    /// had a lower level.
    #[prost(uint64, optional, tag = "3")]
    pub finalized_ms: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct RevokedKey {
    #[prost(string, tag = "1")]
    pub access_key: String,
    /// By the cluster clock.
    #[prost(uint64, tag = "2")]
    pub until_clock_ms: u64,
}

impl RevokedHostsRow {
    pub fn lists(&self, access_key: &str) -> bool {
        self.keys.iter().any(|key| key.access_key == access_key)
    }
}

/// Lists a key, and drops those whose time is over.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RevokeHosts {
    /// Absent if the leader only drops keys.
    #[prost(string, optional, tag = "1")]
    pub access_key: Option<String>,
}

/// Asks for the list in the answer to a heartbeat, unless the sender has it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct KnownRevocations {
    #[prost(uint64, optional, tag = "1")]
    pub version: Option<u64>,
}
