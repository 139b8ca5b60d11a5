//! PostObject: the upload of a browser's form, with a signed policy (AWS: "POST Object").
//!
//! The fields come first and carry the credentials and the request; they are checked whole before a byte of the file is
//! stored. What comes after the file is read to its end and ignored. Until the policy's signature is checked a form
//! gets memory for its fields alone, and one body timeout.

use std::rc::Rc;

use client::object::api::{BucketInfo, ObjectInfo};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use s3_client::uri;
use s3_client::xml::write::Writer;

use super::operation::Operation;
use super::{Progress, ignored_acls, permissions, put, tags, write};
use crate::authentication::policy_document::PolicyDocument;
use crate::body::form::{self, Fields, FormReader};
use crate::body::payload::{BODY_MAX, Payload, decoded_len};
use crate::body::{checksum, receive};
use crate::errors::{Code, S3Error, S3Result, invalid_argument};
use crate::gateway::{Call, Gateway};
use crate::http::reply::Reply;
use crate::target::RequestTarget;
use crate::{encryption, headers};

/// Fields that become headers of a PUT, beside those that begin with `x-amz-`.
const CONTENT: [&str; 7] = [
    "content-type",
    "content-disposition",
    "content-encoding",
    "content-language",
    "cache-control",
    "expires",
    "content-md5",
];
/// Fields that begin with `x-amz-` and are the signature's.
const SIGNATURE: [&str; 4] = ["x-amz-algorithm", "x-amz-credential", "x-amz-date", "x-amz-signature"];

/// Bytes of a form beside its file.
const FORM_LEN_MAX: u64 = 2 * form::FIELDS_LEN_MAX as u64;

/// The boundary, if the request is a form posted to a bucket.
pub fn boundary(parts: &Parts, target: &RequestTarget) -> Option<String> {
    if parts.method != Method::POST || target.bucket.is_none() || target.key.is_some() || target.query.has("delete") {
        return None;
    }
    form::boundary(parts.headers.get(http::header::CONTENT_TYPE)?.to_str().ok()?)
}

