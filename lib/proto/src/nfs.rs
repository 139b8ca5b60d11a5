//! The clients of NFS version 4, which all gateways share (docs/decisions/nfs4.md). Since feature level 33.

use std::ops::RangeInclusive;
use std::time::Duration;

use prost::Message;

use crate::level;

/// A client's locks end when no gateway has reported it for this long.
pub const LEASE: Duration = Duration::from_secs(90);
/// After this much silence the client itself is forgotten.
pub const REMEMBERED: Duration = Duration::from_secs(900);
pub const CLIENTS_OF_ACCOUNT_MAX: u64 = 4096;
pub const LOCKS_OF_ACCOUNT_MAX: u64 = 100_000;
/// In a lock, a client stands where a mount has its session. No session has a number from this one on.
pub const FIRST_HOLDER: u64 = 1 << 52;
/// The most clients or files in one message.
pub const PAGE: usize = 1024;

/// Where a client calls from. A client cannot be used from another origin, since its owner string is no secret.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NfsOrigin {
    #[prost(string, tag = "1")]
    pub address: String,
    #[prost(bool, tag = "2")]
    pub has_privileged_port: bool,
    /// Since feature level 44.
    #[prost(bool, tag = "3")]
    pub has_tls: bool,
}

/// What a client keeps through its restarts.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NfsOwner {
    #[prost(message, required, tag = "1")]
    pub origin: NfsOrigin,
    /// The SHA-256 of its origin and its owner string.
    #[prost(bytes = "vec", tag = "2")]
    pub digest: Vec<u8>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct NfsClientRow {
    /// A random one of [`NfsOwner::ids`].
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(message, required, tag = "2")]
    pub owner: NfsOwner,
    /// It changes when the client restarts.
    #[prost(uint64, tag = "3")]
    pub verifier: u64,
    /// Of its last CREATE_SESSION.
    #[prost(uint32, tag = "4")]
    pub sequence: u32,
    /// Rises with each session, and when its locks expire.
    #[prost(uint64, tag = "5")]
    pub generation: u64,
    /// The generation with which its sessions at the present gateway began.
    #[prost(uint64, tag = "6")]
    pub session_generation: u64,
    /// The number that its locks have. They end when it gets another one.
    #[prost(uint64, tag = "7")]
    pub holder: u64,
    #[prost(uint64, tag = "8")]
    pub expiry_count: u64,
    #[prost(bool, tag = "9")]
    pub may_hold_locks: bool,
    /// Of the first export that it used.
    #[prost(string, tag = "10")]
    pub account: String,
    /// If that export is for one machine: its addresses, from which the client may call too.
    #[prost(string, repeated, tag = "11")]
    pub other_addresses: Vec<String>,
    /// The user that has introduced it. This and the next two fields exist since feature level 41.
    #[prost(uint32, optional, tag = "12")]
    pub principal: Option<u32>,
    /// It had sent RECLAIM_COMPLETE when it was stored.
    #[prost(bool, tag = "13")]
    pub has_reclaimed: bool,
    /// Gateways of earlier session generations can store no more opens for it.
    #[prost(uint64, tag = "14")]
    pub settled_generation: u64,
}

/// The client on whose behalf an operation runs. The operation fails with ESTALE unless this is its generation.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct NfsCaller {
    #[prost(uint64, tag = "1")]
    pub client: u64,
    #[prost(uint64, tag = "2")]
    pub generation: u64,
}

/// What an account's clients hold.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct NfsAccountRow {
    #[prost(uint64, tag = "1")]
    pub nfs_clients: u64,
    #[prost(uint64, tag = "2")]
    pub nfs_locks: u64,
    /// Since feature level 41.
    #[prost(uint64, tag = "3")]
    pub nfs_opens: u64,
}

/// A file on which a client has had locks through an export; 0 stands for a plain name.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LockedFile {
    #[prost(uint64, tag = "1")]
    pub holder: u64,
    #[prost(uint64, tag = "2")]
    pub export: u64,
    #[prost(uint64, tag = "3")]
    pub bucket: u64,
    #[prost(uint64, tag = "4")]
    pub inode: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct LockedFileRow {
    #[prost(message, required, tag = "1")]
    pub file: LockedFile,
    #[prost(string, tag = "2")]
    pub account: String,
    #[prost(uint64, tag = "3")]
    pub range_count: u64,
}

