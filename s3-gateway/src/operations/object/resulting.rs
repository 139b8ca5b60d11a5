//! Judges a write by the object that results from it.
//!
//! The headers of a PUT, a form and a file of an archive describe their object, and [`permissions::to_put`] says what they need. A
//! copy, a rename, an append, a truncation and the completion of an upload give their object what is already stored. Here that is
//! spelt as the headers of a PUT, and the same function decides.
//!
//! Invariant: a write commits through the bucket that [`authorize`] returns, so a policy that changes meanwhile sees the result too.

use std::rc::Rc;

use client::object::api::BucketInfo;
use client::object::metadata::ObjectMeta;
use http::request::Parts;
use http::{HeaderMap, HeaderValue};
use policy::acl::Acl;
use proto::encryption::SseKind;

use super::acl;
use crate::authorization::required::{ACL_KEYS, CLASS_KEY, ENCRYPTION_KEYS, LOCK_KEYS, WEBSITE_KEY};
use crate::authorization::{controls, permissions};
use crate::errors::S3Result;
use crate::operations::call::Call;
use crate::operations::encryption::{self, envelope};
use crate::protocol::acl_request::{self, AclSpelling};
use crate::protocol::{headers, tags};

const CLASS_HEADER: &str = "x-amz-storage-class";
const COPY_SOURCE_KEY: &str = "s3:x-amz-copy-source";

/// The object that a write leaves under a key.
pub struct ResultingObject<'a> {
    pub key: &'a str,
    pub meta: &'a ObjectMeta,
    pub made_by: WriteKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WriteKind {
    /// The tags may be those of the source. All else is in the request.
    Copy,
    /// A stored object gets another key or other bytes, and keeps all else.
    Edit,
    /// The request that has created the upload has described the object.
    Completion,
}

/// Returns the bucket if the sender could PUT such an object. A refusal names the action that is missing.
pub async fn authorize(call: &Call, bucket: &BucketInfo, object: ResultingObject<'_>) -> S3Result<BucketInfo> {
    let ResultingObject { key, meta, made_by } = object;
    let mut given = call.parts.headers.clone();
    let mut spellings = vec![AclSpelling::default()];
    if made_by != WriteKind::Copy {
        let owner = if meta.owner.is_empty() { &bucket.owner } else { &meta.owner };
        let grants = Acl::decode(&meta.acl, owner);
        if controls::has_acls(bucket) {
            acl::refuse_blocked(bucket, &grants)?;
        }
        describe_stored(&mut given, meta)?;
        spellings = acl_request::spellings(&grants, owner, &bucket.owner);
    }
    given.remove(tags::HEADER);
    if !meta.tags.is_empty() {
        headers::set(&mut given, tags::HEADER, &tags::header(&meta.tags));
    }
    let now_ms = call.gateway.platform.clock().unix_ms();
    let mut authorized = bucket.clone();
    for spelling in spellings {
        let mut parts = Parts::clone(&call.parts);
        parts.headers.clone_from(&given);
        parts.headers.extend(spelling.headers);
        let mut need = permissions::to_put(key, &parts.headers, &meta.tags, now_ms);
        need.stated.extend(call.need.stated.iter().filter(|(key, _)| key.name == COPY_SOURCE_KEY).cloned());
        spelling.other_values.into_iter().for_each(|(header, value)| need.state(&format!("s3:{header}"), value));
        if made_by == WriteKind::Completion {
            need.deferred_keys = keys_that_an_upload_forgets(bucket, meta, &parts.headers)?;
        }
        authorized = call.authorize_as(Rc::new(parts), bucket.clone(), Rc::new(need)).await?;
    }
    Ok(authorized)
}

/// Takes from the headers what is not true of a stored object, and adds its class, encryption and redirect.
fn describe_stored(given: &mut HeaderMap, meta: &ObjectMeta) -> S3Result<()> {
    let is_private = meta.acl.is_empty() && !acl_request::grants_to_others(given);
    let is_untrue = |name: &str| match name {
        "x-amz-acl" => !is_private,
        CLASS_HEADER => given[CLASS_HEADER] != headers::class_name(&meta.storage_class),
        name => headers::describes_new_object(name),
    };
    for name in Vec::from_iter(given.keys().filter(|name| is_untrue(name.as_str())).cloned()) {
        given.remove(name);
    }
    let class = Some(&meta.storage_class).filter(|class| !class.is_empty());
    for (name, value) in
        [(CLASS_HEADER, class), (headers::WEBSITE_REDIRECT, meta.content.get(headers::WEBSITE_REDIRECT))]
    {
        if let Some(value) = value.and_then(|value| HeaderValue::from_bytes(value.as_bytes()).ok()) {
            given.insert(name, value);
        }
    }
    encryption::request::describe(given, envelope::stored(meta)?.map(|stored| stored.method).as_ref());
    Ok(())
}

/// An upload does not store whether its creator has named a default or left it out. A policy may have demanded either then.
fn keys_that_an_upload_forgets(bucket: &BucketInfo, meta: &ObjectMeta, put: &HeaderMap) -> S3Result<Vec<&'static str>> {
    let mut keys = vec![LOCK_KEYS, WEBSITE_KEY];
    if !acl_request::grants_to_others(put) {
        keys.extend(ACL_KEYS);
    }
    keys.extend(meta.storage_class.is_empty().then_some(CLASS_KEY));
    let default = encryption::bucket_setting(bucket)?.and_then(|setting| setting.default);
    let stored = envelope::stored(meta)?.map(|stored| stored.method.kind());
    if stored.is_some() && stored == default.map(|method| method.kind()) {
        keys.push(ENCRYPTION_KEYS);
    } else if stored == Some(SseKind::Kms) {
        keys.push("s3:x-amz-server-side-encryption-bucket-key-enabled");
    }
    Ok(keys)
}
