//! Headers of objects: what is stored and returned, and what is refused as unimplemented.
//!
//! Invariant: a header that asks for a guarantee (encryption, lock, access list, tags, storage class) is never ignored.

use std::collections::BTreeMap;

use client::object::api::{ObjectInfo, WriteConditions};
use client::object::metadata::ObjectMeta;
use http::{HeaderMap, HeaderName, HeaderValue};
use proto::remote::replication::{REPLICA_FIELD, REPLICA_MARK_LEN_MAX};
use s3_client::dates;
use s3_client::metadata::{decoded_word, encoded_word};
use s3_client::uri::Query;

use super::checksum::{self, ChecksumKind};
use super::conditions::{ReadConditions, bare_tag};
use crate::config::Dialect;
use crate::errors::{Code, S3Error, S3Result, header_not_implemented, invalid_argument};

/// Bytes of user metadata an object may carry, names and values.
pub const USER_METADATA_MAX: usize = 2_048;
/// The same for an object that a migration brings from a store with a higher limit.
pub const IMPORTED_METADATA_MAX: usize = 32 << 10;
/// Bytes of the standard headers that are stored with it, names and values: what S3 takes as a whole head.
const CONTENT_HEADERS_MAX: usize = 8_192;

/// Standard headers that are stored with an object.
pub const STORED: [&str; 7] = [
    "content-type",
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "expires",
    WEBSITE_REDIRECT,
];
pub const WEBSITE_REDIRECT: &str = "x-amz-website-redirect-location";
pub const WRITE_OFFSET: &str = "x-amz-write-offset-bytes";
pub const RENAME_SOURCE: &str = "x-amz-rename-source";
pub const CONDITIONS: [&str; 4] = ["if-match", "if-none-match", "if-modified-since", "if-unmodified-since"];
pub const RENAME_SOURCE_CONDITIONS: [&str; 4] = [
    "x-amz-rename-source-if-match",
    "x-amz-rename-source-if-none-match",
    "x-amz-rename-source-if-modified-since",
    "x-amz-rename-source-if-unmodified-since",
];

/// Prefixes of headers that request unimplemented features.
const UNIMPLEMENTED: &[&str] = &[
    "x-amz-if-match-initiated-time",
    "x-amz-source-if-",
    "x-amz-mfa",
    "x-amz-fwd-",
    "x-amz-restore",
    "x-amz-snowball",
];

/// How the user metadata of a write is read.
#[derive(Clone, Copy)]
pub struct MetadataRules {
    /// AWS decodes a value that is an encoded word of RFC 2047. MinIO keeps every value as it came.
    pub dialect: Dialect,
    pub size_max: usize,
}

pub fn text<'a>(headers: &'a HeaderMap, name: &'static str) -> S3Result<Option<&'a str>> {
    match headers.get(name).map(HeaderValue::to_str) {
        None => Ok(None),
        Some(Ok(text)) => Ok(Some(text)),
        Some(Err(_)) => Err(invalid_argument(name, "", "This header must be ASCII text")),
    }
}

/// Refuses what would otherwise be silently ignored. Runs before every operation.
pub fn refuse_unimplemented(headers: &HeaderMap) -> S3Result<()> {
    for name in headers.keys().map(HeaderName::as_str).filter(|name| name.starts_with("x-amz-")) {
        if UNIMPLEMENTED.iter().any(|beginning| name.starts_with(beginning)) {
            return Err(header_not_implemented(name));
        }
        let Some(value) = headers.get(name).and_then(|value| value.to_str().ok()) else { continue };
        match name {
            "x-amz-checksum-algorithm" if !value.is_empty() => checksum::named(value).map(drop)?,
            "x-amz-acl" if !value.is_empty() && policy::acl::Acl::canned(value, "", "").is_none() => {
                return Err(invalid_argument(name, value, "The canned ACL you provided is not valid"));
            }
            "x-amz-storage-class" => match value {
                known if proto::class::NAMES.contains(&known) => {}
                _ => return Err(S3Error::from(Code::InvalidStorageClass).field("StorageClassRequested", value)),
            },

            "x-amz-bucket-namespace" if value != "global" => return Err(header_not_implemented(name)),
            "x-amz-object-annotation-directive" if !matches!(value, "COPY" | "EXCLUDE") => {
                return Err(invalid_argument(name, value, "Unknown annotation directive."));
            }
            "x-amz-optional-object-attributes" if !matches!(value, "" | "RestoreStatus") => {
                return Err(invalid_argument(name, value, "Invalid attribute name specified."));
            }
            "x-amz-tagging-directive" => match value {
                "COPY" | "REPLACE" => {}
                _ => return Err(invalid_argument(name, value, "Unknown tagging directive.")),
            },
            _ => {}
        }
    }
    Ok(())
}

