//! CopyObject and UploadPartCopy. A copy shares the stored bytes of its source where it can; otherwise they stream from
//! a reader into a writer.
//!
//! Access is decided on both ends: the caller must be allowed to touch source and destination.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use client::blob::writer::BlobWriter;
use client::error::ObjectError;
use client::object::api::{BucketInfo, ObjectInfo};
use client::object::metadata::ObjectMeta;
use proto::remote::replication::REPLICA_FIELD;
use proto::rows::{BucketKind, Versioning};
use s3_client::uri;
use s3_client::xml::write::Writer;
use types::names::{BucketName, ObjectKey};

use super::get::part_number;
use super::put::refusal;
use super::resulting::{self, ResultingObject, WriteKind};
use super::{versioning, write};
use crate::access_log::record::LoggedObject;
use crate::authorization::{permissions, snapshot_path};
use crate::body::default_checksum::DefaultChecksum;
use crate::body::hashing::{HashPipeline, Hashes};
use crate::body::payload::BODY_MAX;
use crate::body::receive::{self, Received};
use crate::errors::{Code, S3Error, S3Result, invalid_argument};
use crate::operations::call::Call;
use crate::operations::encryption;
use crate::protocol::checksum::{self, ChecksumKind};
use crate::protocol::conditions::Verdict;
use crate::protocol::operation::Operation;
use crate::protocol::reply::Reply;
use crate::protocol::{headers, range};

/// `PUT /BUCKET/KEY` with `x-amz-copy-source`.
pub async fn object(call: &mut Call) -> S3Result<Reply> {
    let conditions = headers::write_conditions(&call.parts.headers)?;
    let key = call.key()?;
    let bucket = call.bucket().await?;
    let objects = &call.gateway.objects;
    let wanted_kind = call.header("x-amz-checksum-algorithm")?.map(checksum::named).transpose()?;
    // If the source is replaced before its bytes can be shared, the second round copies them by streaming, which avoids
    // that race.
    for may_share in [true, false] {
        let source = source(call).await?;
        check_source(call, &bucket, &source)?;
        require_readable_tags(call, &source).await?;
        let info = &source.object;
        let mut meta = copied_meta(call, &bucket, &source.object).await?;
        let copy = ResultingObject { key: key.as_str(), meta: &meta, made_by: WriteKind::Copy };
        let bucket = Box::pin(resulting::authorize(call, &bucket, copy)).await?;
        let stored_kind = info.meta.checksums.keys().find_map(|kind| ChecksumKind::by_name(kind));
        // The ETag and checksum of a copy cover it whole, unlike those of an object in parts or with appends. That is not worth
        // fetching cold bytes.
        let is_whole = info.parts.is_empty() && info.blob_count <= 1;
        let keeps_digests = (is_whole || objects.is_cold(info).await?) && wanted_kind.or(stored_kind) == stored_kind;
        // Bytes in another class may lie in a remote, and one account's rules must not decide where another's bytes lie.
        let may_share = may_share && (source.bucket.owner == bucket.owner || meta.storage_class.is_empty());
        let can_share = may_share && keeps_digests && objects.can_share(info, &bucket, &meta.storage_class).await?;
        let made = if can_share && encryption::share_key(call, &bucket, info, &mut meta).await? {
            Received { etag: info.meta.etag.clone(), checksums: info.meta.checksums.clone() }.store_in(&mut meta);
            if !is_whole {
                meta.checksum_type.clone_from(&info.meta.checksum_type);
            }
            objects.put_shared(&bucket, &key, info, meta, &conditions).await
        } else {
            let mut writer = objects.class_writer(&bucket, &meta.storage_class).await?;
            encryption::begin_object(call, &bucket, &mut meta, &mut writer).await?;
            let kind = wanted_kind.or(stored_kind);
            stream(call, info, 0..info.size, &mut writer, kind, DefaultChecksum::of_object(kind))
                .await?
                .store_in(&mut meta);
            objects.put(&bucket, &key, writer, meta, &conditions).await
        };
        match made {
            Ok(made) => return Ok(source.named_in(write::created(result(&made), call, &bucket, &made))),
            Err(ObjectError::Replaced) => {}
            Err(error) => return Err(refusal(call, error, &bucket, &key, &conditions).await),
        }
    }
    Err(Code::OperationAborted.into())
}

