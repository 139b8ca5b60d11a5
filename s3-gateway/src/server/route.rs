//! Which operation a request asks for: the one table of method, level and subresource. Pure.
//!
//! Invariant: an unimplemented subresource returns NotImplemented; it is never taken for the plain operation (a `PUT
//! ?tagging` must not become a PutObject), not even one that S3 adds later.

use http::{HeaderMap, Method};

use crate::errors::{Code, S3Error, S3Result};
use crate::operations::settings::Setting;
use crate::protocol::operation::Operation;
use crate::protocol::target::RequestTarget;

/// Subresources of buckets and objects that S3 has and this gateway does not serve in any way.
const UNIMPLEMENTED: [&str; 22] = [
    "analytics",
    "annotation",
    "append",
    "attributes",
    "intelligent-tiering",
    "inventory",
    "legal-hold",
    "metadataAnnotationTable",
    "metadataConfiguration",
    "metadataInventoryTable",
    "metadataJournalTable",
    "metadataTable",
    "metrics",
    "renameObject",
    "restore",
    "retention",
    "select",
    "session",
    "torrent",
    "encryption-key",
    "abac",
    "vector",
];

/// The subresources of MinIO's own extensions.
const OF_MINIO_BUCKETS: &[&str] =
    &["events", "replication-check", "replication-metrics", "replication-reset", "replication-reset-status"];
const OF_MINIO_OBJECTS: &[&str] = &["lambdaArn"];
/// The parameters that a mutating request may send without a value.
const PLAIN: [&str; 5] = ["delete", "partNumber", "uploadId", "uploads", "versionId"];

pub fn route(method: &Method, target: &RequestTarget, headers: &HeaderMap) -> S3Result<Operation> {
    match (&target.bucket, &target.key) {
        (None, _) => match *method {
            Method::GET => refuse_unimplemented(method, target).map(|()| Operation::ListBuckets),
            _ => Err(not_allowed("GET")),
        },
        (Some(_), None) => bucket(method, target),
        (Some(_), Some(_)) => object(method, target, headers),
    }
}

fn bucket(method: &Method, target: &RequestTarget) -> S3Result<Operation> {
    let query = &target.query;
    if query.has("acl") {
        return match *method {
            Method::GET => Ok(Operation::GetAcl),
            Method::PUT => Ok(Operation::PutAcl),
            _ => Err(not_implemented("acl")),
        };
    }
    if let Some(setting) = Setting::of(query) {
        let operation = setting.operation(method).ok_or_else(|| not_implemented(setting.query))?;
        return Ok(match *method {
            Method::GET => Operation::ReadSetting(operation),
            Method::PUT => Operation::PutSetting(operation),
            _ => Operation::RemoveSetting(operation),
        });
    }
    refuse_unimplemented(method, target)?;
    match *method {
        Method::GET if query.has("location") => Ok(Operation::GetBucketLocation),
        Method::GET if query.has("uploads") => Ok(Operation::ListMultipartUploads),
        Method::GET if query.has("versions") => Ok(Operation::ListObjectVersions),
        Method::GET if query.get("list-type") == Some("2") => Ok(Operation::ListObjectsV2),
        Method::GET => Ok(Operation::ListObjects),
        Method::HEAD => Ok(Operation::HeadBucket),
        Method::PUT => Ok(Operation::CreateBucket),
        Method::DELETE => Ok(Operation::DeleteBucket),
        Method::POST if query.has("delete") => Ok(Operation::DeleteObjects),
        // A form is recognised by its content type, before this table is asked.
        Method::POST => {
            Err(S3Error::new(Code::PreconditionFailed, "Bucket POST must be of the enclosure-type multipart/form-data")
                .field("Condition", "Bucket POST must be of the enclosure-type multipart/form-data"))
        }
        _ => Err(not_allowed("GET, HEAD, PUT, DELETE, POST")),
    }
}

fn object(method: &Method, target: &RequestTarget, headers: &HeaderMap) -> S3Result<Operation> {
    let query = &target.query;
    let upload = query.has("uploadId");
    match *method {
        Method::GET if query.has("attributes") => return Ok(Operation::GetObjectAttributes),
        Method::GET if query.has("acl") => return Ok(Operation::GetAcl),
        Method::PUT if query.has("acl") => return Ok(Operation::PutAcl),
        Method::GET if query.has("tagging") => return Ok(Operation::GetObjectTagging),
        Method::PUT if query.has("tagging") => return Ok(Operation::PutObjectTagging),
        Method::DELETE if query.has("tagging") => return Ok(Operation::DeleteObjectTagging),
        Method::GET if query.has("retention") => return Ok(Operation::GetObjectRetention),
        Method::PUT if query.has("retention") => return Ok(Operation::PutObjectRetention),
        Method::GET if query.has("legal-hold") => return Ok(Operation::GetObjectLegalHold),
        Method::PUT if query.has("legal-hold") => return Ok(Operation::PutObjectLegalHold),
        Method::PUT if query.has("renameObject") => return Ok(Operation::RenameObject),
        Method::POST if query.has("restore") => return Ok(Operation::RestoreObject),
        Method::PUT if query.has("encryption") => return Ok(Operation::UpdateObjectEncryption),
        _ => {}
    }
    for name in ["acl", "tagging", "versions", "policy"] {
        if query.has(name) {
            return Err(not_implemented(name));
        }
    }
    refuse_unimplemented(method, target)?;
    match *method {
        Method::GET if upload => Ok(Operation::ListParts),
        Method::GET => Ok(Operation::GetObject),
        Method::HEAD => Ok(Operation::HeadObject),
        Method::PUT if query.has("partNumber") || upload => {
            if !(query.has("partNumber") && upload) {
                return Err(S3Error::new(Code::InvalidArgument, "A part needs both partNumber and uploadId."));
            }
            let copy = headers.contains_key("x-amz-copy-source");
            Ok(if copy { Operation::UploadPartCopy } else { Operation::UploadPart })
        }
        Method::PUT if headers.contains_key("x-amz-copy-source") => Ok(Operation::CopyObject),
        Method::PUT => Ok(Operation::PutObject),
        Method::DELETE if upload => Ok(Operation::AbortMultipartUpload),
        Method::DELETE => Ok(Operation::DeleteObject),
        Method::POST if query.has("uploads") => Ok(Operation::CreateMultipartUpload),
        Method::POST if upload => Ok(Operation::CompleteMultipartUpload),
        _ => Err(not_allowed("GET, HEAD, PUT, DELETE")),
    }
}

