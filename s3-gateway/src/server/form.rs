//! Reads and authenticates a browser's form (AWS: "POST Object"), up to the beginning of its file.
//!
//! The fields come first and carry the credentials and the request; they are checked whole before a byte of the file is
//! stored. Until the policy's signature is checked a form gets memory for its fields alone, and one body timeout.

use std::rc::Rc;

use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method};

use super::dispatch::with_names;
use super::progress::Progress;
use super::{ignored_acls, misplaced};
use crate::authorization::permissions;
use crate::body::form::{self, Fields, FormReader};
use crate::body::payload::{BODY_MAX, Payload, SignedPayload, decoded_len};
use crate::errors::{Code, S3Error, S3Result, header_not_implemented, invalid_argument};
use crate::gateway::Gateway;
use crate::operations::call::Call;
use crate::operations::leading_slashes;
use crate::operations::object::post::{self, Upload};
use crate::protocol::operation::Operation;
use crate::protocol::reply::Reply;
use crate::protocol::target::RequestTarget;
use crate::protocol::{headers, minio, tags};

/// Fields that begin with `x-amz-` and are the signature's.
const SIGNATURE: [&str; 4] = ["x-amz-algorithm", "x-amz-credential", "x-amz-date", "x-amz-signature"];

/// Bytes of a form beside its file.
const FORM_LEN_MAX: u64 = 2 * form::FIELDS_LEN_MAX as u64;

/// The boundary, if the request is a form posted to a bucket.
pub(super) fn boundary(parts: &Parts, target: &RequestTarget) -> Option<String> {
    if parts.method != Method::POST || target.bucket.is_none() || target.key.is_some() || target.query.has("delete") {
        return None;
    }
    form::boundary(parts.headers.get(http::header::CONTENT_TYPE)?.to_str().ok()?)
}

/// `POST /BUCKET` with a form.
pub(super) async fn post(
    gateway: &Rc<Gateway>,
    mut parts: Parts,
    mut target: RequestTarget,
    progress: &mut Progress,
    boundary: &str,
) -> S3Result<Reply> {
    let signed = SignedPayload::Unsigned;
    let len = decoded_len(&parts.headers, &signed)?.ok_or(Code::MissingContentLength)?;
    if len > BODY_MAX + FORM_LEN_MAX {
        return Err(Code::EntityTooLarge.into());
    }
    let meter = progress.meter.clone();
    meter.admit(gateway.tenant("")).await?;
    let held_for_fields = gateway.reserve_incoming(meter.holder(), len.min(form::FIELDS_LEN_MAX as u64))?;
    let body = progress.incoming.take().ok_or(Code::InternalError)?;
    let idle = gateway.config.body_timeout();
    let mut payload = Payload::form(&gateway.platform, body, len, idle);
    let mut reader = FormReader::new(boundary);
    let reading = async {
        loop {
            let piece = payload.next().await?.ok_or_else(form::no_file)?;
            let first = reader.push(&piece)?;
            if reader.at_file() {
                return Ok::<_, S3Error>(first);
            }
        }
    };
    let first = gateway.platform.clock().timeout(idle, reading).await.map_err(|_| Code::RequestTimeout)??;
    let mut fields = reader.fields().clone();
    let key = fields.get("key").filter(|key| !key.is_empty()).ok_or_else(|| {
        invalid_argument(
            "key",
            "",
            "Bucket POST must contain a field named 'key'. If it is specified, please check the order of the fields.",
        )
    })?;
    let mut key = key.replace("${filename}", &fields.filename);
    fields.set("key", &key);
    let bucket = target.bucket.clone().unwrap_or_default();
    leading_slashes::resolve(gateway, &bucket, &mut key).await?;
    progress.audit.resource(&format!("{bucket}/{key}"));
    if let Some(record) = &mut progress.record {
        record.object.key = Some(key.clone());
    }
    let now_ms = gateway.platform.clock().unix_ms();
    let (caller, policy) = gateway.verifier.authenticate_form(&fields, &bucket, now_ms, &gateway.directory).await?;
    progress.identify(&caller);
    drop(held_for_fields);
    meter.admit(gateway.tenant(&caller.identity.user)).await?;
    meter.with(|request| request.transfer(payload.received(), 0));
    let reservation = gateway.reserve_incoming(meter.holder(), len)?;
    let host = parts.headers.get(http::header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default().to_owned();
    // From here on the form stands for the headers of a PUT.
    let sent = std::mem::replace(&mut parts.headers, as_headers(&fields)?);
    // These headers of the real request are kept, because policy conditions can test them.
    for name in [http::header::REFERER, http::header::USER_AGENT] {
        parts.headers.extend(sent.get(&name).map(|value| (name, value.clone())));
    }
    if gateway.config.is_like_minio() {
        minio::rewrite_headers(&parts.method, &mut parts.headers);
        minio::guess_content_type(&mut parts.headers, &key);
    }
    target.key = Some(key);
    ignored_acls::drop_headers(gateway, Operation::PutObject, &target, &mut parts.headers).await;
    headers::refuse_unimplemented(&parts.headers)?;
    misplaced::refuse(Operation::PutObject, &parts, &target)?;
    let need = permissions::of_request(Operation::PutObject, &target, &parts.headers, now_ms);
    let mut call = Call { reservation: Some(reservation), meter, ..Call::new(gateway, parts, target, caller, need) };
    let upload = Upload { payload, reader, first };
    post::object(&mut call, upload, policy.as_ref(), &fields, &host)
        .await
        .map_err(|error| with_names(error, &call.target))
}

/// The fields that a PUT would carry as headers.
fn as_headers(fields: &Fields) -> S3Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (name, value) in fields.iter() {
        let header = match name {
            "acl" => "x-amz-acl",
            name if name == headers::WRITE_OFFSET || name.starts_with(headers::RENAME_SOURCE) => {
                return Err(header_not_implemented(name));
            }
            "tagging" => {
                headers::set(&mut headers, "x-amz-tagging", &tags::header_of_form(value)?);
                continue;
            }
            name if headers::STORED.contains(&name) || name == "content-md5" => name,
            name if name.starts_with("x-amz-") && !SIGNATURE.contains(&name) => name,
            _ => continue,
        };
        let bad = || invalid_argument(name, value, "This form field has a value that cannot be stored.");
        let header = HeaderName::from_bytes(header.as_bytes()).map_err(|_| bad())?;
        headers.insert(header, HeaderValue::from_bytes(value.as_bytes()).map_err(|_| bad())?);
    }
    Ok(headers)
}