/// How long a copy may run before its response begins. A response that begins early cannot name the new version in a
/// header, so for a bucket with versions the gateway waits half as long as clients do before they give up. AWS's SDK
/// for C++ gives up after 3 s.
pub async fn patience(call: &Call) -> Duration {
    let has_versions = call.bucket().await.is_ok_and(|bucket| bucket.versioning == Versioning::Enabled);
    let is_impatient = call.header("user-agent").ok().flatten().is_some_and(|agent| agent.contains("aws-sdk-cpp"));
    Duration::from_secs(if has_versions && !is_impatient { 30 } else { 1 })
}

struct CopySource {
    bucket: BucketInfo,
    object: ObjectInfo,
    is_version: bool,
}

impl CopySource {
    fn named_in(&self, mut reply: Reply) -> Reply {
        versioning::id_header(&mut reply.headers, "x-amz-copy-source-version-id", &self.bucket, &self.object);
        reply
    }
}

/// Refuses a source that is too large, and a copy onto itself that changes nothing.
fn check_source(call: &Call, bucket: &BucketInfo, source: &CopySource) -> S3Result<()> {
    let is_same =
        source.bucket.id == bucket.id && call.target.key.as_ref() == Some(&source.object.key) && !source.is_version;
    let names_change = ["x-amz-checksum-algorithm", "x-amz-storage-class", headers::WEBSITE_REDIRECT]
        .iter()
        .any(|name| call.parts.headers.contains_key(*name));
    let changes_key = encryption::method(call, bucket)?.is_some();
    if is_same && !names_change && !changes_key && !replaces_metadata(call)? && !replaces_tags(call)? {
        return Err(S3Error::new(
            Code::InvalidRequest,
            "This copy request is illegal because it is trying to copy an object to itself without changing the \
             object's metadata, storage class, website redirect location or encryption attributes.",
        ));
    }
    if source.object.size > BODY_MAX {
        let why = "The specified copy source is larger than the maximum allowable size for a copy source";
        return Err(S3Error::new(Code::InvalidRequest, format!("{why}: {BODY_MAX}")));
    }
    Ok(())
}

/// Tags that are copied with the object need the right to read them.
async fn require_readable_tags(call: &Call, source: &CopySource) -> S3Result<()> {
    let ObjectInfo { key, version, meta, .. } = &source.object;
    if meta.tags.is_empty() || replaces_tags(call)? {
        return Ok(());
    }
    let version = source.is_version.then_some(version.as_str());
    let reading = permissions::on_key(Operation::GetObjectTagging, Some(key), version, &call.parts.headers);
    call.authorize_current(source.bucket.clone(), reading.into()).await.map(drop)
}

/// Metadata and tags come from the source unless a directive says otherwise; all else comes from the request.
async fn copied_meta(call: &Call, bucket: &BucketInfo, source: &ObjectInfo) -> S3Result<ObjectMeta> {
    let mut meta = write::requested_meta(call, bucket).await?;
    if !replaces_metadata(call)? {
        // As in AWS, a website redirect is never copied.
        meta.content.retain(|name, _| name == headers::WEBSITE_REDIRECT);
        meta.content
            .extend(source.meta.content.clone().into_iter().filter(|(name, _)| name != headers::WEBSITE_REDIRECT));
        meta.user = source.meta.user.clone();
    }
    // A copy is a new version, which the other site does not have.
    meta.user.remove(REPLICA_FIELD);
    if !replaces_tags(call)? {
        meta.tags = source.meta.tags.clone();
    }
    Ok(meta)
}

fn result(made: &ObjectInfo) -> Reply {
    let mut document = Writer::with_root("CopyObjectResult", 256);
    document.etag("ETag", &made.meta.etag).time("LastModified", made.modified_ms);
    checksums(&mut document, &made.meta.checksums);
    document.optional("ChecksumType", Some(made.meta.checksum_type.as_str()).filter(|text| !text.is_empty()));
    Reply::xml(document.finish("CopyObjectResult"))
}

