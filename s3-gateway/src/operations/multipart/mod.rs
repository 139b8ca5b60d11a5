//! Multipart uploads: create, list, abort.

pub mod complete;
pub mod parts;
use client::error::ObjectError;
use client::object::api::BucketInfo;
use s3_client::xml::write::Writer;
use types::names::ObjectKey;

use super::bucket::list::{Encoding, PAGE_MAX, number_parameter};
use super::call::Call;
use super::encryption;
use super::object::write;
use super::settings::lifecycle;
use crate::errors::{Code, S3Error, S3Result, invalid_argument};
use crate::protocol::checksum::{self, COMPOSITE, ChecksumKind, FULL_OBJECT};
use crate::protocol::conditions::Verdict;
use crate::protocol::headers;
use crate::protocol::reply::Reply;

/// `POST /BUCKET/KEY?uploads`.
pub async fn create(call: &Call) -> S3Result<Reply> {
    let key = call.key()?;
    let bucket = call.bucket().await?;
    let mut meta = write::requested_meta(call, &bucket).await?;
    let asked = call.header("x-amz-checksum-type")?.map(type_named).transpose()?;
    let kind = call.header("x-amz-checksum-algorithm")?.map(checksum::named).transpose()?;
    meta.checksum_type = checksum_type(kind, asked)?.to_owned();
    let kind_name = kind.map_or("", ChecksumKind::name);
    let checksum_type = meta.checksum_type.clone();
    check_conditions(call, &bucket, &key).await?;
    encryption::new_key(call, &bucket, &mut meta).await?;
    let upload = call.gateway.objects.create_upload(&bucket, &key, meta, kind_name).await?;
    let mut document = Writer::with_root("InitiateMultipartUploadResult", 256);
    document.text("Bucket", &bucket.name).text("Key", key.as_str()).text("UploadId", &upload.upload_id);
    let mut reply = Reply::xml(document.finish("InitiateMultipartUploadResult"));
    encryption::describe(&mut reply.headers, call, &upload.meta);
    if !kind_name.is_empty() {
        headers::set(&mut reply.headers, "x-amz-checksum-algorithm", kind_name);
        headers::set(&mut reply.headers, "x-amz-checksum-type", &checksum_type);
    }
    Ok(lifecycle::with_abort_date(reply, &bucket, &upload))
}

/// MinIO's clients send the conditions of an upload when they create it. Only those that are sent with its completion
/// decide between racing writers.
async fn check_conditions(call: &Call, bucket: &BucketInfo, key: &ObjectKey) -> S3Result<()> {
    let conditions = headers::read_conditions(&call.parts.headers)?;
    if conditions.matches.is_none() && conditions.none_match.is_none() && conditions.unmodified_since.is_none() {
        return Ok(());
    }
    match call.gateway.objects.head_version(bucket, key, None).await {
        Ok(object) if conditions.check(&object.meta.etag, object.modified_ms) == Verdict::Go => Ok(()),
        Ok(_) => Err(Code::PreconditionFailed.into()),
        Err(ObjectError::NoSuchKey | ObjectError::DeleteMarker { .. }) if conditions.matches.is_none() => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// What the whole object's checksum will be made of.
fn checksum_type(kind: Option<ChecksumKind>, asked: Option<&str>) -> S3Result<&'static str> {
    let Some(kind) = kind else {
        return match asked {
            None => Ok(""),
            Some(_) => Err(S3Error::new(
                Code::InvalidRequest,
                "The x-amz-checksum-type header can only be used with the x-amz-checksum-algorithm header.",
            )),
        };
    };
    let impossible = |asked: &str| {
        let name = kind.name().to_ascii_lowercase();
        S3Error::new(
            Code::InvalidRequest,
            format!("The {asked} checksum type cannot be used with the {name} checksum algorithm."),
        )
    };
    match asked {
        None if kind == ChecksumKind::Crc64Nvme => Ok(FULL_OBJECT),
        None => Ok(COMPOSITE),
        Some(FULL_OBJECT) if kind.crc().is_some() => Ok(FULL_OBJECT),
        Some(COMPOSITE) if kind != ChecksumKind::Crc64Nvme => Ok(COMPOSITE),
        Some(known) => Err(impossible(known)),
    }
}

/// A type by the name a client gave, in any case.
fn type_named(name: &str) -> S3Result<&'static str> {
    let known = [FULL_OBJECT, COMPOSITE].into_iter().find(|known| known.eq_ignore_ascii_case(name));
    known.ok_or_else(|| S3Error::new(Code::InvalidRequest, "Value for x-amz-checksum-type header is invalid."))
}

