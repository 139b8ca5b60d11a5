//! What a request must be allowed.

use std::collections::BTreeMap;

use access::acl::Permission;
use access::context::ConditionKey;

/// An action, and how its resource is judged.
#[derive(Clone, Copy, Debug)]
pub struct Right {
    /// `s3:GetObject`.
    pub action: &'static str,
    /// Whether the stored object matters: its tags, and its owner and ACL if `permission` is given.
    pub on_stored_object: bool,
    /// The ACL permission that grants it: of the stored object, or else of the bucket.
    pub permission: Option<Permission>,
}

impl Right {
    /// A right to a bucket, or to a key whatever it holds.
    pub const fn new(action: &'static str) -> Right {
        Right { action, on_stored_object: false, permission: None }
    }

    /// A right to the version that is stored under a key.
    pub const fn stored(action: &'static str) -> Right {
        Right { action, on_stored_object: true, permission: None }
    }

    /// The same right, which an ACL can grant too.
    pub const fn or_acl(self, permission: Permission) -> Right {
        Right { permission: Some(permission), ..self }
    }
}

/// Listing a bucket, and learning that a key is missing from it.
pub const LIST: Right = Right::new("s3:ListBucket").or_acl(Permission::Read);

/// The rights that are needed on one resource.
#[derive(Clone, Debug, Default)]
pub struct Need {
    /// All of them are needed.
    pub rights: Vec<Right>,
    /// None for the bucket itself.
    pub key: Option<String>,
    /// The version id that the request names.
    pub version: Option<String>,
    /// Condition keys whose values the operation takes from its parameters or its body.
    pub stated: Vec<(ConditionKey, String)>,
    /// The request continues a multipart upload, whose headers were judged when it was created.
    pub continues_upload: bool,
    /// Of a write: whether it makes an object visible.
    pub creates_object: Option<bool>,
    /// Of a new object or bucket: the account that its ACL gives full control, if it grants nothing else.
    pub sole_grantee: Option<String>,
}

impl Need {
    /// The rights that are needed in a bucket of `owner`. An ACL for that owner alone gives nothing away, so it needs
    /// no right of its own.
    pub fn rights_in<'a>(&'a self, owner: &str) -> impl Iterator<Item = &'a Right> {
        let is_for_owner = self.sole_grantee.as_deref() == Some(owner);
        let sets_acl = |right: &Right| matches!(right.action, "s3:PutObjectAcl" | "s3:PutBucketAcl");
        self.rights.iter().filter(move |right| !(is_for_owner && sets_acl(right)))
    }

    /// Gives a condition key a value.
    pub fn state(&mut self, key: &str, value: impl Into<String>) {
        self.stated.push((ConditionKey::new(key), value.into()));
    }

    /// States the tags that the request stores.
    pub fn state_tags(&mut self, tags: &BTreeMap<String, String>) {
        for (key, value) in tags {
            self.state(&format!("s3:RequestObjectTag/{key}"), value);
            self.state("s3:RequestObjectTagKeys", key);
        }
    }

    /// States the end of the retention that the request stores.
    pub fn state_retention(&mut self, until_ms: u64, now_ms: u64) {
        self.state("s3:object-lock-retain-until-date", crate::dates::iso8601(until_ms));
        self.state(
            "s3:object-lock-remaining-retention-days",
            until_ms.saturating_sub(now_ms).div_ceil(86_400_000).to_string(),
        );
    }
}