fn refuse_unimplemented(method: &Method, target: &RequestTarget) -> S3Result<()> {
    let of_minio = if target.key.is_some() { OF_MINIO_OBJECTS } else { OF_MINIO_BUCKETS };
    if let Some(name) = UNIMPLEMENTED.iter().chain(of_minio).find(|name| target.query.has(name)) {
        return Err(not_implemented(name));
    }
    if matches!(*method, Method::GET | Method::HEAD) {
        return Ok(());
    }
    // Subresources are bare names; client-specific parameters have a value or start with `x-`.
    let is_unknown = |name: &str| !PLAIN.contains(&name) && !name.to_ascii_lowercase().starts_with("x-");
    match target.query.pairs().iter().find(|(name, value)| value.is_empty() && is_unknown(name)) {
        Some((name, _)) => Err(not_implemented(name)),
        None => Ok(()),
    }
}

fn not_implemented(what: &str) -> S3Error {
    S3Error::new(Code::NotImplemented, format!("{what:?} is not implemented")).field("Resource", what)
}

fn not_allowed(allow: &str) -> S3Error {
    S3Error::from(Code::MethodNotAllowed).header("allow", allow)
}

#[cfg(test)]
mod tests {
    use super::{Operation, route};
    use crate::errors::Code;
    use crate::protocol::operation::SettingOperation;
    use crate::protocol::target::RequestTarget;
    use http::HeaderMap;

    fn of(method: &str, uri: &str) -> Result<Operation, Code> {
        let parts =
            http::Request::builder().method(method).uri(uri).header("host", "h").body(()).unwrap().into_parts().0;
        let target = RequestTarget::read(&parts, &[]).unwrap();
        route(&parts.method, &target, &HeaderMap::new()).map_err(|error| error.code)
    }

    #[test]
    fn operations_are_found() {
        let put = |api_name, action| Operation::PutSetting(SettingOperation { api_name, action });
        for (method, uri, operation) in [
            ("GET", "/", Operation::ListBuckets),
            ("PUT", "/b", Operation::CreateBucket),
            ("GET", "/b?list-type=2&prefix=x", Operation::ListObjectsV2),
            ("GET", "/b?marker=x", Operation::ListObjects),
            ("POST", "/b?delete", Operation::DeleteObjects),
            ("PUT", "/b?object-lock", put("PutObjectLockConfiguration", "s3:PutBucketObjectLockConfiguration")),
            ("PUT", "/b?ownershipControls", put("PutBucketOwnershipControls", "s3:PutBucketOwnershipControls")),
            ("PUT", "/b/k?retention", Operation::PutObjectRetention),
            ("PUT", "/b/k?legal-hold", Operation::PutObjectLegalHold),
            ("PUT", "/b/k?x-id=PutObject", Operation::PutObject),
            ("PUT", "/b/k?partNumber=1&uploadId=u", Operation::UploadPart),
            ("POST", "/b/k?uploads", Operation::CreateMultipartUpload),
            ("DELETE", "/b/k?uploadId=u", Operation::AbortMultipartUpload),
        ] {
            assert_eq!(of(method, uri), Ok(operation), "{method} {uri}");
        }
    }

    #[test]
    fn unbuilt_subresources_never_become_plain_operations() {
        for (method, uri) in [
            ("DELETE", "/b?versioning"),
            ("DELETE", "/b/k?retention"),
            ("POST", "/b/k?tagging"),
            ("PUT", "/b/k?restore"),
            ("GET", "/b?inventory"),
            ("GET", "/b/k?torrent"),
            ("POST", "/b/k?renameObject"),
            ("DELETE", "/b?accelerate"),
            ("PUT", "/b/k?annotation"),
            ("DELETE", "/b/k?encryption"),
            ("PUT", "/b?metadataJournalTable"),
            ("DELETE", "/b/k?of-next-year"),
            ("PUT", "/b/k?of-next-year="),
        ] {
            assert_eq!(of(method, uri), Err(Code::NotImplemented), "{method} {uri}");
        }
        assert_eq!(of("PATCH", "/b/k"), Err(Code::MethodNotAllowed));
        assert_eq!(of("DELETE", "/"), Err(Code::MethodNotAllowed));
    }
}
