//! ACLs of buckets and objects, and the owner of a new object.

use client::error::ObjectError;
use client::object::api::BucketInfo;
use client::object::metadata::ObjectMeta;
use policy::acl::{Acl, Grantee, ObjectOwnership};
use proto::bucket::{SettingEntry, SettingKind};
use proto::version::ObjectUpdate;

use super::versioning;
use crate::authorization::controls;
use crate::errors::{Code, S3Error, S3Result, invalid_argument};
use crate::operations::call::Call;
use crate::protocol::acl_request;
use crate::protocol::reply::Reply;

/// `GET /BUCKET[/KEY]?acl`.
pub async fn get(call: &Call) -> S3Result<Reply> {
    let bucket = call.fresh_bucket().await?;
    let show = |stored: &[u8], owner: &str| {
        let acl = if controls::has_acls(&bucket) { Acl::decode(stored, owner) } else { Acl::private(owner) };
        Reply::xml(acl_request::document(&acl, owner))
    };
    if call.target.key.is_none() {
        return Ok(show(bucket.settings.get(SettingKind::Acl).map_or(&[], |stored| stored), &bucket.owner));
    }
    let object = versioning::target(call, &bucket).await?;
    Ok(versioning::with_id(
        show(&object.meta.acl, controls::object_owner(&bucket, &object.meta.owner)),
        &bucket,
        &object,
    ))
}

/// `PUT /BUCKET[/KEY]?acl`. Where ACLs are disabled the private one is still accepted: s3cmd sets it when it copies.
pub async fn put(call: &mut Call) -> S3Result<Reply> {
    call.bucket().await?;
    let document = call.small_body(acl_request::DOCUMENT.bytes).await?;
    let bucket = call.fresh_bucket().await?;
    let objects = &call.gateway.objects;
    if call.target.key.is_none() {
        if let Some(acl) = replacement(call, &bucket, &bucket.owner, &document).await? {
            objects.configure(&bucket, vec![SettingEntry::new(SettingKind::Acl, acl)]).await?;
        }
        return Ok(Reply::ok());
    }
    // The ACL depends on the object's owner, so it is made again if the object is replaced.
    for _ in 0..versioning::ATTEMPTS_MAX {
        let object = versioning::target(call, &bucket).await?;
        let owner = controls::object_owner(&bucket, &object.meta.owner);
        let Some(acl) = replacement(call, &bucket, owner, &document).await? else { return Ok(Reply::ok()) };
        match objects.update(&bucket, &object, ObjectUpdate { acl: Some(acl.into()), ..ObjectUpdate::default() }).await
        {
            Err(ObjectError::Replaced) => {}
            result => return Ok(result.map(|()| versioning::with_id(Reply::ok(), &bucket, &object))?),
        }
    }
    Err(Code::OperationAborted.into())
}

/// Gives a new object its owner and the ACL that the request asks for.
pub async fn for_new_object(call: &Call, bucket: &BucketInfo, meta: &mut ObjectMeta) -> S3Result<()> {
    let writer = &call.caller.identity;
    let headers = &call.parts.headers;
    let is_foreign = !writer.is_root && !writer.user.is_empty() && writer.user != bucket.owner;
    if !is_foreign && !acl_request::grants_to_others(headers) {
        return Ok(());
    }
    let bucket = Box::pin(call.fresh_bucket()).await?;
    let writer_owns = match controls::ownership(&bucket) {
        Some(ObjectOwnership::BucketOwnerEnforced) => false,
        Some(ObjectOwnership::BucketOwnerPreferred) => call.header("x-amz-acl")? != Some("bucket-owner-full-control"),
        Some(ObjectOwnership::ObjectWriter) | None => true,
    };
    if is_foreign && writer_owns {
        meta.owner.clone_from(&writer.user);
    }
    if let Some(acl) = acl_request::from_headers(headers, &meta.owner, &bucket.owner)? {
        meta.acl = Box::pin(storable(call, &bucket, &acl, &meta.owner)).await?.unwrap_or_default().into();
    }
    Ok(())
}

pub async fn check_grantees(call: &Call, acl: &Acl, owner: &str) -> S3Result<()> {
    for (grantee, _) in &acl.0 {
        if let Grantee::Account(name) = grantee
            && name != owner
            && !call.gateway.directory.has_account(name).await?
        {
            return Err(match name.contains('@') {
                true => Code::UnresolvableGrantByEmailAddress.into(),
                false => invalid_argument("CanonicalUser/ID", name, "Invalid id"),
            });
        }
    }
    Ok(())
}

pub fn refuse_blocked(bucket: &BucketInfo, acl: &Acl) -> S3Result<()> {
    if acl.is_public() && controls::public_block(bucket).is_some_and(|block| block.block_public_acls) {
        return Err(S3Error::new(Code::AccessDenied, "Public ACLs are blocked by the BlockPublicAcls setting."));
    }
    Ok(())
}

async fn replacement(call: &Call, bucket: &BucketInfo, owner: &str, document: &[u8]) -> S3Result<Option<Vec<u8>>> {
    let acl = match (acl_request::from_headers(&call.parts.headers, owner, &bucket.owner)?, document.is_empty()) {
        (Some(acl), true) => acl,
        (None, false) => acl_request::from_document(document, owner)?,
        (Some(_), false) => {
            return Err(S3Error::new(Code::InvalidRequest, "An ACL comes as a header or as a document, not both"));
        }
        (None, true) => return Err(S3Error::from(Code::MissingSecurityHeader).field("MissingHeaderName", "x-amz-acl")),
    };
    storable(call, bucket, &acl, owner).await
}

/// The bytes of an ACL that the bucket accepts; none if it stores no ACLs.
async fn storable(call: &Call, bucket: &BucketInfo, acl: &Acl, owner: &str) -> S3Result<Option<Vec<u8>>> {
    refuse_blocked(bucket, acl)?;
    if !controls::has_acls(bucket) {
        return if *acl == Acl::private(owner) { Ok(None) } else { Err(Code::AccessControlListNotSupported.into()) };
    }
    check_grantees(call, acl, owner).await?;
    Ok(Some(acl.encode(owner)))
}
