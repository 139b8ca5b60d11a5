//! A bucket's lifecycle configuration, and the headers that announce its effects. The metaserver carries it out.

use client::object::api::{BucketInfo, ObjectInfo, UploadInfo};
use http::HeaderMap;
use proto::bucket::{SettingEntry, SettingKind};
use proto::lifecycle::Lifecycle;
use proto::lock::DAY_MS;
use proto::rows::{BucketKind, Pair};
use proto::{class, level};
use s3_client::xml::read::Limits;
use s3_client::{dates, uri};

use super::lifecycle_rules;
use crate::errors::{Code, S3Error, S3Result};
use crate::operations::call::Call;
use crate::protocol::headers;
use crate::protocol::reply::Reply;

pub const ELEMENTS: &[(&str, &str)] = &[
    ("LifecycleConfiguration", "Rule"),
    (
        "Rule",
        "ID Status Prefix Filter Expiration Transition NoncurrentVersionExpiration NoncurrentVersionTransition \
         AbortIncompleteMultipartUpload",
    ),
    ("Expiration", "Days Date ExpiredObjectDeleteMarker"),
    ("Transition", "Days Date StorageClass"),
    ("NoncurrentVersionExpiration", "NoncurrentDays NewerNoncurrentVersions"),
    ("NoncurrentVersionTransition", "NoncurrentDays NewerNoncurrentVersions StorageClass"),
    ("AbortIncompleteMultipartUpload", "DaysAfterInitiation"),
];
const DOCUMENT: Limits = Limits { bytes: 2 << 20, elements: 100_000 };
const MINIMUM_SIZE: &str = "x-amz-transition-default-minimum-object-size";

pub async fn get(_: &Call, bucket: &BucketInfo) -> S3Result<Reply> {
    let lifecycle = stored(bucket).ok_or(Code::NoSuchLifecycleConfiguration)?;
    Ok(Reply::xml(lifecycle.document.clone()).with(MINIMUM_SIZE, minimum_size_name(lifecycle.archives_small)))
}

pub async fn put(call: &mut Call, bucket: &BucketInfo) -> S3Result<Reply> {
    let named = call.header(MINIMUM_SIZE)?.unwrap_or(minimum_size_name(false));
    let archives_small = named == minimum_size_name(true);
    if named != minimum_size_name(archives_small) {
        let why = format!("Invalid TransitionDefaultMinimumObjectSize found: {named}");
        return Err(S3Error::new(Code::InvalidRequest, why));
    }
    let root = call.document("LifecycleConfiguration", &DOCUMENT).await?;
    let lifecycle = Lifecycle { archives_small, ..lifecycle_rules::read(root)? };
    if bucket.kind == BucketKind::Tree {
        check_classes_of_tree(call, &lifecycle).await?;
    }
    call.gateway
        .objects
        .configure(bucket, vec![SettingEntry::new(SettingKind::Lifecycle, proto::encode(&lifecycle))])
        .await?;
    Ok(Reply::ok().with(MINIMUM_SIZE, minimum_size_name(archives_small)))
}

/// Files move only to a remote, and only to a class that needs no restore, since a mount cannot ask for one.
async fn check_classes_of_tree(call: &Call, lifecycle: &Lifecycle) -> S3Result<()> {
    let objects = &call.gateway.objects;
    let cluster = objects.cluster().await?;
    for number in lifecycle.current_actions().filter_map(|action| action.class) {
        let name = class::NAMES[number as usize];
        if class::is_archive(number) {
            let why = format!("The files of a tree cannot move to {name}, because a mount cannot ask for a restore.");
            return Err(S3Error::new(Code::InvalidRequest, why));
        }
        if class::remote(&cluster, number).is_none() {
            let why = format!(
                "The files of a tree move only to a class that lies in a remote. An operator sets that up: \
                 bixi class set {name} --remote NAME"
            );
            return Err(S3Error::new(Code::InvalidRequest, why));
        }
        objects.needs_level(level::COLD_FILES, "transitions of files").await?;
    }
    Ok(())
}

/// Says when the latest version of an object expires, and by which rule.
pub fn expiration_header(out: &mut HeaderMap, bucket: &BucketInfo, object: &ObjectInfo) {
    let Some(lifecycle) = stored(bucket).filter(|_| object.is_latest) else { return };
    let has_tag = |tag: &Pair| object.meta.tags.get(&tag.name) == Some(&tag.value);
    let dates =
        lifecycle.rules.iter().filter(|rule| rule.matches(&object.key, object.size, has_tag)).filter_map(|rule| {
            let expiry = rule.current.iter().find(|action| action.class.is_none())?;
            Some((expiry.date_ms.unwrap_or_else(|| midnight_after(object.modified_ms, expiry.days)), &rule.id))
        });
    if let Some((date_ms, id)) = dates.min() {
        let date = dates::http_date(date_ms);
        let id = uri::encode(id);
        headers::set(out, "x-amz-expiration", &format!("expiry-date=\"{date}\", rule-id=\"{id}\""));
    }
}

/// Says when an upload is aborted, and by which rule.
pub fn with_abort_date(reply: Reply, bucket: &BucketInfo, upload: &UploadInfo) -> Reply {
    let Some(rule) = stored(bucket).and_then(|lifecycle| lifecycle.abort_rule(&upload.key)) else { return reply };
    let date = dates::http_date(midnight_after(upload.created_ms, rule.abort_days()));
    reply.with("x-amz-abort-date", &date).with("x-amz-abort-rule-id", &rule.id)
}

fn stored(bucket: &BucketInfo) -> Option<&Lifecycle> {
    // The metaserver stores only values that decode.
    bucket.settings.parsed(SettingKind::Lifecycle, |bytes| proto::decode(bytes).unwrap_or_default())
}

fn midnight_after(since_ms: u64, days: u32) -> u64 {
    (since_ms / DAY_MS + u64::from(days) + 1) * DAY_MS
}

fn minimum_size_name(archives_small: bool) -> &'static str {
    if archives_small { "varies_by_storage_class" } else { "all_storage_classes_128K" }
}