/// `POST /BUCKET` with a form.
pub(super) async fn object(
    gateway: &Rc<Gateway>,
    mut parts: Parts,
    mut target: RequestTarget,
    progress: &mut Progress,
    boundary: &str,
) -> S3Result<Reply> {
    let signed = crate::authentication::Payload::Unsigned;
    let len = decoded_len(&parts.headers, &signed)?.ok_or(Code::MissingContentLength)?;
    if len > BODY_MAX + FORM_LEN_MAX {
        return Err(Code::EntityTooLarge.into());
    }
    let held_for_fields = gateway.reserve_incoming(len.min(form::FIELDS_LEN_MAX as u64))?;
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
    let key = key.replace("${filename}", &fields.filename);
    fields.set("key", &key);
    let bucket = target.bucket.clone().unwrap_or_default();
    progress.audit.resource(&format!("{bucket}/{key}"));
    if let Some(record) = &mut progress.record {
        record.object.key = Some(key.clone());
    }
    let now_ms = gateway.platform.clock().unix_ms();
    let (caller, policy) = gateway.verifier.authenticate_form(&fields, &bucket, now_ms, &gateway.directory).await?;
    progress.identify(&caller);
    drop(held_for_fields);
    let reservation = gateway.reserve_incoming(len)?;
    let host = parts.headers.get(http::header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default().to_owned();
    // From here on the form stands for the headers of a PUT.
    let sent = std::mem::replace(&mut parts.headers, as_headers(&fields)?);
    // Conditions of policies look at these.
    for name in [http::header::REFERER, http::header::USER_AGENT] {
        parts.headers.extend(sent.get(&name).map(|value| (name, value.clone())));
    }
    headers::refuse_unimplemented(&parts.headers)?;
    target.key = Some(key);
    ignored_acls::drop_headers(gateway, Operation::PutObject, &target, &mut parts.headers).await;
    let need = permissions::of_request(Operation::PutObject, &target, &parts.headers, now_ms);
    let mut call = Call { reservation: Some(reservation), ..Call::new(gateway, parts, target, caller, need) };
    let upload = Upload { payload, reader, first };
    let (bucket, made) =
        store(&mut call, upload, policy.as_ref()).await.map_err(|error| super::with_names(error, &call.target))?;
    Ok(write::created(answer(&call, &fields, &host, &made.meta.etag), &call, &bucket, &made))
}

/// The file on its way.
struct Upload {
    payload: Payload,
    reader: FormReader,
    /// The beginning of the file, which came with the end of the fields.
    first: bytes::Bytes,
}

async fn store(
    call: &mut Call,
    mut upload: Upload,
    policy: Option<&PolicyDocument>,
) -> S3Result<(BucketInfo, ObjectInfo)> {
    let conditions = headers::write_conditions(&call.parts.headers)?;
    let expected = receive::expected(&call.parts.headers)?;
    let key = call.key()?;
    let bucket = call.bucket().await?;
    let mut meta = write::requested_meta(call, &bucket).await?;
    let (least, most) = policy.map_or((0, BODY_MAX), PolicyDocument::length_range);
    let most = most.min(BODY_MAX);
    let too_large = |len: u64| {
        S3Error::from(Code::EntityTooLarge)
            .field("ProposedSize", len.to_string())
            .field("MaxSizeAllowed", most.to_string())
    };
    let mut writer = call.gateway.objects.class_writer(&bucket, &meta.storage_class).await?;
    encryption::begin_object(call, &bucket, &mut meta, &mut writer).await?;
    let mut receiver = receive::Receiver::new(&call.gateway, expected);
    let mut piece = std::mem::take(&mut upload.first);
    loop {
        if receiver.received_len() + piece.len() as u64 > most {
            return Err(too_large(receiver.received_len() + piece.len() as u64));
        }
        if !piece.is_empty() {
            receiver.push(piece, &mut writer).await?;
        }
        match upload.payload.next().await? {
            Some(data) => piece = upload.reader.push(&data)?,
            None if upload.reader.is_done() => break,
            None => return Err(Code::MalformedPOSTRequest.into()),
        }
    }
    if receiver.received_len() < least {
        return Err(S3Error::from(Code::EntityTooSmall)
            .field("ProposedSize", receiver.received_len().to_string())
            .field("MinSizeAllowed", least.to_string()));
    }
    let received = receiver.finish().await?;
    meta.etag = received.etag;
    meta.checksums = received.checksums;
    if !meta.checksums.is_empty() {
        meta.checksum_type = checksum::FULL_OBJECT.to_owned();
    }
    match call.gateway.objects.put(&bucket, &key, writer, meta, &conditions).await {
        Ok(info) => Ok((bucket, info)),
        Err(error) => Err(put::refusal(call, error, &bucket, &key, &conditions).await),
    }
}

/// The fields that a PUT would carry as headers.
fn as_headers(fields: &Fields) -> S3Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (name, value) in fields.iter() {
        let header = match name {
            "acl" => "x-amz-acl",
            "tagging" => {
                headers::set(&mut headers, "x-amz-tagging", &tags::header_of_form(value)?);
                continue;
            }
            name if CONTENT.contains(&name) => name,
            name if name.starts_with("x-amz-") && !SIGNATURE.contains(&name) => name,
            _ => continue,
        };
        let bad = || invalid_argument(name, value, "This form field has a value that cannot be stored.");
        let header = HeaderName::from_bytes(header.as_bytes()).map_err(|_| bad())?;
        headers.insert(header, HeaderValue::from_bytes(value.as_bytes()).map_err(|_| bad())?);
    }
    Ok(headers)
}

fn answer(call: &Call, fields: &Fields, host: &str, etag: &str) -> Reply {
    let (bucket, key) = (call.target.bucket.as_deref().unwrap_or(""), call.target.key.as_deref().unwrap_or(""));
    let quoted = format!("\"{etag}\"");
    let redirect = fields.get("success_action_redirect").or_else(|| fields.get("redirect"));
    // An invalid URL counts as absent.
    let redirect = redirect
        .filter(|url| (url.starts_with("http://") || url.starts_with("https://")) && url.parse::<http::Uri>().is_ok());
    if let Some(url) = redirect {
        let joint = if url.contains('?') { '&' } else { '?' };
        let (bucket, key, etag) = (uri::encode(bucket), uri::encode(key), uri::encode(&quoted));
        let target = format!("{url}{joint}bucket={bucket}&key={key}&etag={etag}");
        return Reply::empty(StatusCode::SEE_OTHER).with("location", &target).with("etag", &quoted);
    }
    let location = call.target.address_of(call.peer().scheme(), host, bucket, key);
    let status = fields.get("success_action_status").unwrap_or_default();
    let reply = match status {
        "200" => Reply::ok(),
        "201" => {
            let mut document = Writer::new(256);
            document.open("PostResponse");
            document.text("Location", &location).text("Bucket", bucket).text("Key", key).etag("ETag", etag);
            Reply { status: StatusCode::CREATED, ..Reply::xml(document.finish("PostResponse")) }
        }
        _ => Reply::no_content(),
    };
    reply.with("location", &location).with("etag", &quoted)
}
