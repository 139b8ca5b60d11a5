//! Refuses the parameters and headers that an operation would ignore although they change what the client means. Pure.
//!
//! `DELETE /BUCKET?uploads` must not delete the bucket, and a PUT with `Content-Range` must not replace the whole
//! object. Headers that clients send with every request, such as an ACL with each part, pass.

use http::request::Parts;
use http::{HeaderMap, Method};

use crate::errors::{Code, S3Error, S3Result, header_not_implemented, invalid_argument};
use crate::operations::object::snowball;
use crate::protocol::headers::{RENAME_SOURCE, RENAME_SOURCE_CONDITIONS, WRITE_OFFSET, describes_new_object};
use crate::protocol::operation::Operation::{
    self, AbortMultipartUpload, CompleteMultipartUpload, CopyObject, CreateBucket, CreateMultipartUpload, DeleteBucket,
    DeleteObject, GetObject, ListObjects, ListObjectsV2, PutObject, RenameObject, UploadPart, UploadPartCopy,
};
use crate::protocol::subresources::chooses_operation;
use crate::protocol::target::RequestTarget;

/// The families of headers that ask for a protection, with all their members. A misspelt one would protect nothing.
const FAMILIES: [(&str, &str); 3] = [
    ("x-amz-grant-", "read write read-acp write-acp full-control"),
    (
        "x-amz-object-lock-",
        "mode retain-until-date legal-hold event-hold event-hold-duration-days event-hold-duration-years",
    ),
    (
        "x-amz-server-side-encryption-",
        "aws-kms-key-id context bucket-key-enabled customer-algorithm customer-key customer-key-md5",
    ),
];
/// Beginnings of the headers of which a write reads only one line.
const SINGLE: [&str; 11] = [
    RENAME_SOURCE,
    WRITE_OFFSET,
    "content-md5",
    "if-",
    "x-amz-acl",
    "x-amz-copy-source",
    "x-amz-metadata-directive",
    "x-amz-object-lock-",
    "x-amz-server-side-encryption",
    "x-amz-storage-class",
    "x-amz-tagging",
];

pub(super) fn refuse(operation: Operation, parts: &Parts, target: &RequestTarget) -> S3Result<()> {
    for (name, value) in target.query.pairs() {
        if is_misplaced_parameter(operation, &parts.method, target, name, value) {
            let why = format!("{} does not accept the parameter {name} here.", operation.api_name(target));
            return Err(invalid_argument(name, value, why));
        }
    }
    for (name, value) in &parts.headers {
        let name = name.as_str();
        let is_unhonoured = is_minio_extension(operation, name, value.as_bytes())
            || !parts.method.is_safe() && is_misplaced_in_write(operation, name, &parts.headers);
        if is_unhonoured {
            return Err(header_not_implemented(name));
        }
    }
    if matches!(operation, CopyObject | UploadPartCopy | RenameObject)
        && body_len(&parts.headers).is_some_and(|len| len > 0)
    {
        return Err(S3Error::new(Code::InvalidRequest, "A copy or a rename must not have a body."));
    }
    Ok(())
}

/// Refuses a write that gives a header two different values.
pub(super) fn refuse_contradictions(parts: &Parts) -> S3Result<()> {
    for (name, value) in parts.headers.iter().filter(|_| !parts.method.is_safe()) {
        if SINGLE.iter().any(|beginning| name.as_str().starts_with(beginning)) && parts.headers.get(name) != Some(value)
        {
            return Err(invalid_argument(name.as_str(), "", "This header must not be repeated"));
        }
    }
    Ok(())
}

