//! Retentions and holds of objects, as documents and as headers. The metaserver enforces them.

use client::object::api::BucketInfo;
use http::HeaderMap;
use proto::lock::{LockRow, Period, Retention};
use proto::version::ObjectUpdate;
use s3_client::dates;
use s3_client::xml::read::Element;
use s3_client::xml::schema::require;
use s3_client::xml::write::Writer;

use super::versioning;
use crate::authorization::required::RequestedLock;
use crate::errors::{Code, S3Error, S3Result, invalid_argument};
use crate::operations::call::Call;
use crate::protocol::headers;
use crate::protocol::lock::{
    DOCUMENT, EVENT_DAYS, EVENT_HOLD, EVENT_YEARS, LEGAL_HOLD, MODE, UNTIL, mode_name, period, read_mode, read_period,
    read_switch, switch_name, write_period,
};
use crate::protocol::reply::Reply;

/// `GET /BUCKET/KEY?retention`.
pub async fn get_retention(call: &Call) -> S3Result<Reply> {
    let retention = Some(stored_lock(call).await?.retention)
        .filter(Retention::is_set)
        .ok_or(Code::NoSuchObjectLockConfiguration)?;
    let mut document = Writer::with_root("Retention", 256);
    document
        .text("Mode", mode_name(retention.mode()))
        .text("RetainUntilDate", &dates::iso8601(retention.earliest_end_ms(now_ms(call))));
    document.optional("EventHold", retention.event_hold.map(switch_name));
    if let Some(period) = retention.event_period.filter(|_| retention.event_hold()) {
        write_period(document.open("EventHoldDuration"), period).close("EventHoldDuration");
    }
    Ok(Reply::xml(document.finish("Retention")))
}

/// `PUT /BUCKET/KEY?retention`. An empty document removes the retention.
pub async fn put_retention(call: &mut Call) -> S3Result<Reply> {
    let (bucket, root) = open_with_document(call, "Retention").await?;
    root.allow(&["Mode", "RetainUntilDate", "EventHold", "EventHoldDuration"], &[])?;
    let wanted = Retention {
        mode: root.read("Mode", read_mode)?.unwrap_or_default().into(),
        event_hold: root.read("EventHold", read_switch)?,
        event_period: root.child("EventHoldDuration").map(read_period).transpose()?.flatten(),
        ..until(call, "RetainUntilDate", root.read("RetainUntilDate", dates::parse_rfc3339)?)?
    };
    require(wanted.is_set() == (wanted.until_ms > 0 || wanted.event_hold.is_some()))?;
    check_periods(call, &wanted)?;
    let update =
        ObjectUpdate { retention: Some(wanted), bypass_governance: asks_to_bypass(call)?, ..ObjectUpdate::default() };
    versioning::update(call, &bucket, update).await
}

/// `GET /BUCKET/KEY?legal-hold`.
pub async fn get_legal_hold(call: &Call) -> S3Result<Reply> {
    let is_on = stored_lock(call).await?.legal_hold.ok_or(Code::NoSuchObjectLockConfiguration)?;
    let mut document = Writer::with_root("LegalHold", 32);
    document.text("Status", switch_name(is_on));
    Ok(Reply::xml(document.finish("LegalHold")))
}

/// `PUT /BUCKET/KEY?legal-hold`.
pub async fn put_legal_hold(call: &mut Call) -> S3Result<Reply> {
    let (bucket, root) = open_with_document(call, "LegalHold").await?;
    let legal_hold = root.allow(&["Status"], &[])?.read("Status", read_switch)?;
    require(legal_hold.is_some())?;
    versioning::update(call, &bucket, ObjectUpdate { legal_hold, ..ObjectUpdate::default() }).await
}

pub fn asks_to_bypass(call: &Call) -> S3Result<bool> {
    headers::flag(&call.parts.headers, "x-amz-bypass-governance-retention")
}

