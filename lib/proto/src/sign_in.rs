//! The names of those who have signed in. Since feature level 39.

use prost::Message;

/// The people who may sign in with a name: one, or one of each provider.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NameRow {
    #[prost(message, repeated, tag = "1")]
    pub holders: Vec<NameHolder>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct NameHolder {
    /// `oidc` or `ldap`.
    #[prost(string, tag = "1")]
    pub provider: String,
    /// The SHA-256 of the issuer and the subject.
    #[prost(bytes = "vec", tag = "2")]
    pub subject_hash: Vec<u8>,
}

/// Gives a name to its first holder. It is refused with `Precondition`, and the name that stands in the way as its text.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BindName {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, required, tag = "2")]
    pub holder: NameHolder,
    /// A holder at another provider is the same person.
    #[prost(bool, tag = "3")]
    pub is_same_in_all_providers: bool,
}

/// It is refused with `NoKey` if the name has no holder.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReleaseName {
    #[prost(string, tag = "1")]
    pub name: String,
}
