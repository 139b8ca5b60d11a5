//! Accounts, callers, and the `Principal` element that names them.

use std::fmt;

use serde_json::Value;

use crate::binding::{Binding, Holder};
use crate::json;

/// The beginning of a session's ARN.
pub const STS: &str = "arn:aws:sts::";

/// An account's number of 12 digits. It follows from the account's name, which is also its canonical ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AccountId(pub u64);

impl AccountId {
    /// The id of the account with this name. Stored policies hold the result, so the formula never changes.
    pub fn of(name: &str) -> AccountId {
        AccountId(100_000_000_000 + types::checksum::crc64(name.as_bytes()) % 900_000_000_000)
    }

    /// Parses exactly 12 digits.
    pub fn parse(text: &str) -> Option<AccountId> {
        let is_id = text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse().ok().filter(|_| is_id).map(AccountId)
    }

    /// Splits `arn:aws:iam::ACCOUNT:RESOURCE`.
    pub fn split_arn(arn: &str) -> Option<(AccountId, &str)> {
        let (account, resource) = arn.strip_prefix("arn:aws:iam::")?.split_once(':')?;
        Some((AccountId::parse(account)?, resource))
    }
}

impl fmt::Display for AccountId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:012}", self.0)
    }
}

/// The sender of a request, as policies see it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Caller {
    /// The request is not signed.
    #[default]
    Anonymous,
    Root(AccountId),
    User {
        account: AccountId,
        arn: String,
        holder: Holder,
    },
    /// A session of a role; the holder is the role.
    Session {
        account: AccountId,
        arn: String,
        role_arn: String,
        holder: Holder,
    },
    /// The holder of a token from the identity provider with this ARN.
    Federated(String),
    /// A part of the store itself, such as `logging.s3.amazonaws.com`.
    Service(String),
}

impl Caller {
    /// The account that it acts for.
    pub fn account(&self) -> Option<AccountId> {
        match self {
            Caller::Root(account) | Caller::User { account, .. } | Caller::Session { account, .. } => Some(*account),
            Caller::Anonymous | Caller::Federated(_) | Caller::Service(_) => None,
        }
    }

    /// Its ARN, or what stands for one in messages.
    pub fn arn(&self) -> String {
        match self {
            Caller::Anonymous => "anonymous".to_owned(),
            Caller::Root(account) => format!("arn:aws:iam::{account}:root"),
            Caller::User { arn, .. } | Caller::Session { arn, .. } | Caller::Federated(arn) | Caller::Service(arn) => {
                arn.clone()
            }
        }
    }
}

/// How closely a statement names a caller, loosest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PrincipalMatch {
    /// The statement names the caller's account, which must pass the right on to the caller by its own policies.
    Account,
    /// The statement names the caller's role, or everybody.
    Group,
    /// This very user or session.
    Direct,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Principal {
    Everybody,
    Account(AccountId),
    /// The ARN of a user, a role or a session.
    Identity {
        arn: String,
        binding: Binding,
    },
    Federated(String),
    Service(String),
}

impl Principal {
    pub fn parse_all(element: &Value) -> Option<Vec<Principal>> {
        if element == "*" {
            return Some(vec![Principal::Everybody]);
        }
        let mut principals = Vec::new();
        for (kind, names) in element.as_object().filter(|kinds| !kinds.is_empty())? {
            principals.extend(json::strings(names, |name| Principal::parse(kind, name))?);
        }
        Some(principals)
    }

    fn parse(kind: &str, name: &str) -> Option<Principal> {
        match kind {
            "AWS" if name == "*" => Some(Principal::Everybody),
            _ if name.is_empty() || name.contains(['*', '?', ' ']) => None,
            "AWS" => AccountId::parse(name).map(Principal::Account).or_else(|| Principal::parse_arn(name)),
            "CanonicalUser" => Some(Principal::Account(AccountId::of(name))),
            "Federated" => Some(Principal::Federated(name.to_owned())),
            "Service" if name.contains('.') => Some(Principal::Service(name.to_owned())),
            _ => None,
        }
    }

    /// An account's name may stand in for its id.
    pub fn parse_arn(arn: &str) -> Option<Principal> {
        let (service, rest) = arn.strip_prefix("arn:aws:")?.split_once("::")?;
        let (account, resource) = rest.split_once(':')?;
        let named = resource.split_once('/').filter(|(_, name)| !name.is_empty());
        if let ("iam", "", Some(("user", name))) = (service, account, named) {
            // Ceph's spelling for a user that owns buckets, which is an account here.
            return Some(Principal::Account(AccountId::of(name)));
        }
        let is_number = account.bytes().all(|byte| byte.is_ascii_digit());
        let account = if is_number { AccountId::parse(account)? } else { AccountId::of(account) };
        match (service, named) {
            ("iam", None) if resource == "root" => Some(Principal::Account(account)),
            ("iam", Some(("user" | "role", _))) | ("sts", Some(("assumed-role" | "federated-user", _))) => {
                Some(Principal::Identity {
                    arn: format!("arn:aws:{service}::{account}:{resource}"),
                    binding: Binding::BY_NAME,
                })
            }
            _ => None,
        }
    }

    pub fn names(&self, caller: &Caller) -> Option<PrincipalMatch> {
        match (self, caller) {
            // `*` does not match the holder of an identity provider's token. A statement must name the provider
            // explicitly.
            (Principal::Everybody, Caller::Federated(_)) => None,
            (Principal::Everybody, _) => Some(PrincipalMatch::Group),
            (Principal::Account(account), _) if caller.account() == Some(*account) => Some(PrincipalMatch::Account),
            (Principal::Identity { arn: own, binding }, Caller::User { arn, holder, .. }) => {
                binding.means(holder, own == arn).then_some(PrincipalMatch::Direct)
            }
            (Principal::Identity { arn: own, binding }, Caller::Session { arn, holder, .. })
                if own.starts_with(STS) =>
            {
                (own == arn && binding.means(holder, true)).then_some(PrincipalMatch::Direct)
            }
            (Principal::Identity { arn: own, binding }, Caller::Session { role_arn, holder, .. }) => {
                binding.means(holder, own == role_arn).then_some(PrincipalMatch::Group)
            }
            (Principal::Federated(own), Caller::Federated(arn)) | (Principal::Service(own), Caller::Service(arn)) => {
                (own == arn).then_some(PrincipalMatch::Direct)
            }
            _ => None,
        }
    }
}