/// What a PUT stores besides the bytes.
pub fn object_meta(headers: &HeaderMap, owner: &str, rules: MetadataRules) -> S3Result<ObjectMeta> {
    let mut meta = ObjectMeta { owner: owner.to_owned(), ..ObjectMeta::default() };
    for name in STORED {
        let Some(value) = headers.get(name) else { continue };
        let mut value = lossless(value.as_bytes());
        if name == "content-encoding" {
            // aws-chunked is a transport encoding and is not stored; other encodings are kept as sent.
            let kept: Vec<&str> = headers
                .get_all(name)
                .iter()
                .flat_map(|value| value.to_str().unwrap_or("").split(','))
                .filter(|coding| !coding.trim().is_empty() && !coding.trim().eq_ignore_ascii_case("aws-chunked"))
                .collect();
            value = kept.join(",").trim().to_owned();
        }
        if name == WEBSITE_REDIRECT && !super::website::is_redirect_location(&value) {
            return Err(Code::InvalidRedirectLocation.into());
        }
        if !value.is_empty() {
            meta.content.insert(name.to_owned(), value);
        }
    }
    let size: usize = meta.content.iter().map(|(name, value)| name.len() + value.len()).sum();
    if size > CONTENT_HEADERS_MAX {
        return Err(metadata_too_large(size, CONTENT_HEADERS_MAX));
    }
    meta.user = user_metadata(headers, rules)?;
    meta.storage_class = storage_class(headers)?;
    Ok(meta)
}

/// Whether a header asks for something that only a new object can be given.
pub fn describes_new_object(name: &str) -> bool {
    let beginnings =
        ["x-amz-meta-", "x-amz-tagging", "x-amz-acl", "x-amz-grant-", "x-amz-object-lock-", WEBSITE_REDIRECT];
    beginnings.iter().any(|beginning| name.starts_with(beginning))
}

/// The storage class a write asks for, as it is stored: empty for `STANDARD`.
pub fn storage_class(headers: &HeaderMap) -> S3Result<String> {
    Ok(text(headers, "x-amz-storage-class")?.filter(|class| *class != "STANDARD").unwrap_or("").to_owned())
}

/// Parameters of the signature itself, without their `x-amz-`.
const OF_SIGNATURE: [&str; 8] =
    ["algorithm", "credential", "date", "signedheaders", "expires", "signature", "security-token", "content-sha256"];

/// Turns the query parameters of a signed request into the headers they stand for; some clients send all headers
/// that way. The checksum of an empty body is skipped, because SDKs put it into every link. Fails if a parameter is not
/// a valid header.
pub fn take_from_query(headers: &mut HeaderMap, query: &Query) -> S3Result<()> {
    if !query.has("X-Amz-Signature") && !query.has("Signature") && !headers.contains_key(http::header::AUTHORIZATION) {
        return Ok(());
    }
    for (name, value) in query.pairs() {
        let lower = name.to_ascii_lowercase();
        let Some(short) = lower.strip_prefix("x-amz-") else { continue };
        let is_placeholder = short.starts_with("checksum-") && !checksum::is_of_some_bytes(&lower, value);
        if OF_SIGNATURE.contains(&short) || is_placeholder || short.starts_with("sdk-") {
            continue;
        }
        let bad = || invalid_argument(name, value, "This parameter cannot stand for a header.");
        let name = HeaderName::from_bytes(lower.as_bytes()).map_err(|_| bad())?;
        if !headers.contains_key(&name) {
            headers.insert(name, HeaderValue::from_bytes(value.as_bytes()).map_err(|_| bad())?);
        }
    }
    Ok(())
}

