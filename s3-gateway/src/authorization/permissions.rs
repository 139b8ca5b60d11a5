//! The table of the rights that each operation needs. An operation without a row does not compile. The action of a
//! bucket setting comes from its row in `operations/settings`.

use http::HeaderMap;
use policy::acl::Permission::{Read, ReadAcp, Write, WriteAcp};

use crate::authorization::required::{LIST, RequestedLock, RequiredPermissions, Right, TAG_KEYS};
use crate::protocol::operation::Operation;
use crate::protocol::tags::Tags;
use crate::protocol::target::RequestTarget;
use crate::protocol::{acl_request, headers, lock, tags};

const PUT: Right = Right::new("s3:PutObject").or_acl(Write);
/// The right that is needed to store tags with a new object.
const TAG_NEW: Right = Right::new("s3:PutObjectTagging").or_acl(Write);
/// The right that is needed to store grants to others with a new object.
const GRANT_NEW: Right = Right::new("s3:PutObjectAcl").or_acl(Write);
pub const TAG_NEW_BUCKET: Right = Right::new("s3:TagResource");

/// What a request needs on the bucket or key in its path.
pub fn of_request(
    operation: Operation,
    target: &RequestTarget,
    headers: &HeaderMap,
    now_ms: u64,
) -> RequiredPermissions {
    let mut need = on_key(operation, target.key.as_deref(), target.query.get("versionId"), headers);
    match operation {
        Operation::RenameObject => {
            need.defer_description();
            need.creates_object = Some(true);
        }
        Operation::CreateBucket => add_for_new_bucket(&mut need, headers),
        Operation::CopyObject
            if headers.get("x-amz-tagging-directive").is_none_or(|directive| directive != "REPLACE") =>
        {
            add_for_new_object(&mut need, headers, &Tags::new(), now_ms);
            need.deferred_keys = vec![TAG_KEYS];
        }
        Operation::PutObject | Operation::CopyObject | Operation::CreateMultipartUpload => {
            // The handler refuses tags that are malformed.
            add_for_new_object(&mut need, headers, &tags::requested(headers).unwrap_or_default(), now_ms);
            need.creates_object = Some(operation != Operation::CreateMultipartUpload);
        }
        Operation::UploadPart | Operation::UploadPartCopy | Operation::CompleteMultipartUpload => {
            need.defer_description();
            need.creates_object = Some(operation == Operation::CompleteMultipartUpload);
        }
        Operation::ListObjects
        | Operation::ListObjectsV2
        | Operation::ListObjectVersions
        | Operation::ListMultipartUploads => {
            for key in ["s3:prefix", "s3:delimiter", "s3:max-keys"] {
                if let Some(value) = target.query.get(&key[3..]) {
                    need.state(key, value);
                }
            }
        }
        _ => {}
    }
    need
}

/// What a PUT with these headers and tags needs. Every way of writing an object is judged by it.
pub fn to_put(key: &str, headers: &HeaderMap, tags: &Tags, now_ms: u64) -> RequiredPermissions {
    let mut need = on_key(Operation::PutObject, Some(key), None, headers);
    add_for_new_object(&mut need, headers, tags, now_ms);
    need
}

/// What is enough to put objects below `prefix`, whatever they are like.
pub fn to_put_anything(prefix: &str) -> RequiredPermissions {
    RequiredPermissions {
        rights: vec![PUT, TAG_NEW, GRANT_NEW],
        is_for_any_object: true,
        creates_object: Some(true),
        ..on_subtree(&[], prefix)
    }
}

/// What an operation needs on any key: the source of a copy, or one key of a DeleteObjects.
pub fn on_key(
    operation: Operation,
    key: Option<&str>,
    version: Option<&str>,
    headers: &HeaderMap,
) -> RequiredPermissions {
    let mut rights = Vec::from_iter(right(operation, key, version));
    let can_bypass =
        operation == Operation::PutObjectRetention || operation == Operation::DeleteObject && version.is_some();
    if can_bypass && headers::flag(headers, "x-amz-bypass-governance-retention").unwrap_or(true) {
        rights.push(Right::new("s3:BypassGovernanceRetention"));
    }
    RequiredPermissions {
        rights,
        key: key.map(str::to_owned),
        version: version.map(str::to_owned),
        ..RequiredPermissions::default()
    }
}

