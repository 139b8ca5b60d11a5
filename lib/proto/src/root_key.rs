//! Replacing the root encryption key (docs/decisions/root-keys.md).

use prost::Message;

use crate::encryption::KmsKeyRow;
use crate::volume::Encryption;

/// Asks a node to keep a further root key, durably.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct AddRootKey {
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    /// As it is kept in `root-key`. Empty if the operator has given it to each node.
    #[prost(string, tag = "2")]
    pub text: String,
    /// The name of the key in use, which the node must have too.
    #[prost(bytes = "vec", tag = "3")]
    pub replaces: Vec<u8>,
    /// Only checks that the node could do it.
    #[prost(bool, tag = "4")]
    pub is_dry_run: bool,
    /// The sender stores the key only wrapped, and so must every node. Since feature level 44.
    #[prost(bool, tag = "5")]
    pub must_be_wrapped: bool,
}

impl std::fmt::Debug for AddRootKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AddRootKey(..)")
    }
}

/// Asks a node whether it can use a root key now. It refuses if it cannot.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HasRootKey {
    /// As in the cluster's row.
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
}

/// From now on this root key wraps all keys. Every node has it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UseRootKey {
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
}

/// A page of keys that the leader has wrapped anew.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RewrapKeys {
    /// The name of the root key that wraps them.
    #[prost(bytes = "vec", tag = "1")]
    pub root: Vec<u8>,
    #[prost(message, repeated, tag = "2")]
    pub volumes: Vec<RewrappedVolume>,
    #[prost(message, repeated, tag = "3")]
    pub kms_keys: Vec<RewrappedKmsKey>,
    /// Present if the leader found no key that an earlier root key still wraps. The value is the `rewrap_round` of the
    /// cluster's row in which it searched.
    #[prost(uint64, optional, tag = "4")]
    pub ends_round: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct RewrappedVolume {
    #[prost(uint64, tag = "1")]
    pub volume: u64,
    #[prost(message, required, tag = "2")]
    pub encryption: Encryption,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct RewrappedKmsKey {
    #[prost(message, required, tag = "1")]
    pub row: KmsKeyRow,
    /// CRC-64 of the stored row that it was made from. A row that has changed since is left for the next page.
    #[prost(uint64, tag = "2")]
    pub replaces: u64,
}
