//! Cross-origin requests: a bucket's rules, preflights, and the headers that every response to a browser gets.
//!
//! CORS tells a browser what a page may see. It grants no access, so it needs no signature.

use std::borrow::Cow;

use client::object::api::BucketInfo;
use http::HeaderMap;
use http::request::Parts;
use proto::bucket::{SettingEntry, SettingKind};
use s3_client::xml::read::{self, Element, Limits};
use s3_client::xml::schema::require;
use types::names::BucketName;

use crate::errors::{Code, S3Error, S3Result};
use crate::gateway::Gateway;
use crate::operations::call::Call;
use crate::protocol::headers;
use crate::protocol::reply::Reply;
use crate::protocol::target::RequestTarget;

pub const ELEMENTS: &[(&str, &str)] = &[
    ("CORSConfiguration", "CORSRule"),
    ("CORSRule", "ID AllowedOrigin AllowedMethod AllowedHeader ExposeHeader MaxAgeSeconds"),
];
const DOCUMENT: Limits = Limits { bytes: 64 << 10, elements: 4096 };
/// Escaping can make the stored document longer than the one that was sent.
const STORED: Limits = Limits { bytes: 8 * DOCUMENT.bytes, ..DOCUMENT };
const RULES_MAX: usize = 100;
/// Bounds the work of matching; no request can carry more headers.
const REQUEST_HEADERS_MAX: usize = 200;
const METHODS: [&str; 5] = ["GET", "PUT", "POST", "DELETE", "HEAD"];
const REQUEST_METHOD: &str = "access-control-request-method";
/// What pages may read under the operator's default rule. Browsers ignore the `*` in a request with credentials.
const EXPOSED_BY_DEFAULT: &str = "Accept-Ranges Content-Disposition Content-Encoding Content-Range Date ETag Location \
    x-amz-delete-marker x-amz-request-id x-amz-version-id *";
const VARY: &str = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method";

#[derive(Clone)]
struct CorsRule {
    origins: Vec<String>,
    methods: Vec<String>,
    /// The request headers that the rule allows, in lower case.
    headers: Vec<String>,
    exposed: Vec<String>,
    max_age_s: Option<i32>,
    /// Whether pages may send cookies and HTTP credentials along.
    allows_credentials: bool,
}

pub async fn put(call: &mut Call, bucket: &BucketInfo) -> S3Result<Reply> {
    let root = call.document("CORSConfiguration", &DOCUMENT).await?;
    read_rules(&root)?;
    call.gateway.objects.configure(bucket, vec![SettingEntry::new(SettingKind::Cors, root.to_document())]).await?;
    Ok(Reply::ok())
}

/// `OPTIONS`.
pub async fn preflight(gateway: &Gateway, parts: &Parts, target: &RequestTarget) -> S3Result<Reply> {
    if !parts.headers.contains_key("origin") {
        return Err(S3Error::new(Code::BadRequest, "Insufficient information. Origin request header needed."));
    }
    let method = headers::text(&parts.headers, REQUEST_METHOD)?.unwrap_or("null");
    let forbidden = |error: S3Error| {
        error.field("Method", method).field("ResourceType", if target.key.is_some() { "OBJECT" } else { "BUCKET" })
    };
    let bucket = bucket_of(gateway, target).await;
    let rules = rules_of(gateway, bucket.as_ref()).ok_or_else(|| forbidden(Code::AccessForbidden.into()))?;
    if !METHODS.contains(&method) {
        return Err(S3Error::new(Code::BadRequest, format!("Invalid Access-Control-Request-Method: {method}")));
    }
    let why = "CORSResponse: no rule of this bucket allows this origin with this method and these headers.";
    let headers = allowed(&rules, parts).ok_or_else(|| forbidden(S3Error::new(Code::AccessForbidden, why)))?;
    Ok(Reply { headers, ..Reply::ok() })
}

/// The headers for the response to a request with an `Origin`, whether it succeeds or not.
pub async fn response_headers(gateway: &Gateway, parts: &Parts, target: &RequestTarget) -> Option<HeaderMap> {
    allowed(&rules_of(gateway, bucket_of(gateway, target).await.as_ref())?, parts)
}

async fn bucket_of(gateway: &Gateway, target: &RequestTarget) -> Option<BucketInfo> {
    gateway.objects.bucket(&BucketName::new(target.bucket.as_deref()?).ok()?).await.ok()
}