fn metadata_too_large(size: usize, most: usize) -> S3Error {
    S3Error::from(Code::MetadataTooLarge).field("Size", size.to_string()).field("MaxSizeAllowed", most.to_string())
}

fn user_metadata(headers: &HeaderMap, rules: MetadataRules) -> S3Result<BTreeMap<String, String>> {
    let mut user: BTreeMap<String, String> = BTreeMap::new();
    for (name, value) in headers {
        let Some(short) = name.as_str().strip_prefix("x-amz-meta-") else { continue };
        let sent = lossless(value.as_bytes());
        let value = if rules.dialect == Dialect::Aws { decoded_word(sent) } else { sent };
        user.entry(short.to_owned())
            .and_modify(|known| {
                known.push(',');
                known.push_str(&value);
            })
            .or_insert(value);
    }
    // The replica mark does not count toward the limit, because the source object may have used all the space for user
    // metadata.
    let counted = user.iter().filter(|(name, value)| *name != REPLICA_FIELD || value.len() > REPLICA_MARK_LEN_MAX);
    let size: usize = counted.map(|(name, value)| name.len() + value.len()).sum();
    if size > rules.size_max {
        return Err(metadata_too_large(size, rules.size_max));
    }
    Ok(user)
}

/// Header bytes as text: UTF-8 if they are, otherwise Latin-1, which every byte string is.
fn lossless(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => bytes.iter().map(|byte| char::from(*byte)).collect(),
    }
}

/// The response headers of a GET or HEAD, except length and range.
pub fn object_headers(out: &mut HeaderMap, info: &ObjectInfo, dialect: Dialect) {
    set(out, "etag", &format!("\"{}\"", info.meta.etag));
    set(out, "last-modified", &dates::http_date(info.modified_ms));
    out.insert("accept-ranges", HeaderValue::from_static("bytes"));
    out.insert("content-type", HeaderValue::from_static("binary/octet-stream"));
    for (name, value) in &info.meta.content {
        set(out, name, value);
    }
    for (name, value) in &info.meta.user {
        let value = if dialect == Dialect::Aws { encoded_word(value) } else { value.into() };
        set(out, &format!("x-amz-meta-{name}"), &value);
    }
    if !info.meta.storage_class.is_empty() && info.meta.storage_class != "STANDARD" {
        set(out, "x-amz-storage-class", &info.meta.storage_class);
    }
    // An object of a local archive class can be read at once, so it is reported as restored. Without this header
    // clients would refuse to try.
    if proto::class::number(&info.meta.storage_class).is_some_and(proto::class::is_archive) {
        set(out, "x-amz-restore", "ongoing-request=\"false\"");
    }
    if !info.meta.tags.is_empty() {
        out.insert("x-amz-tagging-count", HeaderValue::from(info.meta.tags.len()));
    }
}

/// The name of a storage class as it is stored.
pub fn class_name(stored: &str) -> &str {
    if stored.is_empty() { "STANDARD" } else { stored }
}

pub fn checksum_headers(out: &mut HeaderMap, checksums: &BTreeMap<String, String>, checksum_type: &str) {
    for (kind, value) in checksums {
        if let Some(kind) = ChecksumKind::by_name(kind) {
            set(out, kind.header(), value);
        }
    }
    if !checksums.is_empty() && !checksum_type.is_empty() {
        set(out, "x-amz-checksum-type", checksum_type);
    }
}

/// Sets a header from stored text; one that cannot be a header is left out.
pub fn set(out: &mut HeaderMap, name: &str, value: &str) {
    if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(name.as_bytes()), HeaderValue::from_bytes(value.as_bytes()))
    {
        out.insert(name, value);
    }
}

pub fn read_conditions(headers: &HeaderMap) -> S3Result<ReadConditions> {
    conditions_named(headers, CONDITIONS)
}

pub fn source_conditions(headers: &HeaderMap) -> S3Result<ReadConditions> {
    let names = [
        "x-amz-copy-source-if-match",
        "x-amz-copy-source-if-none-match",
        "x-amz-copy-source-if-modified-since",
        "x-amz-copy-source-if-unmodified-since",
    ];
    conditions_named(headers, names)
}

