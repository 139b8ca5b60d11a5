//! RestoreObject, and the check that an archived object is not read unless it has been restored.

use client::object::api::ObjectInfo;
use http::{HeaderMap, StatusCode};
use proto::class;
use proto::remote::tiering::ArchiveState;
use s3_client::dates;
use s3_client::xml::read::Limits;

use super::versioning;
use crate::errors::{Code, S3Error, S3Result, invalid_argument};
use crate::operations::call::Call;
use crate::protocol::headers;
use crate::protocol::reply::Reply;

const DOCUMENT: Limits = Limits { bytes: 64 << 10, elements: 256 };
const DAYS_MAX: u64 = 36_500;
const HEADER: &str = "x-amz-restore";

/// `POST /BUCKET/KEY?restore`. All tiers are equally fast.
pub async fn object(call: &mut Call) -> S3Result<Reply> {
    let bucket = call.bucket().await?;
    let root = call.document("RestoreRequest", &DOCUMENT).await?;
    if ["Type", "SelectParameters", "OutputLocation"].iter().any(|name| root.child(name).is_some()) {
        return Err(S3Error::new(Code::NotImplemented, "A restore with S3 Select is not implemented"));
    }
    let days = root
        .allow(&["Days", "GlacierJobParameters", "Tier", "Description"], &[])?
        .value::<i64>("Days")?
        .ok_or(Code::MalformedXML)?;
    let Some(days) = u64::try_from(days).ok().filter(|days| (1..=DAYS_MAX).contains(days)) else {
        return Err(invalid_argument("Days", &days.to_string(), "Days must be between 1 and 36,500."));
    };
    let object = versioning::target(call, &bucket).await?;
    if !class::number(&object.meta.storage_class).is_some_and(class::is_archive) {
        return Err(S3Error::new(
            Code::InvalidObjectState,
            "Restore is not allowed for the object's current storage class",
        ));
    }
    let mut status = StatusCode::OK;
    if let Some(state) = call.gateway.objects.archive_state(&object).await? {
        if state.is_ongoing {
            return Err(Code::RestoreAlreadyInProgress.into());
        }
        call.gateway.objects.restore_object(&object, days.saturating_mul(state.day_ms)).await?;
        status = if state.is_readable() { StatusCode::OK } else { StatusCode::ACCEPTED };
    }
    Ok(versioning::with_id(Reply::empty(status), &bucket, &object))
}

pub fn require_readable(state: Option<ArchiveState>, object: &ObjectInfo) -> S3Result<()> {
    match state {
        Some(state) if !state.is_readable() => {
            Err(S3Error::from(Code::InvalidObjectState).field("StorageClass", &object.meta.storage_class))
        }
        _ => Ok(()),
    }
}

/// Sets `x-amz-restore` from the object's real restore state, if it has one. This corrects the default header, which
/// reports an object of a local archive class as restored.
pub fn describe(out: &mut HeaderMap, state: Option<ArchiveState>) {
    match state.map(|state| (state.until_ms, state.is_ongoing)) {
        None => {}
        Some((None, _)) => _ = out.remove(HEADER),
        Some((_, true)) => headers::set(out, HEADER, "ongoing-request=\"true\""),
        Some((Some(until_ms), false)) => headers::set(
            out,
            HEADER,
            &format!("ongoing-request=\"false\", expiry-date=\"{}\"", dates::http_date(until_ms)),
        ),
    }
}
