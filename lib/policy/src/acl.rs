//! S3's access control lists. They are stored as the JSON of [`Acl`]; no bytes at all mean [`Acl::private`].

use serde::{Deserialize, Serialize};

use crate::principal::{AccountId, Caller};

/// The most grants in one list.
pub const GRANTS_MAX: usize = 100;

/// Who owns a bucket's objects, and whether ACLs count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum ObjectOwnership {
    /// The bucket's owner owns them all, and ACLs are disabled.
    #[default]
    BucketOwnerEnforced,
    /// The bucket's owner owns those written with the ACL `bucket-owner-full-control`.
    BucketOwnerPreferred,
    /// The account that writes an object owns it.
    ObjectWriter,
}

impl ObjectOwnership {
    /// Its name in S3.
    pub fn name(self) -> &'static str {
        match self {
            ObjectOwnership::BucketOwnerEnforced => "BucketOwnerEnforced",
            ObjectOwnership::BucketOwnerPreferred => "BucketOwnerPreferred",
            ObjectOwnership::ObjectWriter => "ObjectWriter",
        }
    }

    pub fn parse(name: &[u8]) -> Option<ObjectOwnership> {
        let all = [Self::BucketOwnerEnforced, Self::BucketOwnerPreferred, Self::ObjectWriter];
        all.into_iter().find(|ownership| ownership.name().as_bytes() == name)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Permission {
    /// Reading an object, or listing a bucket.
    Read,
    /// Writing and deleting a bucket's objects.
    Write,
    /// Reading the list.
    ReadAcp,
    /// Replacing the list.
    WriteAcp,
    /// All of these.
    FullControl,
}

/// Whom a grant is for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grantee {
    /// An account, by its canonical ID.
    Account(String),
    /// Everybody, signed or not.
    AllUsers,
    /// Every account.
    AuthenticatedUsers,
    /// The writer of server access logs.
    LogDelivery,
}

/// The grants of a bucket or of an object's version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acl(pub Vec<(Grantee, Permission)>);

impl Acl {
    /// Full control for the owner, and nothing else.
    pub fn private(owner: &str) -> Acl {
        Acl(vec![(Grantee::Account(owner.to_owned()), Permission::FullControl)])
    }

    /// The canned ACL of this name, if there is one.
    pub fn canned(name: &str, owner: &str, bucket_owner: &str) -> Option<Acl> {
        let (grantee, permissions): (_, &[Permission]) = match name {
            "private" | "aws-exec-read" => return Some(Acl::private(owner)),
            "bucket-owner-read" | "bucket-owner-full-control" if owner == bucket_owner => {
                return Some(Acl::private(owner));
            }
            "bucket-owner-read" => (Grantee::Account(bucket_owner.to_owned()), &[Permission::Read]),
            "bucket-owner-full-control" => (Grantee::Account(bucket_owner.to_owned()), &[Permission::FullControl]),
            "public-read" => (Grantee::AllUsers, &[Permission::Read]),
            "public-read-write" => (Grantee::AllUsers, &[Permission::Read, Permission::Write]),
            "authenticated-read" => (Grantee::AuthenticatedUsers, &[Permission::Read]),
            "log-delivery-write" => (Grantee::LogDelivery, &[Permission::Write, Permission::ReadAcp]),
            _ => return None,
        };
        let mut acl = Acl::private(owner);
        acl.0.extend(permissions.iter().map(|permission| (grantee.clone(), *permission)));
        Some(acl)
    }

    /// Decodes a stored ACL. Damaged bytes give an ACL that grants nothing.
    pub fn decode(bytes: &[u8], owner: &str) -> Acl {
        if bytes.is_empty() { Acl::private(owner) } else { serde_json::from_slice(bytes).unwrap_or_default() }
    }

    /// The bytes to store.
    pub fn encode(&self, owner: &str) -> Vec<u8> {
        if *self == Acl::private(owner) {
            Vec::new()
        } else {
            serde_json::to_vec(self).expect("lists of text are JSON")
        }
    }

    /// Whether it grants something to everybody or to every account.
    pub fn is_public(&self) -> bool {
        self.0.iter().any(|(grantee, _)| grantee.is_public())
    }

    pub fn names_only(&self, account: &str) -> bool {
        self.0.iter().all(|(grantee, _)| matches!(grantee, Grantee::Account(name) if name == account))
    }

    /// The grantees through which the caller has the permission.
    pub(crate) fn granting(&self, caller: &Caller, wanted: Permission) -> impl Iterator<Item = &Grantee> {
        let sufficient = self.0.iter().filter(move |(_, given)| [wanted, Permission::FullControl].contains(given));
        sufficient.map(|(grantee, _)| grantee).filter(move |grantee| match grantee {
            Grantee::Account(name) => caller.account() == Some(AccountId::of(name)),
            Grantee::AllUsers => true,
            Grantee::AuthenticatedUsers => caller.account().is_some(),
            Grantee::LogDelivery => matches!(caller, Caller::Service(name) if name == "logging.s3.amazonaws.com"),
        })
    }
}

impl Grantee {
    pub(crate) fn is_public(&self) -> bool {
        matches!(self, Grantee::AllUsers | Grantee::AuthenticatedUsers)
    }
}