/// The bucket's own rules, or else the operator's default.
fn rules_of<'a>(gateway: &Gateway, bucket: Option<&'a BucketInfo>) -> Option<Cow<'a, [CorsRule]>> {
    if let Some(bucket) = bucket.filter(|bucket| bucket.settings.get(SettingKind::Cors).is_some()) {
        return stored(bucket).map(Cow::Borrowed);
    }
    let origins = Some(gateway.config.cors_allow_origins.clone()).filter(|origins| !origins.is_empty())?;
    Some(Cow::Owned(vec![CorsRule {
        origins,
        methods: METHODS.map(str::to_owned).to_vec(),
        headers: vec!["*".to_owned()],
        exposed: EXPOSED_BY_DEFAULT.split(' ').map(str::to_owned).collect(),
        max_age_s: None,
        allows_credentials: true,
    }]))
}

fn stored(bucket: &BucketInfo) -> Option<&[CorsRule]> {
    bucket.settings.parsed(SettingKind::Cors, |bytes| read_rules(&read::parse(bytes, &STORED).ok()?).ok())?.as_deref()
}

/// The answer of the first rule that allows the request.
fn allowed(rules: &[CorsRule], parts: &Parts) -> Option<HeaderMap> {
    let text = |name| parts.headers.get(name)?.to_str().ok();
    let origin = text("origin")?;
    let method = text(REQUEST_METHOD).unwrap_or(parts.method.as_str());
    let names = text("access-control-request-headers").unwrap_or("").to_ascii_lowercase();
    let names: Vec<&str> = names.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
    let rule = rules.iter().find(|rule| {
        names.len() <= REQUEST_HEADERS_MAX
            && matches(&rule.origins, origin)
            && matches(&rule.methods, method)
            && names.iter().all(|name| matches(&rule.headers, name))
    })?;
    let mut out = HeaderMap::new();
    for (name, value) in [
        ("access-control-allow-origin", if rule.allows_credentials { origin } else { "*" }),
        ("access-control-allow-credentials", if rule.allows_credentials { "true" } else { "" }),
        ("access-control-allow-methods", &rule.methods.join(", ")),
        ("access-control-allow-headers", &names.join(", ")),
        ("access-control-expose-headers", &rule.exposed.join(", ")),
        ("access-control-max-age", &rule.max_age_s.map(|age| age.to_string()).unwrap_or_default()),
        ("vary", VARY),
    ] {
        if !value.is_empty() {
            headers::set(&mut out, name, value);
        }
    }
    Some(out)
}

/// A pattern has at most one `*`.
fn matches(patterns: &[String], text: &str) -> bool {
    patterns.iter().any(|pattern| match pattern.split_once('*') {
        Some((head, tail)) => text.strip_prefix(head).is_some_and(|rest| rest.ends_with(tail)),
        None => pattern == text,
    })
}

fn read_rules(root: &Element) -> S3Result<Vec<CorsRule>> {
    require((1..=RULES_MAX).contains(&root.allow(&[], &["CORSRule"])?.children.len()))?;
    root.children.iter().map(read_rule).collect()
}

fn read_rule(element: &Element) -> S3Result<CorsRule> {
    element.allow(&["ID", "MaxAgeSeconds"], &["AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader"])?;
    let list = |name| element.all(name).map(|child| child.text.trim().to_owned());
    let rule = CorsRule {
        origins: list("AllowedOrigin").collect(),
        methods: list("AllowedMethod").collect(),
        headers: list("AllowedHeader").map(|name| name.to_ascii_lowercase()).collect(),
        exposed: list("ExposeHeader").collect(),
        max_age_s: element.value("MaxAgeSeconds")?,
        allows_credentials: list("AllowedOrigin").all(|pattern| pattern != "*"),
    };
    require(!rule.origins.is_empty() && !rule.methods.is_empty())?;
    let invalid = |why: String| Err(S3Error::new(Code::InvalidRequest, why));
    if let Some(method) = rule.methods.iter().find(|method| !METHODS.contains(&method.as_str())) {
        return invalid(format!("Found unsupported HTTP method in CORS config. Unsupported method is {method}"));
    }
    if let Some(pattern) = rule.origins.iter().chain(&rule.headers).find(|pattern| pattern.matches('*').count() > 1) {
        return invalid(format!("{pattern:?} can not have more than one wildcard."));
    }
    if let Some(name) = rule.exposed.iter().find(|name| name.contains('*')) {
        return invalid(format!("ExposeHeader {name:?} contains a wildcard."));
    }
    Ok(rule)
}