/// `DELETE /BUCKET/KEY?uploadId`.
pub async fn abort(call: &Call) -> S3Result<Reply> {
    let bucket = call.bucket().await?;
    let upload_id = call.target.query.get("uploadId").unwrap_or("");
    match call.gateway.objects.abort_upload(&bucket, &call.key()?, upload_id).await {
        Err(ObjectError::NoSuchUpload) if call.gateway.config.is_like_minio() => {}
        aborted => aborted?,
    }
    Ok(Reply::no_content())
}

/// `GET /BUCKET?uploads`.
pub async fn list_uploads(call: &Call) -> S3Result<Reply> {
    let bucket = call.bucket().await?;
    let query = &call.target.query;
    let encoding = Encoding::read(query)?;
    let max = number_parameter(query, "max-uploads")?.unwrap_or(PAGE_MAX).min(PAGE_MAX);
    if query.has("max-uploads") && max == 0 {
        return Err(invalid_argument("max-uploads", "0", "max-uploads must be between 1 and 2147483647"));
    }
    let text = |name| query.get(name).unwrap_or("");
    let prefix = text("prefix");
    let delimiter = text("delimiter");
    let key_marker = text("key-marker");
    // An upload id alone marks nothing: S3 ignores it without a key.
    let id_marker = if key_marker.is_empty() { "" } else { text("upload-id-marker") };
    let page = call.gateway.objects.list_uploads(&bucket, prefix, delimiter, (key_marker, id_marker), max).await?;
    let mut document = Writer::with_root("ListMultipartUploadsResult", 512 + page.uploads.len() * 400);
    document.text("Bucket", &bucket.name);
    encoding.name(&mut document, "KeyMarker", key_marker);
    document.text("UploadIdMarker", id_marker);
    if page.truncated {
        let last_upload = page.uploads.last().map(|upload| (upload.key.as_str(), upload.upload_id.as_str()));
        let last_prefix = page.common_prefixes.last().map(|prefix| (prefix.as_str(), ""));
        let (next_key, next_id) = last_upload.max(last_prefix).unwrap_or(("", ""));
        encoding.name(&mut document, "NextKeyMarker", next_key);
        document.text("NextUploadIdMarker", next_id);
    }
    encoding.name(&mut document, "Prefix", prefix);
    if !delimiter.is_empty() {
        encoding.name(&mut document, "Delimiter", delimiter);
    }
    encoding.note(&mut document);
    document.number("MaxUploads", max as u64).boolean("IsTruncated", page.truncated);
    for upload in &page.uploads {
        document.open("Upload");
        encoding.name(&mut document, "Key", &upload.key);
        document.text("UploadId", &upload.upload_id);
        document.owner("Initiator", &upload.meta.owner).owner("Owner", &upload.meta.owner);
        document
            .text("StorageClass", headers::class_name(&upload.meta.storage_class))
            .time("Initiated", upload.created_ms);
        if !upload.checksum_kind.is_empty() {
            document.text("ChecksumAlgorithm", &upload.checksum_kind).text("ChecksumType", &upload.meta.checksum_type);
        }
        document.close("Upload");
    }
    encoding.prefixes(&mut document, &page.common_prefixes);
    Ok(Reply::xml(document.finish("ListMultipartUploadsResult")))
}

#[cfg(test)]
mod tests {
    use super::checksum_type;
    use crate::errors::Code;
    use crate::protocol::checksum::ChecksumKind;

    #[test]
    fn only_crcs_cover_whole_objects() {
        let of = |kind, asked| checksum_type(kind, asked).map_err(|error| error.code);
        assert_eq!(of(None, None), Ok(""));
        assert_eq!(of(Some(ChecksumKind::Crc32), None), Ok("COMPOSITE"));
        assert_eq!(of(Some(ChecksumKind::Crc32), Some("FULL_OBJECT")), Ok("FULL_OBJECT"));
        assert_eq!(of(Some(ChecksumKind::Crc64Nvme), None), Ok("FULL_OBJECT"));
        for (kind, asked) in [
            (Some(ChecksumKind::Sha256), "FULL_OBJECT"),
            (Some(ChecksumKind::Crc64Nvme), "COMPOSITE"),
            (Some(ChecksumKind::Crc32), "HALF"),
            (None, "COMPOSITE"),
        ] {
            assert_eq!(of(kind, Some(asked)), Err(Code::InvalidRequest));
        }
    }
}
