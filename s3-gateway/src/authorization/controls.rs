//! The settings of a bucket that govern access, as they are stored. One that cannot be read takes its strictest value.

use client::object::api::BucketInfo;
use policy::acl::{Acl, ObjectOwnership};
use policy::binding::Bindings;
use policy::decision::PublicAccessBlock;
use policy::policy::{Policy, PolicyKind};
use proto::bucket::SettingKind;

/// Stored for a bucket whose ownership controls were deleted. Having no setting means `BucketOwnerEnforced`.
pub const NO_OWNERSHIP_CONTROLS: &str = "None";

/// The bucket policy, which is stored as its text.
pub fn policy(bucket: &BucketInfo) -> Option<&Policy> {
    bucket.settings.parsed(SettingKind::Policy, |text| {
        let parsed = Policy::parse(&String::from_utf8_lossy(text), PolicyKind::Bucket).ok();
        parsed.zip(policy_bindings(bucket)).map_or_else(Policy::deny_all, |(policy, bindings)| policy.bound(&bindings))
    })
}

/// What the principals of the bucket policy stand for; `None` if that cannot be read.
pub fn policy_bindings(bucket: &BucketInfo) -> Option<Bindings> {
    let stored = bucket.settings.get(SettingKind::PolicyBindings);
    stored.map_or(Some(Bindings::new()), |bytes| serde_json::from_slice(bytes).ok())
}

/// The bucket's ACL, unless it is the private one.
pub fn acl(bucket: &BucketInfo) -> Option<&Acl> {
    bucket.settings.parsed(SettingKind::Acl, |bytes| Acl::decode(bytes, &bucket.owner))
}

/// The ownership controls. A bucket without them behaves as with `ObjectWriter`.
pub fn ownership(bucket: &BucketInfo) -> Option<ObjectOwnership> {
    match bucket.settings.get(SettingKind::Ownership) {
        Some(stored) if stored == NO_OWNERSHIP_CONTROLS => None,
        stored => Some(stored.and_then(|name| ObjectOwnership::parse(name)).unwrap_or_default()),
    }
}

/// Whether ACLs and the owners of objects count.
pub fn has_acls(bucket: &BucketInfo) -> bool {
    ownership(bucket) != Some(ObjectOwnership::BucketOwnerEnforced)
}

/// Returns the account that owns an object whose row has `stored` as its owner. Files that a mount wrote have no stored
/// owner.
pub fn object_owner<'a>(bucket: &'a BucketInfo, stored: &'a str) -> &'a str {
    if has_acls(bucket) && !stored.is_empty() { stored } else { &bucket.owner }
}

pub fn public_block(bucket: &BucketInfo) -> Option<PublicAccessBlock> {
    let strictest = PublicAccessBlock {
        block_public_acls: true,
        ignore_public_acls: true,
        block_public_policy: true,
        restrict_public_buckets: true,
    };
    bucket
        .settings
        .parsed(SettingKind::PublicAccessBlock, |bytes| serde_json::from_slice(bytes).unwrap_or(strictest))
        .copied()
}
