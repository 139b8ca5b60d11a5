//! Signature Version 2, for presigned links and POST forms: boto3 and version 1 of the AWS CLI make those with it. In
//! MinIO's dialect it may also stand in the `Authorization` header.
//!
//! It covers the method, two content headers, `x-amz-*` headers, the path and a fixed list of subresources. Invariant:
//! a parameter outside that list must not turn a link into another operation, so only harmless ones are accepted.

use std::collections::BTreeMap;

use crypto::hash::{base64_decode, constant_time_eq, hmac_sha1};
use http::request::Parts;
use s3_client::dates;
use s3_client::uri::Query;

use super::signature::{SKEW_MAX_MS, is_presigned};
use crate::accounts::sender::Credential;
use crate::config::Dialect;
use crate::errors::{Code, S3Error, S3Result};
use crate::protocol::headers;
use crate::protocol::subresources::chooses_operation;
use crate::protocol::target::RequestTarget;

/// The parameters that are signed as part of the resource, besides `response-*`.
const SUBRESOURCES: &str = "accelerate acl analytics cors delete inventory lifecycle location logging metrics \
    notification object-lock partNumber policy replication requestPayment restore select select-type tagging torrent \
    uploadId uploads versionId versioning versions website";

/// The parameters that may come without being part of the signed resource, besides `x-amz-*`.
const HARMLESS: &str = "AWSAccessKeyId Expires Signature content-md5 content-type cache-control content-disposition \
    content-encoding content-language continuation-token delimiter encoding-type fetch-owner key-marker list-type \
    marker max-keys max-parts max-uploads part-number-marker prefix start-after upload-id-marker version-id-marker x-id";

/// The unverified parameters of a signature.
pub(super) struct Signature<'a> {
    pub access_key: &'a str,
    pub token: Option<&'a str>,
    /// Where it came, in the words of `s3:authType`.
    pub location: &'static str,
    /// The line of the signed text that holds a link's end or a request's date.
    time: &'a str,
    value: &'a str,
}

/// Returns `None` unless the request is signed in this way and no other.
pub(super) fn read<'a>(
    parts: &'a Parts,
    query: &'a Query,
    dialect: Dialect,
    now_ms: u64,
) -> S3Result<Option<Signature<'a>>> {
    let signature = match headers::text(&parts.headers, "authorization")?.map(|value| value.strip_prefix("AWS ")) {
        None if query.has("Signature") && !query.has("X-Amz-Signature") => Signature::of_link(query, now_ms)?,
        Some(Some(value)) if dialect == Dialect::Minio && !is_presigned(query) => {
            Signature::of_header(value, parts, now_ms)?
        }
        _ => return Ok(None),
    };
    let is_safe = |(name, value): &(String, String)| {
        if is_amz(name) {
            // A line feed would let one value pass for several signed headers, and so drop all but the first.
            return !value.contains('\n') && !name.contains([':', '\n']);
        }
        // In MinIO's dialect every parameter that chooses an operation is signed, but `metadata` widens a listing.
        is_subresource(name, dialect)
            || dialect == Dialect::Minio && (name != "metadata" || !query.has("Signature"))
            || HARMLESS.split(' ').any(|known| known.eq_ignore_ascii_case(name))
    };
    match query.pairs().iter().find(|pair| !is_safe(pair)) {
        Some((name, _)) => {
            Err(denied(format!("Signature Version 2 does not cover the parameter {name}; use AWS4-HMAC-SHA256")))
        }
        None => Ok(Some(signature)),
    }
}

impl<'a> Signature<'a> {
    fn of_link(query: &'a Query, now_ms: u64) -> S3Result<Signature<'a>> {
        let once = |name| query.get(name).filter(|_| query.count(name) == 1);
        let [Some(access_key), Some(expires), Some(value)] = ["AWSAccessKeyId", "Expires", "Signature"].map(once)
        else {
            return Err(denied(
                "Query-string authentication requires the Signature, Expires and AWSAccessKeyId parameters".into(),
            ));
        };
        let end_s: u64 =
            expires.parse().map_err(|_| denied(format!("Invalid date (should be seconds since epoch): {expires}")))?;
        if now_ms / 1_000 > end_s {
            let expired = denied("Request has expired".into()).field("Expires", dates::iso8601(end_s * 1_000));
            return Err(expired.field("ServerTime", dates::iso8601(now_ms)));
        }
        let token = query.get("x-amz-security-token");
        Ok(Signature { access_key, token, location: "REST-QUERY-STRING", time: expires, value })
    }

    /// `text` is `ACCESS_KEY:SIGNATURE`.
    fn of_header(text: &'a str, parts: &'a Parts, now_ms: u64) -> S3Result<Signature<'a>> {
        let (access_key, value) = text.trim().rsplit_once(':').ok_or(Code::AuthorizationHeaderMalformed)?;
        let date = headers::text(&parts.headers, "date")?;
        let amz_date = headers::text(&parts.headers, "x-amz-date")?;
        let signed_ms = amz_date
            .or(date)
            .and_then(|text| dates::parse_amz_date(text).or_else(|| dates::parse_mail_date(text)))
            .ok_or_else(|| denied("AWS authentication requires a valid Date or x-amz-date header".into()))?;
        if signed_ms.abs_diff(now_ms) > SKEW_MAX_MS {
            return Err(S3Error::from(Code::RequestTimeTooSkewed).field("ServerTime", dates::iso8601(now_ms)));
        }
        // A link signs its end in the same line, so its signature must not pass for that of a header.
        let time = date.filter(|date| date.parse::<u64>().is_err()).unwrap_or("");
        let token = headers::text(&parts.headers, "x-amz-security-token")?;
        Ok(Signature { access_key, token, location: "REST-HEADER", time, value })
    }