pub async fn requested(call: &Call) -> S3Result<Option<LockRow>> {
    let given = &call.parts.headers;
    if !given.keys().any(|name| name.as_str().starts_with("x-amz-object-lock-")) {
        return Ok(None);
    }
    let number = |name| headers::parsed(given, name, |text| text.parse().ok());
    let retention = Retention {
        mode: headers::parsed(given, MODE, read_mode)?.unwrap_or_default().into(),
        event_hold: headers::parsed(given, EVENT_HOLD, read_switch)?,
        event_period: period(number(EVENT_DAYS)?, number(EVENT_YEARS)?)
            .map_err(|_| invalid_argument(EVENT_DAYS, "", "An event hold lasts 1 to 36500 days, or 1 to 100 years."))?,
        ..until(call, UNTIL, headers::parsed(given, UNTIL, dates::parse_rfc3339)?)?
    };
    if retention.is_set() != (retention.until_ms > 0 || retention.event_hold()) {
        let missing = if retention.is_set() { UNTIL } else { MODE };
        return Err(invalid_argument(missing, "", format!("{UNTIL} and {MODE} must both be supplied")));
    }
    check_periods(call, &retention)?;
    let legal_hold = headers::parsed(given, LEGAL_HOLD, read_switch)?;
    lockable_bucket(call).await?;
    Ok(Some(LockRow { retention, legal_hold }))
}

pub fn response_headers(out: &mut HeaderMap, call: &Call, lock: &LockRow) {
    let retention = &lock.retention;
    if retention.is_set() {
        headers::set(out, MODE, mode_name(retention.mode()));
        headers::set(out, UNTIL, &dates::iso8601(retention.earliest_end_ms(now_ms(call))));
    }
    for (name, switch) in [(LEGAL_HOLD, lock.legal_hold), (EVENT_HOLD, retention.event_hold)] {
        if let Some(is_on) = switch {
            headers::set(out, name, switch_name(is_on));
        }
    }
    if let Some(Period { days, years }) = retention.event_period.filter(|_| retention.event_hold()) {
        out.insert(if years > 0 { EVENT_YEARS } else { EVENT_DAYS }, days.max(years).into());
    }
}

/// Builds a retention that ends at a date. Its duration is counted from the request's signed date, so that a server
/// clock that runs ahead cannot shorten it.
fn until(call: &Call, name: &str, until_ms: Option<u64>) -> S3Result<Retention> {
    let Some(until_ms) = until_ms else { return Ok(Retention::default()) };
    // The signed date has whole seconds.
    let signed_ms = call.header("x-amz-date")?.and_then(dates::parse_amz_date).map_or(u64::MAX, |ms| ms + 999);
    match until_ms.saturating_sub(now_ms(call).min(signed_ms)) {
        0 => Err(invalid_argument(name, &dates::iso8601(until_ms), "The retain until date must be in the future!")),
        lasts_ms => Ok(Retention { until_ms, lasts_ms, ..Retention::default() }),
    }
}

fn check_periods(call: &Call, wanted: &Retention) -> S3Result<()> {
    call.require_lockable_for(
        wanted.mode(),
        wanted.lasts_ms.max(wanted.event_period.map_or(0, |period| period.as_ms())),
    )?;
    if wanted.event_hold() == wanted.event_period.is_some() {
        return Ok(());
    }
    Err(S3Error::new(Code::InvalidRequest, "An event hold has a duration if, and only if, it is ON."))
}

/// Reads the document first, because policies can have conditions on what it asks for.
async fn open_with_document(call: &mut Call, root: &str) -> S3Result<(BucketInfo, Element)> {
    let document = call.document(root, &DOCUMENT).await;
    let now_ms = now_ms(call);
    if let Ok(root) = &document {
        let duration = |unit| root.child("EventHoldDuration")?.child_text(unit);
        let lock = RequestedLock {
            mode: root.child_text("Mode"),
            until: root.child_text("RetainUntilDate"),
            legal_hold: root.child_text("Status"),
            event_hold: root.child_text("EventHold"),
            event_hold_days: duration("Days"),
            event_hold_years: duration("Years"),
        };
        call.need_mut().state_lock(&lock, now_ms);
    }
    versioning::target(call, &call.bucket().await?).await?;
    Ok((lockable_bucket(call).await?, document?))
}

async fn lockable_bucket(call: &Call) -> S3Result<BucketInfo> {
    let mut bucket = call.bucket().await?;
    if !bucket.has_lock {
        bucket = call.fresh_bucket().await?;
    }
    let missing = || S3Error::new(Code::InvalidRequest, "Bucket is missing Object Lock Configuration");
    bucket.has_lock.then_some(bucket).ok_or_else(missing)
}

async fn stored_lock(call: &Call) -> S3Result<LockRow> {
    let object = versioning::target(call, &call.bucket().await?).await?;
    lockable_bucket(call).await?;
    Ok(object.meta.lock.unwrap_or_default())
}

fn now_ms(call: &Call) -> u64 {
    call.gateway.platform.clock().unix_ms()
}