fn is_misplaced_parameter(
    operation: Operation,
    method: &Method,
    target: &RequestTarget,
    name: &str,
    value: &str,
) -> bool {
    let query = &target.query;
    if method.is_safe() {
        return match operation {
            GetObject => name == "uploads",
            ListObjects | ListObjectsV2 => name == "uploadId",
            _ => false,
        };
    }
    let is_plain = matches!(operation, CreateBucket | DeleteBucket | PutObject | CopyObject | DeleteObject);
    match name {
        "versionId" | "partNumber" | "uploadId" if query.get(name) != Some(value) => true,
        "versionId" if makes_object(operation) => !matches!(value, "" | "null"),
        "versionId" => target.key.is_none(),
        "partNumber" => !matches!(operation, UploadPart | UploadPartCopy),
        "prefix" => matches!(operation, DeleteBucket | DeleteObject),
        _ if chooses_operation(name) => {
            is_plain
                || query
                    .pairs()
                    .iter()
                    .find(|(first, _)| chooses_operation(first))
                    .is_some_and(|(first, _)| first != name)
        }
        // In another case these would be ignored, and the whole current object would be replaced or deleted.
        _ => ["versionId", "uploadId", "partNumber"].iter().any(|known| known.eq_ignore_ascii_case(name)),
    }
}

fn is_misplaced_in_write(operation: Operation, name: &str, headers: &HeaderMap) -> bool {
    match name {
        WRITE_OFFSET => operation != PutObject || snowball::is_asked(headers),
        _ if name.starts_with(RENAME_SOURCE) => {
            operation != RenameObject || name != RENAME_SOURCE && !RENAME_SOURCE_CONDITIONS.contains(&name)
        }
        _ if operation == RenameObject && is_misplaced_in_rename(name) => true,
        "content-range" => operation == PutObject && !is_whole_range(headers),
        "range" => matches!(operation, PutObject | DeleteObject),
        "x-amz-copy-source-range" => matches!(operation, PutObject | CopyObject | UploadPart),
        "if-match" | "if-none-match" | "if-unmodified-since" => {
            !makes_object(operation) && !matches!(operation, DeleteObject | AbortMultipartUpload)
        }
        _ if name.starts_with("x-amz-object-lock-") && operation == CompleteMultipartUpload => true,
        _ => FAMILIES.iter().any(|(beginning, members)| {
            name.strip_prefix(beginning).is_some_and(|rest| members.split(' ').all(|member| member != rest))
        }),
    }
}

fn is_misplaced_in_rename(name: &str) -> bool {
    let beginnings = ["x-amz-copy-source", "x-amz-if-", "x-amz-metadata-directive", "x-amz-storage-class"];
    describes_new_object(name) || beginnings.iter().any(|beginning| name.starts_with(beginning))
}

fn is_minio_extension(operation: Operation, name: &str, value: &[u8]) -> bool {
    match name.strip_prefix("x-minio-") {
        None => false,
        Some("extract") => value != b"false",
        // DeleteBucket honours it for an empty bucket, and refuses any other.
        Some("force-delete") => value != b"false" && operation != DeleteBucket,
        Some("source-mtime" | "source-etag") => true,
        Some(other) => other.starts_with("meta-") || other.starts_with("internal-"),
    }
}

fn makes_object(operation: Operation) -> bool {
    matches!(
        operation,
        RenameObject
            | PutObject
            | CopyObject
            | CreateMultipartUpload
            | UploadPart
            | UploadPartCopy
            | CompleteMultipartUpload
    )
}

/// Whether `Content-Range` says that the body is the whole object, as the upload widgets of web pages do.
fn is_whole_range(headers: &HeaderMap) -> bool {
    let whole = body_len(headers).map(|len| format!("bytes 0-{}/{len}", len.saturating_sub(1)));
    whole.zip(headers.get("content-range")).is_some_and(|(whole, given)| *given == whole)
}

fn body_len(headers: &HeaderMap) -> Option<u64> {
    headers.get("x-amz-decoded-content-length").or(headers.get("content-length"))?.to_str().ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use crate::operations::settings::SETTINGS;
    use crate::protocol::subresources::chooses_operation;

    #[test]
    fn every_bucket_setting_is_known_to_choose_an_operation() {
        for setting in SETTINGS {
            assert!(chooses_operation(setting.query), "{}", setting.query);
        }
    }
}
