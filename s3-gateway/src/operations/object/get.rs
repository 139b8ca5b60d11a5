//! GetObject and HeadObject: conditions, ranges, parts, overrides.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::object::api::{BucketInfo, ObjectInfo};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use s3_client::dates;
use s3_client::uri::Query;

use super::{object_lock, restore, versioning};
use crate::authorization::permissions;
use crate::errors::{Code, S3Error, S3Result, invalid_argument};
use crate::operations::call::Call;
use crate::operations::encryption;
use crate::operations::settings::{lifecycle, replication};
use crate::protocol::conditions::{self, Verdict};
use crate::protocol::headers;
use crate::protocol::operation::Operation;
use crate::protocol::range::{self, Wanted};
use crate::protocol::reply::{ObjectStream, Reply, ReplyBody, WHOLE_MAX};

/// Query parameters that replace a header of the response.
const OVERRIDES: [(&str, &str); 6] = [
    ("response-content-type", "content-type"),
    ("response-content-language", "content-language"),
    ("response-expires", "expires"),
    ("response-cache-control", "cache-control"),
    ("response-content-disposition", "content-disposition"),
    ("response-content-encoding", "content-encoding"),
];

/// How often a GET looks up an object that is replaced before its first bytes are read.
const LOOKUPS_MAX: usize = 4;

/// `GET` or `HEAD /BUCKET/KEY`.
pub async fn object(call: &Call) -> S3Result<Reply> {
    for _ in 0..LOOKUPS_MAX {
        if let Some(reply) = unless_replaced(call).await? {
            return Ok(reply);
        }
    }
    Err(S3Error::new(Code::ServiceUnavailable, "The object was replaced each time it was read; try again."))
}

/// Serves the object. Returns `None` if it was found but its bytes were gone a moment later, because it was replaced.
async fn unless_replaced(call: &Call) -> S3Result<Option<Reply>> {
    let bucket = call.bucket().await?;

    let wants_checksum = match call.header("x-amz-checksum-mode")? {
        None => false,
        Some(mode) if mode.eq_ignore_ascii_case("enabled") => true,
        Some(_) => {
            return Err(S3Error::new(Code::InvalidRequest, "Value for x-amz-checksum-mode header is invalid."));
        }
    };
    encryption::request::check_read(&call.parts.headers)?;
    let mut info = match call.parts.method {
        Method::GET => versioning::target_to_read(call, &bucket).await?,
        _ => versioning::target(call, &bucket).await?,
    };
    let overrides = overrides(call)?;
    match call.parts.method {
        Method::GET => encryption::unlock(call, &bucket, &mut info, &encryption::request::OWN).await?,
        _ => encryption::check_head(call, &bucket, &info).await?,
    }
    check_conditions(call, &info)?;
    let archive = call.gateway.objects.archive_state(&info).await?;
    if call.parts.method == Method::GET {
        restore::require_readable(archive, &info)?;
    }
    let piece = piece(call, &info)?;
    let mut reply = Reply::empty(piece.status);
    encryption::describe(&mut reply.headers, call, &info.meta);
    lifecycle::expiration_header(&mut reply.headers, &bucket, &info);
    replication::status_header(&mut reply.headers, call, &bucket, &info).await?;
    hide_unreadable(call, &bucket, &mut info);
    headers::object_headers(&mut reply.headers, &info, call.metadata_dialect());
    restore::describe(&mut reply.headers, archive);
    if let Some(lock) = &info.meta.lock {
        object_lock::response_headers(&mut reply.headers, call, lock);
    }
    reply.headers.insert("content-length", HeaderValue::from(piece.range.end - piece.range.start));
    if let Some(content_range) = &piece.content_range {
        headers::set(&mut reply.headers, "content-range", content_range);
    }
    if let Some(count) = piece.parts_count {
        reply.headers.insert("x-amz-mp-parts-count", HeaderValue::from(count as u64));
    }
    if wants_checksum {
        headers::checksum_headers(&mut reply.headers, &piece.checksums(&info), &info.meta.checksum_type);
    }
    reply.headers.extend(overrides);
    if call.parts.method == Method::GET {
        reply.body = match body(call, &info, piece.range).await {
            Err(error) if error.code == Code::NoSuchKey => return Ok(None),
            body => body?,
        };
    }
    Ok(Some(versioning::with_id(reply, &bucket, &info)))
}

