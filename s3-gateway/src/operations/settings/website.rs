//! A bucket's website configuration. It is stored as its document, and grants no access.

use client::object::api::BucketInfo;
use proto::bucket::{SettingEntry, SettingKind};
use s3_client::xml::read::{self, Limits};

use crate::errors::S3Result;
use crate::operations::call::Call;
use crate::protocol::reply::Reply;
use crate::protocol::website::Website;

pub const ELEMENTS: &[(&str, &str)] = &[
    ("WebsiteConfiguration", "IndexDocument ErrorDocument RedirectAllRequestsTo RoutingRules"),
    ("IndexDocument", "Suffix"),
    ("ErrorDocument", "Key"),
    ("RedirectAllRequestsTo", "HostName Protocol"),
    ("RoutingRules", "RoutingRule"),
    ("RoutingRule", "Condition Redirect"),
    ("Condition", "KeyPrefixEquals HttpErrorCodeReturnedEquals"),
    ("Redirect", "HostName Protocol ReplaceKeyPrefixWith ReplaceKeyWith HttpRedirectCode"),
];
const DOCUMENT: Limits = Limits { bytes: 128 << 10, elements: 1024 };
/// Escapes make the stored document longer than the one that was sent.
const STORED: Limits = Limits { bytes: 8 * DOCUMENT.bytes, ..DOCUMENT };

pub async fn put(call: &mut Call, bucket: &BucketInfo) -> S3Result<Reply> {
    let root = call.document("WebsiteConfiguration", &DOCUMENT).await?;
    Website::read(&root)?;
    call.gateway.objects.configure(bucket, vec![SettingEntry::new(SettingKind::Website, root.to_document())]).await?;
    Ok(Reply::ok())
}

pub fn of(bucket: &BucketInfo) -> Option<&Website> {
    bucket
        .settings
        .parsed(SettingKind::Website, |bytes| Website::read(&read::parse(bytes, &STORED).ok()?).ok())?
        .as_ref()
}
