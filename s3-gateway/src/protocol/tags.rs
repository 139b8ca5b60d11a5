//! Tags as S3 spells them in documents, headers and forms, and the rules for their text. Pure.

use std::collections::BTreeMap;

use http::HeaderMap;
use s3_client::uri::{self, Query};
use s3_client::xml::read::{self, Element, Limits};
use s3_client::xml::write::Writer;

use crate::config::Dialect;
use crate::errors::{Code, S3Error, S3Result, invalid_argument};

/// Values by key.
pub type Tags = BTreeMap<String, String>;

pub const OBJECT_TAGS_MAX: usize = 10;
pub const DOCUMENT: Limits = Limits { bytes: 256 << 10, elements: 4096 };
/// In UTF-16 units, as S3 counts them.
const KEY_LEN_MAX: usize = 128;
const VALUE_LEN_MAX: usize = 256;
pub const HEADER: &str = "x-amz-tagging";

pub fn requested(headers: &HeaderMap) -> S3Result<Tags> {
    let Some(value) = headers.get(HEADER) else { return Ok(Tags::new()) };
    let text = String::from_utf8_lossy(value.as_bytes());
    let why = "The header 'x-amz-tagging' must hold URL-encoded UTF-8 query parameters without duplicate names.";
    let query = Query::parse(&text).ok_or_else(|| invalid_argument(HEADER, &text, why))?;
    if query.pairs().iter().take(OBJECT_TAGS_MAX).any(|(key, _)| query.count(key) > 1) {
        return Err(invalid_argument(HEADER, &text, why));
    }
    checked(query.pairs().to_vec(), OBJECT_TAGS_MAX)
}

/// Turns the document in a form's `tagging` field into the value of the header.
pub fn header_of_form(field: &str) -> S3Result<String> {
    if field.is_empty() {
        return Ok(String::new());
    }
    let root = read::parse(field.as_bytes(), &DOCUMENT).map_err(|_| Code::MalformedXML)?;
    let tags = of_set(root.required("TagSet")?, OBJECT_TAGS_MAX)?;
    Ok(header(&tags))
}

/// Tags as the value of `x-amz-tagging`.
pub fn header(tags: &Tags) -> String {
    tags.iter().map(|(key, value)| format!("{}={}", uri::encode(key), uri::encode(value))).collect::<Vec<_>>().join("&")
}

/// Refuses the keys that AWS keeps for itself. MinIO has none.
pub fn refuse_reserved(tags: &Tags, dialect: Dialect) -> S3Result<()> {
    match tags.keys().find(|key| dialect == Dialect::Aws && key.starts_with("aws:")) {
        Some(key) => {
            Err(S3Error::new(Code::InvalidTag, "Your TagKey cannot be prefixed with aws:").field("TagKey", key))
        }
        None => Ok(()),
    }
}

pub fn pair(tag: &Element) -> S3Result<(String, String)> {
    tag.allow(&["Key", "Value"], &[])?;
    Ok((tag.required("Key")?.text.clone(), tag.child_text("Value").unwrap_or("").to_owned()))
}

pub fn of_set(set: &Element, max: usize) -> S3Result<Tags> {
    checked(set.allow(&[], &["Tag"])?.children.iter().map(pair).collect::<S3Result<_>>()?, max)
}

pub fn document(tags: &Tags) -> String {
    let mut document = Writer::with_root("Tagging", 256);
    document.open("TagSet");
    for (key, value) in tags {
        document.open("Tag").text("Key", key).text("Value", value).close("Tag");
    }
    document.close("TagSet");
    document.finish("Tagging")
}

fn checked(pairs: Vec<(String, String)>, max: usize) -> S3Result<Tags> {
    if pairs.len() > max {
        return Err(S3Error::new(Code::InvalidTag, format!("There cannot be more than {max} tags.")));
    }
    let mut tags = Tags::new();
    for (key, value) in pairs {
        let invalid = |why| S3Error::new(Code::InvalidTag, why).field("TagKey", &key);
        if key.is_empty() || !is_valid(&key, KEY_LEN_MAX) {
            return Err(invalid("The TagKey you have provided is invalid"));
        } else if !is_valid(&value, VALUE_LEN_MAX) {
            return Err(invalid("The TagValue you have provided is invalid").field("TagValue", value));
        } else if tags.contains_key(&key) {
            return Err(invalid("Cannot provide multiple Tags with the same key"));
        }
        tags.insert(key, value);
    }
    Ok(tags)
}

/// Text of any script is allowed; of ASCII's punctuation only what S3 lists.
fn is_valid(text: &str, len_max: usize) -> bool {
    let is_allowed =
        |letter: char| !letter.is_control() && (!letter.is_ascii_punctuation() || "+-=._:/@".contains(letter));
    text.encode_utf16().count() <= len_max && text.chars().all(is_allowed)
}