    pub fn verify(
        &self,
        parts: &Parts,
        target: &RequestTarget,
        dialect: Dialect,
        credential: &Credential,
    ) -> S3Result<()> {
        let header = |name| parts.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
        let [md5, content_type] = ["content-md5", "content-type"].map(|name| header(name).unwrap_or_default());
        let head =
            format!("{}\n{md5}\n{content_type}\n{}\n{}", parts.method, self.time, amz_headers(parts, &target.query));
        let path = match target.bucket_in_host() {
            Some(bucket) => format!("/{bucket}{}", parts.uri.path()),
            None => parts.uri.path().to_owned(),
        };
        let subresources = subresources(&target.query, dialect)?;
        let checked = check(credential, &format!("{head}{path}{subresources}"), self.value);
        if target.key.is_some() || path.ends_with('/') {
            return checked;
        }
        // botocore signs a bucket's path with a slash that it does not send.
        checked.or_else(|error| check(credential, &format!("{head}{path}/{subresources}"), self.value).or(Err(error)))
    }
}

/// Compares a signature with the one that `to_sign` should have.
pub(super) fn check(credential: &Credential, to_sign: &str, signature: &str) -> S3Result<()> {
    let expected = hmac_sha1(credential.secret.expose().as_bytes(), to_sign.as_bytes());
    if base64_decode(signature).is_some_and(|given| constant_time_eq(&given, &expected)) {
        return Ok(());
    }
    Err(S3Error::from(Code::SignatureDoesNotMatch)
        .field("AWSAccessKeyId", credential.identity.access_key.clone())
        .field("StringToSign", to_sign)
        .field("SignatureProvided", signature))
}

/// Parameters stand for the headers that were not sent; the first of a name counts, as it does for the handlers.
fn amz_headers(parts: &Parts, query: &Query) -> String {
    let mut sorted = BTreeMap::new();
    for name in parts.headers.keys().filter(|name| is_amz(name.as_str())) {
        let values = parts.headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
        sorted.insert(name.to_string(), values.collect::<Vec<_>>().join(","));
    }
    for (name, value) in query.pairs().iter().filter(|(name, _)| is_amz(name)) {
        sorted.entry(name.to_ascii_lowercase()).or_insert_with(|| value.clone());
    }
    sorted.iter().map(|(name, value)| format!("{name}:{value}\n")).collect()
}

fn subresources(query: &Query, dialect: Dialect) -> S3Result<String> {
    let is_subresource = |name: &str| is_subresource(name, dialect);
    let mut signed: Vec<_> = query.pairs().iter().filter(|(name, _)| is_subresource(name)).collect();
    signed.sort_by_key(|(name, _)| name);
    // Values are signed in decoded form, so a value with `&` could absorb the subresource after it, such as a version
    // id, without changing the signature.
    let swallows = |value: &str| value.split('&').skip(1).filter_map(|rest| rest.split('=').next()).any(is_subresource);
    if signed.iter().any(|(_, value)| swallows(value)) {
        return Err(Code::SignatureDoesNotMatch.into());
    }
    let spell =
        |(name, value): &(String, String)| if value.is_empty() { name.clone() } else { format!("{name}={value}") };
    let joined = signed.into_iter().map(spell).collect::<Vec<_>>().join("&");
    Ok(if joined.is_empty() { joined } else { format!("?{joined}") })
}

fn denied(why: String) -> S3Error {
    S3Error::new(Code::AccessDenied, why)
}

fn is_subresource(name: &str, dialect: Dialect) -> bool {
    dialect == Dialect::Minio && chooses_operation(name)
        || name.starts_with("response-")
        || SUBRESOURCES.split(' ').any(|known| known == name)
}

fn is_amz(name: &str) -> bool {
    name.get(..6).is_some_and(|prefix| prefix.eq_ignore_ascii_case("x-amz-"))
}
