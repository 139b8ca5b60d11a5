//! Whether a bucket has object lock, and its default retention. The metaserver enforces them.

use client::object::api::BucketInfo;
use proto::bucket::{SettingEntry, SettingKind};
use proto::lock::{DefaultRetention, LockMode};
use proto::rows::Versioning;
use s3_client::xml::read::Element;
use s3_client::xml::schema::require;
use s3_client::xml::write::Writer;

use crate::errors::{Code, S3Error, S3Result};
use crate::operations::call::Call;
use crate::protocol::lock::{DOCUMENT, mode_name, read_mode, read_period, write_period};
use crate::protocol::reply::Reply;

pub const ELEMENTS: &[(&str, &str)] = &[
    ("ObjectLockConfiguration", "ObjectLockEnabled Rule"),
    ("Rule", "DefaultRetention"),
    ("DefaultRetention", "Mode Days Years DefaultEventHold"),
    ("DefaultEventHold", "Days Years"),
];
const CONFIGURATION: &str = "ObjectLockConfiguration";

pub async fn get(_: &Call, bucket: &BucketInfo) -> S3Result<Reply> {
    let stored = bucket.settings.get(SettingKind::ObjectLock).ok_or(Code::ObjectLockConfigurationNotFoundError)?;
    let default: DefaultRetention = proto::decode(stored).map_err(|_| Code::InternalError)?;
    let mut document = Writer::with_root(CONFIGURATION, 256);
    document.text("ObjectLockEnabled", "Enabled");
    if default.mode() != LockMode::Unset {
        document.open("Rule").open("DefaultRetention").text("Mode", mode_name(default.mode()));
        if let Some(period) = default.period {
            write_period(&mut document, period);
        }
        if let Some(period) = default.event_hold {
            write_period(document.open("DefaultEventHold"), period).close("DefaultEventHold");
        }
        document.close("DefaultRetention").close("Rule");
    }
    Ok(Reply::xml(document.finish(CONFIGURATION)))
}

pub async fn put(call: &mut Call, bucket: &BucketInfo) -> S3Result<Reply> {
    if call.fresh_bucket().await?.versioning != Versioning::Enabled {
        let why = "Versioning must be 'Enabled' on the bucket to apply a Object Lock configuration";
        return Err(S3Error::new(Code::InvalidBucketState, why));
    }
    let root = call.document(CONFIGURATION, &DOCUMENT).await?;
    require(root.allow(&["ObjectLockEnabled", "Rule"], &[])?.required("ObjectLockEnabled")?.text.trim() == "Enabled")?;
    let default = root.child("Rule").map(read_default).transpose()?.unwrap_or_default();
    for period in default.period.into_iter().chain(default.event_hold) {
        call.require_lockable_for(default.mode(), period.as_ms())?;
    }
    call.gateway.objects.configure(bucket, vec![entry(&default)]).await?;
    Ok(Reply::ok())
}

pub fn entry(default: &DefaultRetention) -> SettingEntry {
    SettingEntry::new(SettingKind::ObjectLock, proto::encode(default))
}

fn read_default(rule: &Element) -> S3Result<DefaultRetention> {
    let element = rule.required("DefaultRetention")?.allow(&["Mode", "Days", "Years", "DefaultEventHold"], &[])?;
    let default = DefaultRetention {
        mode: element.read("Mode", read_mode)?.ok_or(Code::MalformedXML)?.into(),
        period: read_period(element)?,
        event_hold: element.child("DefaultEventHold").map(read_period).transpose()?.flatten(),
    };
    require(default.period.or(default.event_hold).is_some())?;
    Ok(default)
}
