//! One request as a line in S3's access log format.

use std::time::Duration;

use http::HeaderMap;
use http::request::Parts;
use proto::bucket::SettingKind;
use proto::lock::DAY_MS;
use types::ids::RequestId;

use super::buffer::LogStream;
use super::destination::LogDestination;
use crate::gateway::Gateway;
use crate::identity::peer::Peer;
use crate::target::RequestTarget;
use crate::{dates, uri};

/// Query parameters with which a reader of the log could repeat the request or decrypt its object.
const SECRETS: [&str; 3] = ["signature", "security-token", "customer-key"];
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
    /// The headers of its response.
    pub response: HeaderMap,
}

impl AccessRecord {
    /// `None` if the bucket is known to have no logging, so that such requests copy nothing.
    pub fn begin(gateway: &Gateway, parts: &Parts, target: &RequestTarget) -> Option<Box<AccessRecord>> {
        let has_no_logging = gateway.objects.is_cached_without(target.bucket.as_deref()?, SettingKind::Logging);
        (!has_no_logging).then(|| {
            let (parts, target, received_ms) = (parts.clone(), target.clone(), gateway.platform.clock().unix_ms());
            Box::new(AccessRecord {
                parts,
                target,
                received_ms,
                requester: None,
                error: None,
                response: HeaderMap::new(),
            })
        })
    }

    /// Adds the line to the gateway's buffer, if the bucket has logging.
    pub fn finish(&self, gateway: &Gateway, request: RequestId, status: u16, sent_bytes: u64, took: Duration) {
        let stream = gateway.objects.peek_bucket(self.target.bucket.as_deref().unwrap_or(""), |bucket| {
            let destination = LogDestination::of(bucket)?.clone();
            Some(LogStream {
                source: bucket.name.clone(),
                owner: bucket.owner.clone(),
                destination,
                day: self.received_ms / DAY_MS,
            })
        });
        let Some(stream) = stream.flatten() else { return };
        let peer = Peer::of(&self.parts);
        let (signature, authentication) = self.signature().unzip();
        let fields = [
            format!("{} {} [{}]", stream.owner, stream.source, time(self.received_ms)),
            word(peer.address.map(|address| address.to_string()).as_deref()),
            word(self.requester.as_deref()),
            format!("{request} REST.{}", word(Some(&self.operation()))),
            word(self.target.key.as_deref().map(uri::encode_path).as_deref()),
            quoted(Some(&self.request_line())),
            format!("{status} {}", word(self.error)),
            word((sent_bytes > 0).then(|| sent_bytes.to_string()).as_deref()),
            word(self.object_size()),
            format!("{} -", took.as_millis()),
            quoted(self.header("referer")),
            quoted(self.header("user-agent")),
            word(self.target.query.get("versionId")),
            format!("{} {} - {}", gateway.host_id, word(signature), word(authentication)),
            word(self.header("host")),
            word(peer.tls_version.map(|version| format!("TLSv{version}")).as_deref()),
        ];
        gateway.access_log.borrow_mut().push(stream, &(fields.join(" ") + " - -\n"));
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.parts.headers.get(name)?.to_str().ok()
    }

    /// Method and kind of resource: `PUT.OBJECT`.
    fn operation(&self) -> String {
        let (query, has_key) = (&self.target.query, self.target.key.is_some());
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
            let is_secret = SECRETS.iter().any(|secret| name.to_ascii_lowercase().ends_with(secret));
            let value = if is_secret { "XXXX".into() } else { uri::encode(value) };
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
