//! Accounts: their IAM entities, which are documents of the gateway, and the index of those entities' access keys.

use prost::Message;
use prost::bytes::Bytes;

/// A change of an account may add this many bytes and still count as one that adds none. Deactivating a key adds one.
pub const DEACTIVATION_BYTES: usize = 16;

/// An account that has had IAM entities. Other accounts have no row, and generation 0.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AccountRow {
    #[prost(string, tag = "1")]
    pub name: String,
    /// Rises with every change of its entities.
    #[prost(uint64, tag = "2")]
    pub generation: u64,
}

/// The account that holds an IAM access key.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct IamKeyRow {
    #[prost(uint64, tag = "1")]
    pub account: u64,
    /// Milliseconds since 1970; 0 = never.
    #[prost(uint64, tag = "2")]
    pub used_ms: u64,
    /// `s3`, `iam` or `sts`.
    #[prost(string, tag = "3")]
    pub used_service: String,
}

/// A user, group, role, managed policy or identity provider.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EntityEntry {
    /// Kind and name, as in `user/ann`.
    #[prost(string, tag = "1")]
    pub name: String,
    /// In a command, empty deletes the entity.
    #[prost(bytes = "bytes", tag = "2")]
    pub document: Bytes,
}

/// Changes an account, unless another command has changed it since it was read.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ChangeAccount {
    #[prost(uint64, tag = "1")]
    pub account: u64,
    /// The row as it was read.
    #[prost(message, required, tag = "2")]
    pub expected: AccountRow,
    #[prost(message, repeated, tag = "3")]
    pub entities: Vec<EntityEntry>,
    /// Access key ids, which must be new to the cluster.
    #[prost(string, repeated, tag = "4")]
    pub added_keys: Vec<String>,
    #[prost(string, repeated, tag = "5")]
    pub removed_keys: Vec<String>,
}

/// Records that an IAM access key has signed a request.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NoteKeyUse {
    #[prost(string, tag = "1")]
    pub access_key: String,
    #[prost(string, tag = "2")]
    pub service: String,
}

/// Asks for an account's row and a page of its entities.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskAccount {
    #[prost(uint64, tag = "1")]
    pub account: u64,
    /// No entities are sent while the account is at this generation.
    #[prost(uint64, tag = "2")]
    pub known_generation: u64,
    /// The last name of the previous page.
    #[prost(string, tag = "3")]
    pub after: String,
}

/// The answer to [`AskAccount`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AccountPage {
    #[prost(message, required, tag = "1")]
    pub row: AccountRow,
    #[prost(message, repeated, tag = "2")]
    pub entities: Vec<EntityEntry>,
    #[prost(bool, tag = "3")]
    pub truncated: bool,
}

/// The generations of the bucket and the account on which a gateway based its authorization of a request. If either has
/// changed since, the query is not answered and the command is not applied.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Generations {
    #[prost(string, tag = "1")]
    pub bucket_name: String,
    #[prost(uint64, tag = "2")]
    pub bucket: u64,
    #[prost(uint64, tag = "3")]
    pub of_bucket: u64,
    /// 0 if the sender's rights depend on no account.
    #[prost(uint64, tag = "4")]
    pub account: u64,
    #[prost(uint64, tag = "5")]
    pub of_account: u64,
}

/// A console session. As a command, it ends the session; as a query, it asks whether that has happened.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ConsoleSession {
    /// When it ends by itself, milliseconds since 1970.
    #[prost(uint64, tag = "1")]
    pub expires_ms: u64,
    /// A random number that was chosen when the session began.
    #[prost(uint64, tag = "2")]
    pub nonce: u64,
}