/// `PUT /BUCKET/KEY?partNumber&uploadId` with `x-amz-copy-source`.
pub async fn part(call: &mut Call) -> S3Result<Reply> {
    let key = call.key()?;
    let number = part_number(&call.target.query)?.ok_or(Code::InvalidArgument)?;
    let upload_id = call.target.query.get("uploadId").unwrap_or("").to_owned();
    let bucket = call.bucket().await?;
    let upload = call.gateway.objects.upload(&bucket, &key, &upload_id).await?;
    let source = source(call).await?;
    let info = &source.object;
    let range = match call.header("x-amz-copy-source-range")? {
        None => 0..info.size,
        Some(text) => source_range(text, info.size)?,
    };
    if range.end - range.start > BODY_MAX {
        return Err(Code::EntityTooLarge.into());
    }
    let kind = ChecksumKind::by_name(&upload.checksum_kind);
    let mut writer = call.gateway.objects.class_writer(&bucket, &upload.meta.storage_class).await?;
    encryption::begin_part(call, &bucket, &upload, number, &mut writer).await?;
    let copied = stream(call, info, range, &mut writer, kind, DefaultChecksum::of_part(kind)).await?;
    let objects = &call.gateway.objects;
    let made = objects.put_part(&bucket, &key, &upload_id, number, writer, copied.etag, copied.checksums).await?;
    let mut document = Writer::with_root("CopyPartResult", 256);
    document.etag("ETag", &made.etag).time("LastModified", made.modified_ms);
    checksums(&mut document, &made.checksums);
    let mut reply = Reply::xml(document.finish("CopyPartResult"));
    encryption::describe(&mut reply.headers, call, &upload.meta);
    Ok(source.named_in(reply))
}

pub fn checksums(document: &mut Writer, checksums: &std::collections::BTreeMap<String, String>) {
    for (kind, value) in checksums {
        if let Some(kind) = ChecksumKind::by_name(kind) {
            document.text(kind.element(), value);
        }
    }
}

/// Finds the source, checks access to it and the conditions on it.
async fn source(call: &Call) -> S3Result<CopySource> {
    let (name, key, id) = read_source(source_header(call))?;
    let expected_owner = call.header("x-amz-source-expected-bucket-owner")?;
    let need = permissions::on_key(Operation::GetObject, Some(key.as_str()), id, &call.parts.headers);
    let bucket = call.open_bucket(&name, expected_owner, need).await?;
    let found = call.gateway.objects.head_version(&bucket, &key, versioning::version(&bucket, id)?).await;
    let mut info = found.map_err(|error| match error {
        ObjectError::DeleteMarker { is_named: true, .. } => {
            S3Error::new(Code::InvalidRequest, "The source of a copy request may not be a delete marker.")
        }
        ObjectError::DeleteMarker { .. } | ObjectError::NoSuchKey => {
            S3Error::from(Code::NoSuchKey).field("Key", key.as_str())
        }
        ObjectError::NoSuchVersion => S3Error::from(error).field("Key", key.as_str()),
        other => other.into(),
    })?;
    super::restore::require_readable(call.gateway.objects.archive_state(&info).await?, &info)?;
    encryption::unlock(call, &bucket, &mut info, &encryption::request::COPY_SOURCE).await?;
    let conditions = headers::source_conditions(&call.parts.headers)?;
    match conditions.check(&info.meta.etag, info.modified_ms) {
        Verdict::Go => Ok(CopySource { bucket, object: info, is_version: id.is_some() }),
        Verdict::Failed | Verdict::NotModified => Err(Code::PreconditionFailed.into()),
    }
}

/// Gives `s3:x-amz-copy-source` the plain spellings of the source beside the header's own, so that a condition holds
/// however a client spells it: with or without the first slash, percent-encoded, or through a snapshot.
pub(crate) async fn state_source(call: &mut Call) {
    let Ok((name, key, _)) = read_source(source_header(call)) else { return };
    let mut live = snapshot_path::live_path(key.as_str());
    if live.is_some() && !call.gateway.objects.bucket(&name).await.is_ok_and(|bucket| bucket.kind == BucketKind::Tree) {
        live = None;
    }
    for path in [key.as_str()].into_iter().chain(live.as_deref()) {
        for slash in ["", "/"] {
            call.need_mut().state("s3:x-amz-copy-source", format!("{slash}{}/{path}", name.as_str()));
        }
    }
}

/// The source that a copy names, for its bucket's access log.
pub(crate) fn source_target(call: &Call) -> Option<LoggedObject> {
    let (bucket, key, version) = read_source(source_header(call)).ok()?;
    Some(LoggedObject {
        bucket: bucket.as_str().to_owned(),
        key: Some(key.as_str().to_owned()),
        version: version.map(str::to_owned),
    })
}

fn source_header(call: &Call) -> &str {
    call.parts.headers.get("x-amz-copy-source").and_then(|value| str::from_utf8(value.as_bytes()).ok()).unwrap_or("")
}