pub fn conditions_named(headers: &HeaderMap, names: [&'static str; 4]) -> S3Result<ReadConditions> {
    let [matches, none_match, modified_since, unmodified_since] = names;
    // A date that cannot be read is no condition (RFC 9110 section 13.1.3).
    let time = |name| Ok::<_, S3Error>(text(headers, name)?.and_then(dates::parse_http_date));
    Ok(ReadConditions {
        matches: text(headers, matches)?.map(str::to_owned),
        none_match: text(headers, none_match)?.map(str::to_owned),
        modified_since: time(modified_since)?,
        unmodified_since: time(unmodified_since)?,
    })
}

/// The conditions of a write or delete, decided later where the command is applied.
pub fn write_conditions(headers: &HeaderMap) -> S3Result<WriteConditions> {
    for name in ["if-modified-since", "if-unmodified-since"] {
        if headers.contains_key(name) {
            return Err(header_not_implemented(name));
        }
    }
    let (absent, other_etag) = match text(headers, "if-none-match")?.map(str::trim) {
        None => (false, None),
        Some("*") => (true, None),
        Some(tags) if tags.contains(',') => return Err(header_not_implemented("If-None-Match")),
        Some(tag) => (false, Some(bare_tag(tag).to_owned())),
    };
    let etag = match text(headers, "if-match")? {
        Some(tag) if tag.contains(',') => return Err(header_not_implemented("If-Match")),
        tag => tag.map(|tag| bare_tag(tag).to_owned()),
    };
    let size = parsed(headers, "x-amz-if-match-size", |text| text.parse().ok())?;
    let modified_ms = parsed(headers, "x-amz-if-match-last-modified-time", dates::parse_http_date)?;
    Ok(WriteConditions { absent, etag, other_etag, size, modified_s: modified_ms.map(|ms| ms / 1000), imported: None })
}

pub fn parsed<T>(headers: &HeaderMap, name: &'static str, read: impl FnOnce(&str) -> Option<T>) -> S3Result<Option<T>> {
    let invalid = |value| invalid_argument(name, value, format!("The value of {name} is not valid."));
    text(headers, name)?.map(|value| read(value.trim()).ok_or_else(|| invalid(value))).transpose()
}

/// A header that is `true` or `false` in any case; false if it is absent.
pub fn flag(headers: &HeaderMap, name: &'static str) -> S3Result<bool> {
    Ok(parsed(headers, name, |text| text.to_ascii_lowercase().parse().ok())?.unwrap_or(false))
}

#[cfg(test)]
mod tests {
    use super::{
        Dialect, MetadataRules, USER_METADATA_MAX, object_meta, refuse_unimplemented, take_from_query, user_metadata,
        write_conditions,
    };
    use crate::errors::Code;
    use http::HeaderMap;
    use s3_client::metadata::{decoded_word, encoded_word};
    use s3_client::uri::Query;

    const AWS: MetadataRules = MetadataRules { dialect: Dialect::Aws, size_max: USER_METADATA_MAX };

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let mut map = HeaderMap::new();
        for (name, value) in pairs {
            map.append(*name, http::HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        map
    }

    #[test]
    fn unimplemented_guarantees_are_refused() {
        for (name, value) in [("x-amz-mfa", "1"), ("x-amz-if-match-initiated-time", "x")] {
            let refused = refuse_unimplemented(&headers(&[(name, value)])).map_err(|error| error.code);
            assert_eq!(refused, Err(Code::NotImplemented), "{name}");
        }
        // With error codes that clients do not retry.
        for (name, value, code) in
            [("x-amz-acl", "mine", Code::InvalidArgument), ("x-amz-storage-class", "TAPE", Code::InvalidStorageClass)]
        {
            assert_eq!(
                refuse_unimplemented(&headers(&[(name, value)])).map_err(|error| error.code),
                Err(code),
                "{value}"
            );
        }
        let fine = [("x-amz-acl", "private"), ("x-amz-storage-class", "STANDARD_IA"), ("x-amz-meta-a", "b")];
        assert!(refuse_unimplemented(&headers(&fine)).is_ok());
    }

    #[test]
    fn metadata_that_is_not_ascii_comes_back_as_a_word() {
        let kept =
            user_metadata(&headers(&[("x-amz-meta-a", "Zo\u{eb}"), ("x-amz-meta-b", "=?UTF-8?B?Wm/Dqw==?=")]), AWS)
                .unwrap();
        assert_eq!(kept.values().collect::<Vec<_>>(), ["Zo\u{eb}", "Zo\u{eb}"]);
        assert_eq!(encoded_word(&kept["a"]), "=?UTF-8?B?Wm/Dqw==?=");
        assert_eq!(encoded_word("plain"), "plain");
        for other in ["=?UTF-8?B?!?=", "=?UTF-8?Q?a?=", "=?UTF-8?B?Cg==?="] {
            assert_eq!(decoded_word(other.to_owned()), other);
        }
    }

    #[test]
    fn what_was_signed_into_the_query_counts_as_headers() {
        let signed =
            "X-Amz-Signature=s&X-Amz-Date=d&x-amz-meta-a=1&X-Amz-Acl=private&x-amz-checksum-crc32=AAAAAA%3D%3D";
        let taken = |query: &str| {
            let mut map = headers(&[("x-amz-acl", "public-read")]);
            take_from_query(&mut map, &Query::parse(query).unwrap()).map_err(|error| error.code)?;
            Ok(map.iter().map(|(name, value)| format!("{name}={}", value.to_str().unwrap())).collect::<Vec<_>>())
        };
        assert_eq!(taken(signed), Ok(vec!["x-amz-acl=public-read".to_owned(), "x-amz-meta-a=1".to_owned()]));
        assert_eq!(taken("x-amz-meta-a=1").map(|all| all.len()), Ok(1));
        assert_eq!(taken("X-Amz-Signature=s&x-amz-meta-a=%0a"), Err(Code::InvalidArgument));
    }

    #[test]
    fn transport_coding_is_not_stored() {
        let meta = object_meta(&headers(&[("content-encoding", "gzip, aws-chunked")]), "u", AWS).unwrap();
        assert_eq!(meta.content.get("content-encoding").map(String::as_str), Some("gzip"));
        let meta = object_meta(&headers(&[("content-encoding", "aws-chunked, deflate, gzip")]), "u", AWS).unwrap();
        assert_eq!(meta.content.get("content-encoding").map(String::as_str), Some("deflate, gzip"));
        let meta = object_meta(&headers(&[("content-encoding", "aws-chunked")]), "u", AWS).unwrap();
        assert!(meta.content.is_empty());
    }

    #[test]
    fn user_metadata_is_bounded_and_joined() {
        let meta = object_meta(&headers(&[("x-amz-meta-a", "1"), ("x-amz-meta-a", "2")]), "u", AWS).unwrap();
        assert_eq!(meta.user.get("a").map(String::as_str), Some("1,2"));
        let long = "x".repeat(2_047);
        assert!(object_meta(&headers(&[("x-amz-meta-a", &long)]), "u", AWS).is_ok());
        let error = object_meta(&headers(&[("x-amz-meta-ab", &long)]), "u", AWS).map_err(|error| error.code);
        assert_eq!(error.err(), Some(Code::MetadataTooLarge));
        let error =
            object_meta(&headers(&[("cache-control", &"x".repeat(8_192))]), "u", AWS).map_err(|error| error.code);
        assert_eq!(error.err(), Some(Code::MetadataTooLarge));
    }

    #[test]
    fn write_conditions_take_what_apply_can_decide() {
        let of = |pairs: &[(&'static str, &str)]| write_conditions(&headers(pairs)).map_err(|error| error.code);
        assert!(of(&[("if-none-match", "*")]).is_ok_and(|c| c.absent));
        assert!(of(&[("if-match", "\"abc\"")]).is_ok_and(|c| c.etag.as_deref() == Some("abc")));
        assert!(of(&[("if-none-match", "\"abc\"")]).is_ok_and(|c| c.other_etag.as_deref() == Some("abc") && !c.absent));
        assert_eq!(of(&[("if-none-match", "\"abc\", \"d\"")]), Err(Code::NotImplemented));
        assert_eq!(of(&[("if-unmodified-since", "x")]), Err(Code::NotImplemented));
    }
}
