//! One request as lines in S3's access log format.

use std::time::Duration;

use client::object::Objects;
use http::HeaderMap;
use http::request::Parts;
use platform::clock::Clock;
use proto::bucket::SettingKind;
use proto::lock::DAY_MS;
use s3_client::{dates, uri};
use types::ids::RequestId;

use super::buffer::{LogBuffer, LogStream};
use super::destination::LogDestination;
use crate::accounts::peer::Peer;
use crate::errors::Code;
use crate::protocol::target::RequestTarget;

/// Query parameters with which a reader of the log could repeat the request, sign in, or decrypt its object.
const SECRETS: [&str; 8] = [
    "password",
    "delegation",
    "client_secret",
    "identitytoken",
    "secretaccesskey",
    "signature",
    "security-token",
    "customer-key",
];
/// Bytes of a field that the client chose.
const FIELD_LEN_MAX: usize = 4096;

/// What is known of a request that may have to be logged.
pub struct AccessRecord {
    parts: Parts,
    target: RequestTarget,
    received_ms: u64,
    /// Who sent it, once that is verified.
    pub requester: Option<String>,
    /// S3's error code, if it failed.
    pub error: Option<&'static str>,
    pub response: HeaderMap,
    pub object: LoggedObject,
    /// The source object of a copy request, which also gets a line in the log of the source bucket.
    pub copy_source: Option<LoggedObject>,
    /// The results of a DeleteObjects request, which also gets a line for each key.
    pub deletions: Vec<LoggedDeletion>,
}

pub struct LoggedObject {
    pub bucket: String,
    /// None for the bucket itself.
    pub key: Option<String>,
    pub version: Option<String>,
}

pub struct LoggedDeletion {
    pub object: LoggedObject,
    /// Why the object was not deleted, if it was not.
    pub error: Option<Code>,
}

/// What is known only once the response is out.
pub struct LoggedResponse<'a> {
    pub request: RequestId,
    /// The text of `x-amz-id-2`.
    pub host_id: &'a str,
    pub status: u16,
    pub sent_bytes: u64,
    pub took: Duration,
}

/// The fields in which the lines of one request differ.
#[derive(Clone, Copy)]
struct LineFields<'a> {
    object: &'a LoggedObject,
    operation: &'a str,
    /// The request line, which only the request's own line has.
    request: Option<&'a str>,
    status: u16,
    error: Option<&'a str>,
    sent_bytes: u64,
    object_size: Option<&'a str>,
}

impl AccessRecord {
    /// `None` if the bucket is known to have no logging, so that such requests copy nothing.
    pub fn begin(objects: &Objects, clock: &Clock, parts: &Parts, target: &RequestTarget) -> Option<Box<AccessRecord>> {
        let has_no_logging = objects.is_cached_without(target.bucket.as_deref()?, SettingKind::Logging);
        (!has_no_logging).then(|| AccessRecord::new(clock, parts, target))
    }

    pub fn new(clock: &Clock, parts: &Parts, target: &RequestTarget) -> Box<AccessRecord> {
        Box::new(AccessRecord {
            parts: parts.clone(),
            target: target.clone(),
            received_ms: clock.unix_ms(),
            requester: None,
            error: None,
            response: HeaderMap::new(),
            object: LoggedObject {
                bucket: target.bucket.clone().unwrap_or_default(),
                key: target.key.clone(),
                version: target.query.get("versionId").map(str::to_owned),
            },
            copy_source: None,
            deletions: Vec::new(),
        })
    }

    /// Adds its lines to `buffer`, for the buckets that have logging.
    pub fn finish(&self, objects: &Objects, buffer: &mut LogBuffer, response: &LoggedResponse<'_>) {
        let LoggedResponse { status, sent_bytes, .. } = *response;
        let operation = format!("REST.{}", self.operation());
        let request_line = self.request_line();
        let own = LineFields {
            object: &self.object,
            operation: &operation,
            request: Some(&request_line),
            status,
            error: self.error,
            sent_bytes,
            object_size: self.object_size(),
        };
        let further = LineFields { request: None, sent_bytes: 0, object_size: None, ..own };
        let reading = if self.target.query.has("uploadId") { "REST.COPY.PART_GET" } else { "REST.COPY.OBJECT_GET" };
        let source = self.copy_source.iter().map(|object| LineFields { object, operation: reading, ..further });
        let deletions = self.deletions.iter().map(|LoggedDeletion { object, error }| LineFields {
            object,
            operation: "BATCH.DELETE.OBJECT",
            status: error.map_or(204, Code::status),
            error: error.map(Code::name),
            ..further
        });
        for line in [own].into_iter().chain(source).chain(deletions) {
            if let Some(stream) = self.stream(objects, &line.object.bucket) {
                let text = self.format(&stream, &line, response);
                buffer.push(stream, &text);
            }
        }
    }

    fn stream(&self, objects: &Objects, bucket: &str) -> Option<LogStream> {
        objects.peek_bucket(bucket, |bucket| {
            Some(LogStream {
                destination: LogDestination::of(bucket)?.clone(),
                source: bucket.name.clone(),
                owner: bucket.owner.clone(),
                day: self.received_ms / DAY_MS,
            })
        })?
    }