/// Fails unless the sequence is the client's last one or the next.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct BeginNfsSession {
    #[prost(uint64, tag = "1")]
    pub client: u64,
    #[prost(uint32, tag = "2")]
    pub sequence: u32,
    /// The sending gateway has other sessions of this session generation. If that is still the client's, they go on. Since feature level 41.
    #[prost(uint64, tag = "3")]
    pub shared_generation: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct NamedNfsClient {
    #[prost(uint64, tag = "1")]
    pub id: u64,
}

/// Brings the count of locks up to date for files whose locks have ended without a release.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RecountNfsLocks {
    #[prost(message, repeated, tag = "1")]
    pub files: Vec<LockedFile>,
}

/// The answer has the rows of those that exist.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskNfsClients {
    #[prost(uint64, repeated, tag = "1")]
    pub ids: Vec<u64>,
    /// A gateway has heard from them.
    #[prost(bool, tag = "2")]
    pub renews: bool,
}

impl NfsOwner {
    /// The ids that its client can have. They begin like the digest, so that one table finds a client by both.
    pub fn ids(&self) -> RangeInclusive<u64> {
        let first = u64::from(self.digest.first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes))) << 32;
        first..=first | u64::from(u32::MAX)
    }
}

impl NfsClientRow {
    /// A plain client is not used through TLS either, since plain connections would reach what it did there.
    pub fn admits(&self, origin: &NfsOrigin) -> bool {
        let own = &self.owner.origin;
        origin.has_tls == own.has_tls
            && (origin.has_privileged_port || !own.has_privileged_port)
            && (origin.address == own.address || self.other_addresses.contains(&origin.address))
    }

    /// The row after a CREATE_SESSION. One that is repeated raises the generation again, since its first session is at another gateway.
    pub fn with_session(
        &self,
        BeginNfsSession { sequence, shared_generation, .. }: BeginNfsSession,
    ) -> Option<NfsClientRow> {
        let generation = self.generation + 1;
        let is_next = sequence == self.sequence.wrapping_add(1);
        let is_shared = is_next && shared_generation != 0 && shared_generation == self.session_generation;
        let session_generation = if is_shared { shared_generation } else { generation };
        let is_in_order = is_next || sequence == self.sequence && self.generation > 0;
        is_in_order.then(|| NfsClientRow { sequence, generation, session_generation, ..self.clone() })
    }

    /// Whether no former gateway can store opens for it any more.
    pub fn is_settled(&self) -> bool {
        self.settled_generation >= self.session_generation
    }

    pub fn level(&self) -> u64 {
        if self.owner.origin.has_tls {
            return level::NFS_TLS;
        }
        let is_newer = self.principal.is_some() || self.has_reclaimed || self.settled_generation != 0;
        if is_newer { level::NFS_OPENS } else { level::NFS4 }
    }
}

impl BeginNfsSession {
    pub fn level(&self) -> u64 {
        if self.shared_generation == 0 { level::NFS4 } else { level::NFS_OPENS }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::{NfsClientRow, NfsOrigin, NfsOwner, level};

    fn origin(has_tls: bool) -> NfsOrigin {
        NfsOrigin { address: "::1".into(), has_privileged_port: true, has_tls }
    }

    fn client(has_tls: bool) -> NfsClientRow {
        NfsClientRow { owner: NfsOwner { origin: origin(has_tls), digest: Vec::new() }, ..NfsClientRow::default() }
    }

    #[test]
    fn a_client_is_used_only_with_tls_or_only_without() {
        for has_tls in [false, true] {
            assert!(client(has_tls).admits(&origin(has_tls)));
            assert!(!client(has_tls).admits(&origin(!has_tls)));
        }
    }

    #[test]
    fn only_a_client_with_tls_has_new_bytes_and_needs_the_level() {
        assert_eq!(origin(false).encode_to_vec(), b"\x0a\x03::1\x10\x01");
        assert_eq!(origin(true).encode_to_vec(), b"\x0a\x03::1\x10\x01\x18\x01");
        assert_eq!([client(false).level(), client(true).level()], [level::NFS4, level::NFS_TLS]);
    }
}
