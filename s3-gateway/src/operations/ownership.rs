//! Ownership controls, which switch a bucket's ACLs on and off.

use client::object::api::BucketInfo;
use policy::acl::{Acl, ObjectOwnership};
use proto::bucket::{SettingEntry, SettingKind};
use proto::level;
use s3_client::xml::read::Limits;
use s3_client::xml::write::Writer;

use super::{acl, acl_request};
use crate::authorization::controls::{self, NO_OWNERSHIP_CONTROLS};
use crate::errors::{Code, S3Result};
use crate::gateway::Call;
use crate::headers;
use crate::http::reply::Reply;

const ROOT: &str = "OwnershipControls";
const DOCUMENT: Limits = Limits { bytes: 16 << 10, elements: 16 };

/// `GET /BUCKET?ownershipControls`.
pub fn get(bucket: &BucketInfo) -> S3Result<Reply> {
    let ownership = controls::ownership(bucket).ok_or(Code::OwnershipControlsNotFoundError)?;
    let mut document = Writer::with_root(ROOT, 0);
    document.open("Rule").text("ObjectOwnership", ownership.name()).close("Rule");
    Ok(Reply::xml(document.finish(ROOT)))
}

/// `PUT /BUCKET?ownershipControls`.
pub async fn put(call: &mut Call) -> S3Result<Reply> {
    let root = call.document(ROOT, &DOCUMENT).await?;
    let wanted =
        root.allow(&["Rule"], &[])?.required("Rule")?.read("ObjectOwnership", parse)?.ok_or(Code::MalformedXML)?;
    let bucket = call.fresh_bucket().await?;
    if wanted == ObjectOwnership::BucketOwnerEnforced
        && controls::acl(&bucket).is_some_and(|acl| !acl.names_only(&bucket.owner))
    {
        return Err(Code::InvalidBucketAclWithObjectOwnership.into());
    }
    if controls::ownership(&bucket) != Some(wanted) {
        call.gateway.objects.configure(&bucket, vec![setting(wanted.name())]).await?;
    }
    Ok(Reply::ok())
}

/// `DELETE /BUCKET?ownershipControls`, which enables ACLs as it does in AWS.
pub async fn remove(call: &Call, bucket: &BucketInfo) -> S3Result<()> {
    if call.gateway.objects.has_level(level::S3_SETTINGS).await? {
        call.gateway.objects.configure(bucket, vec![setting(NO_OWNERSHIP_CONTROLS)]).await?;
    }
    Ok(())
}

/// The ownership and the ACL that a CreateBucket asks for.
pub async fn requested(call: &Call) -> S3Result<Vec<SettingEntry>> {
    let (given, owner) = (&call.parts.headers, &call.caller.identity.user);
    let named = headers::parsed(given, "x-amz-object-ownership", parse)?;
    let is_enforced = named.unwrap_or(call.gateway.config.object_ownership) == ObjectOwnership::BucketOwnerEnforced;
    let mut settings = Vec::from_iter(named.filter(|_| !is_enforced).map(|ownership| setting(ownership.name())));
    if let Some(acl) = acl_request::from_headers(given, owner, owner)?.filter(|acl| *acl != Acl::private(owner)) {
        if is_enforced {
            return Err(Code::InvalidBucketAclWithObjectOwnership.into());
        }
        acl::check_grantees(call, &acl, owner).await?;
        settings.push(SettingEntry::new(SettingKind::Acl, acl.encode(owner)));
    }
    Ok(settings)
}

/// The gateway's default, for a CreateBucket that names no ownership.
pub fn by_default(call: &Call) -> Option<SettingEntry> {
    match call.gateway.config.object_ownership {
        _ if call.parts.headers.contains_key("x-amz-object-ownership") => None,
        ObjectOwnership::BucketOwnerEnforced => None,
        // The buckets that old clients know had no ownership controls.
        ObjectOwnership::ObjectWriter => Some(setting(NO_OWNERSHIP_CONTROLS)),
        preferred => Some(setting(preferred.name())),
    }
}

fn parse(name: &str) -> Option<ObjectOwnership> {
    ObjectOwnership::parse(name.as_bytes())
}

fn setting(value: &'static str) -> SettingEntry {
    SettingEntry::new(SettingKind::Ownership, value)
}