/// Reads `[/]BUCKET/KEY[?versionId=ID]`, percent-encoded.
pub(crate) fn read_source(text: &str) -> S3Result<(BucketName, ObjectKey, Option<&str>)> {
    let bad = |why: &'static str| invalid_argument("x-amz-copy-source", text, why);
    let (path, version) = match text.split_once("?versionId=") {
        Some((path, version)) => (path, Some(version)),
        None => (text, None),
    };
    // Coded like a query: a plus is a space here.
    let path = uri::decode_text_query(path).ok_or_else(|| bad("Invalid copy source encoding"))?;
    let path = path.strip_prefix('/').unwrap_or(&path);
    let Some((bucket, key)) = path.split_once('/').filter(|(_, key)| !key.is_empty()) else {
        return Err(bad("Invalid copy source object key"));
    };

    let bucket = BucketName::new(bucket).map_err(|_| S3Error::from(Code::NoSuchBucket).field("BucketName", bucket))?;
    Ok((bucket, ObjectKey::new(key)?, version))
}

fn replaces_metadata(call: &Call) -> S3Result<bool> {
    match call.header("x-amz-metadata-directive")? {
        None | Some("COPY") => Ok(false),
        Some("REPLACE") => Ok(true),
        Some(other) => Err(invalid_argument("x-amz-metadata-directive", other, "Unknown metadata directive.")),
    }
}

fn replaces_tags(call: &Call) -> S3Result<bool> {
    Ok(call.header("x-amz-tagging-directive")? == Some("REPLACE"))
}

fn source_range(text: &str, size: u64) -> S3Result<Range<u64>> {
    let bad = |why: String| invalid_argument("x-amz-copy-source-range", text, why);
    let range = range::copy_source(text).ok_or_else(|| {
        bad("The x-amz-copy-source-range value must be of the form bytes=first-last where first and last are the \
             zero-based offsets of the first and last bytes to copy"
            .to_owned())
    })?;
    if range.end > size {
        return Err(bad(format!("Range specified is not valid for source object of size: {size}")));
    }
    Ok(range)
}

async fn stream(
    call: &Call,
    info: &ObjectInfo,
    range: Range<u64>,
    writer: &mut BlobWriter,
    kind: Option<ChecksumKind>,
    mut default: DefaultChecksum,
) -> S3Result<Received> {
    let mut left = range.end - range.start;
    let _memory = call.gateway.reserve_for_copy(call.meter.holder(), left).await?;
    let mut reader = call.gateway.objects.open(info, range);
    let mut pipeline = HashPipeline::new(&call.gateway.platform, &call.gateway.md5_queue, Hashes::for_etag(kind), kind);
    while left > 0 {
        let short = || S3Error::new(Code::InternalError, "The source is shorter than its size");
        let piece: Bytes = match reader.next().await {
            // The source may have been replaced rather than deleted, so `NoSuchKey` could be wrong. The client's retry
            // finds out which it was.
            Err(ObjectError::NoSuchKey) => {
                return Err(S3Error::new(
                    Code::ServiceUnavailable,
                    "The source changed while it was copied; try again.",
                ));
            }
            piece => piece?.ok_or_else(short)?,
        };
        left = left.checked_sub(piece.len() as u64).ok_or_else(short)?;
        call.meter.pace(0, piece.len() as u64).await?;
        default.update(&piece);
        pipeline.update(&piece).await?;
        writer.write(piece).await?;
    }
    receive::received(pipeline.finish().await?, default)
}

#[cfg(test)]
mod tests {
    use super::{read_source, source_range};
    use crate::errors::Code;

    #[test]
    fn sources_are_decoded() {
        for (text, key) in [
            ("bucket/key", "key"),
            ("/bucket/a%20b/c%2Bd+e", "a b/c+d e"),
            ("bucket/%3FversionId", "?versionId"),
            ("bucket/k?versionId=null", "k"),
            ("bucket//k", "/k"),
        ] {
            assert!(read_source(text).is_ok_and(|(b, k, _)| b.as_str() == "bucket" && k.as_str() == key), "{text}");
        }
        for (text, code) in [
            ("", Code::InvalidArgument),
            ("bucket", Code::InvalidArgument),
            ("bucket/", Code::InvalidArgument),
            ("bucket/%ff", Code::InvalidArgument),
            ("BAD_/k", Code::NoSuchBucket),
        ] {
            assert_eq!(read_source(text).err().map(|error| error.code), Some(code), "{text}");
        }
    }

    #[test]
    fn ranges_lie_inside_the_source() {
        assert!(source_range("bytes=0-9", 10).is_ok_and(|range| range == (0..10)));
        for text in ["bytes=0-10", "bytes=10-20", "0-9", "bytes=9-0"] {
            assert_eq!(source_range(text, 10).err().map(|error| error.code), Some(Code::InvalidArgument), "{text}");
        }
    }
}