pub(super) fn check_conditions(call: &Call, info: &ObjectInfo) -> S3Result<()> {
    let conditions = headers::read_conditions(&call.parts.headers)?;
    match conditions.check(&info.meta.etag, info.modified_ms) {
        Verdict::Go => Ok(()),
        Verdict::Failed => Err(Code::PreconditionFailed.into()),
        Verdict::NotModified => {
            let unchanged = S3Error::from(Code::NotModified)
                .header("etag", format!("\"{}\"", info.meta.etag))
                .header("last-modified", dates::http_date(info.modified_ms));
            // The headers that a 304 must repeat for caches (RFC 9110, 15.4.5).
            let kept =
                ["cache-control", "expires"].into_iter().filter_map(|name| Some((name, info.meta.content.get(name)?)));
            Err(kept.fold(unchanged, |answer, (name, value)| answer.header(name, value.clone())))
        }
    }
}

/// The tag count, the retention and the legal hold are shown only to callers that could ask for them.
fn hide_unreadable(call: &Call, bucket: &BucketInfo, info: &mut ObjectInfo) {
    if info.meta.tags.is_empty() && info.meta.lock.is_none() {
        return;
    }
    let operations = [Operation::GetObjectTagging, Operation::GetObjectRetention, Operation::GetObjectLegalHold];
    let [tags, retention, legal_hold] = operations.map(|operation| {
        let need = permissions::on_key(operation, Some(&info.key), call.need.version.as_deref(), &call.parts.headers);
        call.also_allows(bucket, &need, &info.meta)
    });
    info.meta.tags.retain(|_, _| tags);
    if let Some(lock) = &mut info.meta.lock {
        lock.legal_hold = lock.legal_hold.filter(|_| legal_hold);
        lock.retention = if retention { lock.retention } else { Default::default() };
    }
}

/// The bytes to serve, and how the response describes them.
struct SelectedRange {
    range: std::ops::Range<u64>,
    status: StatusCode,
    content_range: Option<String>,
    parts_count: Option<usize>,
    /// The checksum of the requested part, if the request names a part.
    checksum: Option<String>,
}

impl SelectedRange {
    /// The checksums of the served bytes, if known.
    fn checksums(&self, info: &ObjectInfo) -> BTreeMap<String, String> {
        match &self.checksum {
            Some(value) => part_checksum(info, value),
            None if self.range == (0..info.size) => info.meta.checksums.clone(),
            None => BTreeMap::new(),
        }
    }
}

/// The checksum of a part, which is of the object's kind; empty if there is none.
pub fn part_checksum(info: &ObjectInfo, value: &str) -> BTreeMap<String, String> {
    let kind = info.meta.checksums.keys().next().filter(|_| !value.is_empty());
    kind.map(|kind| (kind.clone(), value.to_owned())).into_iter().collect()
}

fn piece(call: &Call, info: &ObjectInfo) -> S3Result<SelectedRange> {
    let range_header = call.header("range")?;
    let if_range = call.header("if-range")?;
    if call.target.query.get("partNumber").is_some() && range_header.is_some() {
        let why = "Cannot specify both Range header and partNumber query parameter";
        return Err(S3Error::new(Code::InvalidRequest, why));
    }
    if let Some(number) = part_number(&call.target.query)? {
        return part(info, number);
    }
    let is_known = |known: &str| conditions::is_unchanged(known, &info.meta.etag, info.modified_ms);
    let range_header = range_header.filter(|_| if_range.is_none_or(is_known));
    let is_refused = call.gateway.config.is_like_minio() && range_header.is_some_and(range::is_backwards);
    match if is_refused { Wanted::Unsatisfiable } else { range::wanted(range_header, info.size) } {
        Wanted::Whole => {
            let status = StatusCode::OK;
            Ok(SelectedRange { range: 0..info.size, status, content_range: None, parts_count: None, checksum: None })
        }
        Wanted::Part(range) => Ok(SelectedRange {
            content_range: Some(content_range(&range, info.size)),
            range,
            status: StatusCode::PARTIAL_CONTENT,
            parts_count: None,
            checksum: None,
        }),
        Wanted::Unsatisfiable => Err(S3Error::from(Code::InvalidRange)
            .field("RangeRequested", range_header.unwrap_or(""))
            .field("ActualObjectSize", info.size.to_string())
            .header("content-range", format!("bytes */{}", info.size))),
    }
}