    fn format(&self, stream: &LogStream, line: &LineFields<'_>, response: &LoggedResponse<'_>) -> String {
        let LoggedResponse { request, host_id, took, .. } = *response;
        let peer = Peer::of(&self.parts);
        let (signature, authentication) = self.signature().unzip();
        let fields = [
            format!("{} {} [{}]", stream.owner, stream.source, time(self.received_ms)),
            word(peer.address.map(|address| address.to_string()).as_deref()),
            word(self.requester.as_deref()),
            format!("{request} {}", word(Some(line.operation))),
            word(line.object.key.as_deref().map(uri::encode_path).as_deref()),
            quoted(line.request),
            format!("{} {}", line.status, word(line.error)),
            word((line.sent_bytes > 0).then(|| line.sent_bytes.to_string()).as_deref()),
            word(line.object_size),
            format!("{} -", took.as_millis()),
            quoted(self.header("referer")),
            quoted(self.header("user-agent")),
            word(line.object.version.as_deref()),
            format!("{host_id} {} - {}", word(signature), word(authentication)),
            word(self.header("host")),
            word(peer.tls_version.map(|version| format!("TLSv{version}")).as_deref()),
        ];
        fields.join(" ") + " - -\n"
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.parts.headers.get(name)?.to_str().ok()
    }

    /// Method and kind of resource: `PUT.OBJECT`.
    fn operation(&self) -> String {
        let query = &self.target.query;
        let has_key = self.target.key.is_some();
        let bare = query
            .pairs()
            .iter()
            .find(|(name, value)| value.is_empty() && !["prefix", "delimiter", "marker"].contains(&name.as_str()));
        let resource = match bare.map(|(name, _)| name.as_str()) {
            Some("delete") => "MULTI_OBJECT_DELETE",
            Some("policy") => "BUCKETPOLICY",
            Some("versions") => "BUCKETVERSIONS",
            Some("logging") => "LOGGING_STATUS",
            Some("tagging") if has_key => "OBJECT_TAGGING",
            Some(name) => name,
            None if query.has("uploadId") => {
                if query.has("partNumber") {
                    "PART"
                } else {
                    "UPLOAD"
                }
            }
            None if has_key || self.parts.method == http::Method::POST => "OBJECT",
            None => "BUCKET",
        };
        let method = self.header("x-amz-copy-source").map_or(self.parts.method.as_str(), |_| "COPY");
        format!("{method}.{}", resource.to_ascii_uppercase().replace('-', "_"))
    }

    fn request_line(&self) -> String {
        let mut line = format!("{} {}", self.parts.method, self.parts.uri.path());
        for (index, (name, value)) in self.target.query.pairs().iter().enumerate() {
            let value = if is_secret(name) { "XXXX".into() } else { uri::encode(value) };
            line += &format!("{}{}={value}", if index == 0 { '?' } else { '&' }, uri::encode(name));
        }
        format!("{line} {:?}", self.parts.version)
    }

    fn object_size(&self) -> Option<&str> {
        self.target.key.as_ref().filter(|_| self.response.contains_key("etag"))?;
        let read = ["content-range", "content-length"].iter().find_map(|name| self.response.get(*name)?.to_str().ok());
        read.or(self.header("x-amz-decoded-content-length")).or(self.header("content-length"))?.rsplit('/').next()
    }

    fn signature(&self) -> Option<(&'static str, &'static str)> {
        let query = &self.target.query;
        let in_query =
            [("X-Amz-Signature", "SigV4"), ("Signature", "SigV2")].into_iter().find(|(name, _)| query.has(name));
        self.header("authorization")
            .map(|_| ("SigV4", "AuthHeader"))
            .or(in_query.map(|(_, version)| (version, "QueryString")))
    }
}

/// A request's target as it was sent, but for the values of its secret parameters.
pub fn without_secrets(target: &http::Uri) -> String {
    let Some(query) = target.query() else { return target.to_string() };
    let shown = |pair: &str| match pair.split_once('=') {
        Some((name, _)) if uri::decode_text_query(name).is_none_or(|name| is_secret(&name)) => format!("{name}=XXXX"),
        _ => pair.to_owned(),
    };
    format!("{}?{}", target.path(), Vec::from_iter(query.split('&').map(shown)).join("&"))
}

fn is_secret(parameter: &str) -> bool {
    SECRETS.iter().any(|secret| parameter.to_ascii_lowercase().ends_with(secret))
}

/// `31/Jan/2026:12:00:00 +0000`.
fn time(unix_ms: u64) -> String {
    let date = dates::http_date(unix_ms);
    format!("{}:{} +0000", date[5..16].replace(' ', "/"), &date[17..25])
}

fn word(text: Option<&str>) -> String {
    escaped(text, false)
}

fn quoted(text: Option<&str>) -> String {
    format!("\"{}\"", escaped(text, true))
}

/// Percent-encodes whatever could end the field or the line.
fn escaped(text: Option<&str>, keeps_spaces: bool) -> String {
    let mut out = String::new();
    for byte in text.filter(|text| !text.is_empty()).unwrap_or("-").bytes().take(FIELD_LEN_MAX) {
        if byte.is_ascii_graphic() && !b"\"\\".contains(&byte) || byte == b' ' && keeps_spaces {
            out.push(byte.into());
        } else {
            uri::push_encoded(&mut out, &[byte], false);
        }
    }
    out
}