/// What listing the keys that begin with `prefix` needs.
pub fn to_list(prefix: &str) -> RequiredPermissions {
    let mut need = RequiredPermissions { rights: vec![LIST], ..RequiredPermissions::default() };
    need.state("s3:prefix", prefix);
    need
}

/// What is needed to do these operations to every key that begins with `prefix`. No object is read, so its ACL grants nothing.
pub fn on_subtree(operations: &[Operation], prefix: &str) -> RequiredPermissions {
    let rights = operations.iter().filter_map(|operation| right(*operation, Some(prefix), None));
    RequiredPermissions {
        rights: rights.map(|right| if right.on_stored_object { Right::new(right.action) } else { right }).collect(),
        key: Some(prefix.to_owned()),
        is_for_subtree: true,
        ..RequiredPermissions::default()
    }
}

/// Returns the rights that are needed to send access logs to keys with this prefix.
pub fn to_write_logs(prefix: &str) -> RequiredPermissions {
    let rights = vec![Right::new(PUT.action)];
    RequiredPermissions { rights, key: Some(prefix.to_owned()), ..RequiredPermissions::default() }
}

/// The right to an action that is asked about by its name, with the ACL permission that the table below gives it.
pub(super) fn of_action(action: &'static str) -> Right {
    let of_bucket = Right::new(action);
    let of_object = Right::stored(action);
    match action.trim_start_matches("s3:") {
        "ListBucket" | "ListBucketVersions" | "ListBucketMultipartUploads" => of_bucket.or_acl(Read),
        "PutObject" | "DeleteObject" | "AbortMultipartUpload" | "ListMultipartUploadParts" => of_bucket.or_acl(Write),
        "GetBucketAcl" => of_bucket.or_acl(ReadAcp),
        "PutBucketAcl" => of_bucket.or_acl(WriteAcp),
        "GetObject" | "GetObjectVersion" => of_object.or_acl(Read),
        "GetObjectAcl" | "GetObjectVersionAcl" => of_object.or_acl(ReadAcp),
        "PutObjectAcl" | "PutObjectVersionAcl" => of_object.or_acl(WriteAcp),
        _ => of_bucket,
    }
}