pub fn part_number(query: &Query) -> S3Result<Option<u32>> {
    let Some(text) = query.get("partNumber") else { return Ok(None) };
    match text.parse() {
        Ok(number @ 1..=10_000) => Ok(Some(number)),
        _ => Err(invalid_argument("partNumber", text, "Part number must be an integer between 1 and 10000, inclusive")),
    }
}

fn part(info: &ObjectInfo, number: u32) -> S3Result<SelectedRange> {
    let outside = || {
        S3Error::from(Code::InvalidPartNumber)
            .field("PartNumberRequested", number.to_string())
            .field("ActualPartCount", info.parts.len().max(1).to_string())
    };
    if info.parts.is_empty() {
        if number != 1 {
            return Err(outside());
        }
        let content_range = (info.size > 0).then(|| content_range(&(0..info.size), info.size));
        let status = if info.size > 0 { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK };
        return Ok(SelectedRange { range: 0..info.size, status, content_range, parts_count: None, checksum: None });
    }
    // Parts are counted as they were completed, whatever numbers they were uploaded with.
    let start = info.parts.iter().take(number as usize - 1).map(|part| part.size).sum();
    let part = info.parts.get(number as usize - 1).ok_or_else(outside)?;
    let range = start..start + part.size;
    Ok(SelectedRange {
        content_range: (info.size > 0).then(|| content_range(&range, info.size)),
        range,
        status: StatusCode::PARTIAL_CONTENT,
        parts_count: Some(info.parts.len()),
        checksum: Some(part.checksum.clone()),
    })
}

fn content_range(range: &std::ops::Range<u64>, size: u64) -> String {
    format!("bytes {}-{}/{size}", range.start, range.end.saturating_sub(1))
}

/// The headers of the response that the request's parameters replace.
pub(crate) fn overrides(call: &Call) -> S3Result<HeaderMap> {
    let mut out = HeaderMap::new();
    let is_like_minio = call.gateway.config.is_like_minio();
    for (parameter, header) in OVERRIDES {
        let Some(value) = call.target.query.get(parameter) else { continue };
        let line = if is_like_minio { value.replace(['\r', '\n'], " ") } else { value.to_owned() };
        let invalid = |_| invalid_argument(parameter, value, "This value cannot stand in a header.");
        out.insert(header, HeaderValue::from_bytes(line.as_bytes()).map_err(invalid)?);
    }
    if call.caller.mechanism.is_some() || out.is_empty() {
        return Ok(out);
    }
    if !is_like_minio {
        let why = "Request specific response headers cannot be used for anonymous GET requests.";
        return Err(S3Error::new(Code::InvalidRequest, why));
    }
    // Anybody can write such a link, so it must not turn an uploaded file into a page that acts in the store's name.
    out.insert("content-security-policy", HeaderValue::from_static("script-src 'none'; form-action 'none'"));
    Ok(out)
}

/// Reads the first piece before anything is answered, so that an unreadable object is an error.
pub(crate) async fn body(call: &Call, info: &ObjectInfo, range: std::ops::Range<u64>) -> S3Result<ReplyBody> {
    let len = range.end - range.start;
    if len == 0 {
        return Ok(ReplyBody::Empty);
    }
    let reservation = call.gateway.reserve_outgoing(call.meter.holder(), len)?;
    let short = || S3Error::new(Code::InternalError, "The object is shorter than its size");
    let mut reader = call.gateway.objects.open(info, range);
    let first = reader.next().await?.ok_or_else(short)?;
    if len > WHOLE_MAX && (first.len() as u64) < len {
        return Ok(ReplyBody::Stream(ObjectStream::new(first, reader, len, reservation)));
    }
    let whole = if first.len() as u64 == len {
        first
    } else {
        let mut whole = Vec::with_capacity(first.len());
        whole.extend_from_slice(&first);
        while let Some(next) = reader.next().await? {
            whole.extend_from_slice(&next);
        }
        Bytes::from(whole)
    };
    if whole.len() as u64 != len {
        return Err(short());
    }
    // The bytes stay in the connection for as long as the client does not read them.
    Ok(ReplyBody::Whole(reservation.tie_to(whole)))
}