fn right(operation: Operation, key: Option<&str>, version: Option<&str>) -> Option<Right> {
    let stored = |current, named| Right::stored(if version.is_some() { named } else { current });
    Some(match operation {
        Operation::ListBuckets => Right::new("s3:ListAllMyBuckets"),
        Operation::CreateBucket => Right::new("s3:CreateBucket"),
        Operation::DeleteBucket => Right::new("s3:DeleteBucket"),
        Operation::GetBucketLocation => Right::new("s3:GetBucketLocation"),
        Operation::HeadBucket | Operation::ListObjects | Operation::ListObjectsV2 => LIST,
        Operation::ListObjectVersions => Right::new("s3:ListBucketVersions").or_acl(Read),
        Operation::ListMultipartUploads => Right::new("s3:ListBucketMultipartUploads").or_acl(Read),
        Operation::ReadSetting(setting) | Operation::PutSetting(setting) | Operation::RemoveSetting(setting) => {
            Right::new(setting.action)
        }
        Operation::GetAcl if key.is_none() => Right::new("s3:GetBucketAcl").or_acl(ReadAcp),
        Operation::PutAcl if key.is_none() => Right::new("s3:PutBucketAcl").or_acl(WriteAcp),
        Operation::GetAcl => stored("s3:GetObjectAcl", "s3:GetObjectVersionAcl").or_acl(ReadAcp),
        Operation::PutAcl => stored("s3:PutObjectAcl", "s3:PutObjectVersionAcl").or_acl(WriteAcp),
        Operation::GetObject | Operation::HeadObject | Operation::GetObjectAttributes => {
            stored("s3:GetObject", "s3:GetObjectVersion").or_acl(Read)
        }
        Operation::GetObjectTagging => stored("s3:GetObjectTagging", "s3:GetObjectVersionTagging"),
        Operation::PutObjectTagging => stored("s3:PutObjectTagging", "s3:PutObjectVersionTagging"),
        Operation::DeleteObjectTagging => stored("s3:DeleteObjectTagging", "s3:DeleteObjectVersionTagging"),
        Operation::GetObjectRetention => Right::stored("s3:GetObjectRetention"),
        Operation::PutObjectRetention => Right::stored("s3:PutObjectRetention"),
        Operation::GetObjectLegalHold => Right::stored("s3:GetObjectLegalHold"),
        Operation::PutObjectLegalHold => Right::stored("s3:PutObjectLegalHold"),
        Operation::RestoreObject => Right::stored("s3:RestoreObject"),
        Operation::UpdateObjectEncryption => Right::stored("s3:UpdateObjectEncryption"),
        Operation::PutObject
        | Operation::CopyObject
        | Operation::RenameObject
        | Operation::CreateMultipartUpload
        | Operation::UploadPart
        | Operation::UploadPartCopy
        | Operation::CompleteMultipartUpload => PUT,
        Operation::ListParts => Right::new("s3:ListMultipartUploadParts").or_acl(Write),
        Operation::AbortMultipartUpload => Right::new("s3:AbortMultipartUpload").or_acl(Write),
        Operation::DeleteObject if version.is_some() => Right::new("s3:DeleteObjectVersion"),
        Operation::DeleteObject => Right::new("s3:DeleteObject").or_acl(Write),
        // Each key is judged as a DeleteObject.
        Operation::DeleteObjects => return None,
    })
}

fn add_for_new_bucket(need: &mut RequiredPermissions, headers: &HeaderMap) {
    need.sole_grantee = acl_request::sole_grantee(headers);
    if acl_request::grants_to_others(headers) {
        need.rights.push(Right::new("s3:PutBucketAcl"));
    }
    if headers.contains_key("x-amz-object-ownership") {
        need.rights.push(Right::new("s3:PutBucketOwnershipControls"));
    }
    if headers::flag(headers, "x-amz-bucket-object-lock-enabled").unwrap_or(true) {
        need.rights.extend([Right::new("s3:PutBucketObjectLockConfiguration"), Right::new("s3:PutBucketVersioning")]);
    }
}

/// Adds what the headers and tags of a write require. Malformed headers set no condition keys here, since the handler refuses them.
fn add_for_new_object(need: &mut RequiredPermissions, headers: &HeaderMap, tags: &Tags, now_ms: u64) {
    need.creates_object = Some(true);
    if acl_request::grants_to_others(headers) {
        need.rights.push(GRANT_NEW);
        need.sole_grantee = acl_request::sole_grantee(headers);
    }
    if !tags.is_empty() {
        need.rights.push(TAG_NEW);
        need.state_tags(tags);
    }
    let lock = lock_in_headers(headers);
    need.rights.extend(lock.mode.map(|_| Right::new("s3:PutObjectRetention")));
    need.rights.extend(lock.legal_hold.map(|_| Right::new("s3:PutObjectLegalHold")));
    need.state_lock(&lock, now_ms);
}

fn lock_in_headers(given: &HeaderMap) -> RequestedLock<'_> {
    let text = |name| headers::text(given, name).ok().flatten();
    RequestedLock {
        mode: text(lock::MODE),
        until: text(lock::UNTIL),
        legal_hold: text(lock::LEGAL_HOLD),
        event_hold: text(lock::EVENT_HOLD),
        event_hold_days: text(lock::EVENT_DAYS),
        event_hold_years: text(lock::EVENT_YEARS),
    }
}
