//! PutObject with `x-amz-write-offset-bytes`: adds the body at the end of an object that has exactly that size.

use std::collections::BTreeMap;

use client::error::ObjectError;
use client::object::api::{BucketInfo, ObjectInfo, WriteConditions};
use crypto::hash::{base64_encode, hex_encode, md5};
use proto::object_edits::BLOBS_MAX;
use proto::rows::Versioning;
use proto::{class, level};
use types::checksum::combine;

use super::resulting::{self, ResultingObject, WriteKind};
use super::{put, write};
use crate::authorization::required::RequiredPermissions;
use crate::body::default_checksum::DefaultChecksum;
use crate::body::payload::decoded_len;
use crate::body::receive::{self, Received};
use crate::errors::{Code, S3Error, S3Result};
use crate::gateway::Gateway;
use crate::operations::call::Call;
use crate::operations::encryption;
use crate::protocol::checksum::{self, ChecksumKind};
use crate::protocol::conditions::Verdict;
use crate::protocol::headers::{self, WRITE_OFFSET};
use crate::protocol::reply::Reply;

const SIZE_HEADER: &str = "x-amz-object-size";

pub async fn object(call: &mut Call) -> S3Result<Reply> {
    let offset = headers::parsed(&call.parts.headers, WRITE_OFFSET, |text| text.parse().ok())?.unwrap_or(0);
    let len = decoded_len(&call.parts.headers, &call.caller.payload)?.ok_or(Code::MissingContentLength)?;
    let mut before_lookup = RequiredPermissions::clone(&call.need);
    before_lookup.defer_description();
    let bucket = call.fresh_bucket_for(before_lookup.into()).await?;
    call.gateway.objects.needs_level(level::OBJECT_EDITS, "appends to objects").await?;
    check_bucket(&bucket)?;
    let written = match at_offset(call, &bucket, offset).await? {
        None => put::store(call, WriteConditions { absent: true, ..WriteConditions::default() }).await,
        Some(_) if len == 0 => Err(S3Error::new(Code::InvalidRequest, "The body of an append cannot be empty.")),
        Some(AppendTarget { bucket, object }) => extend(call, &bucket, object, len).await,
    };
    match written {
        // Another writer has won. The answer is what this request would get now.
        Err(error) if matches!(error.code, Code::PreconditionFailed | Code::OperationAborted) => {
            at_offset(call, &bucket, offset).await.and(Err(Code::ConditionalRequestConflict.into()))
        }
        written => Ok(written?.with(SIZE_HEADER, &(offset + len).to_string())),
    }
}

/// Apply refuses these buckets too, but only after the body has been stored, and not the append that creates an object.
fn check_bucket(bucket: &BucketInfo) -> S3Result<()> {
    if bucket.versioning != Versioning::Unversioned {
        let why = "A bucket with versioning takes no appends: a version never changes.";
        return Err(S3Error::new(Code::InvalidBucketState, why));
    }
    write::refuse_while_following(bucket)
}

struct AppendTarget {
    /// It is authorized for the longer object.
    bucket: BucketInfo,
    object: ObjectInfo,
}

/// The object, if the sender may write it, and it meets the request's conditions and ends at `offset`. A missing one ends at 0.
async fn at_offset(call: &Call, bucket: &BucketInfo, offset: u64) -> S3Result<Option<AppendTarget>> {
    let conditions = call.write_conditions()?;
    let Some(object) = call.gateway.objects.head_to_edit(bucket, &call.key()?).await? else {
        call.bucket().await?;
        return if offset == 0 && conditions.etag.is_none() { Ok(None) } else { Err(Code::NoSuchKey.into()) };
    };
    let longer = ResultingObject { key: &object.key, meta: &object.meta, made_by: WriteKind::Edit };
    let bucket = resulting::authorize(call, bucket, longer).await?;
    if headers::read_conditions(&call.parts.headers)?.check(&object.meta.etag, object.modified_ms) != Verdict::Go
        || conditions.size.is_some_and(|size| size != object.size)
        || conditions.modified_s.is_some_and(|second| second != object.modified_ms / 1000)
    {
        return Err(Code::PreconditionFailed.into());
    }
    if object.size == offset { Ok(Some(AppendTarget { bucket, object })) } else { Err(Code::InvalidWriteOffset.into()) }
}

async fn extend(call: &mut Call, bucket: &BucketInfo, mut object: ObjectInfo, len: u64) -> S3Result<Reply> {
    check_object(call, bucket, &object).await?;
    let expected = receive::expected(&call.parts.headers)?;
    let mut writer = call.gateway.objects.class_writer(bucket, &object.meta.storage_class).await?;
    // Every lookup of an object reads the bytes that lie in its rows, and thousands of appends would put megabytes there.
    writer.forbid_inline();
    encryption::unlock(call, bucket, &mut object, &encryption::request::OWN).await?;
    if let Some(key) = &object.data_key {
        writer.encrypt(key, object.next_encrypted_part());
    }
    let mut payload = call.payload()?;
    let default = DefaultChecksum::of_object(expected.announced.kind);
    let Gateway { platform, md5_queue, objects, .. } = &*call.gateway;
    let added = receive::into_writer(platform, md5_queue, &mut payload, &mut writer, &expected, None, default).await?;
    // The hyphen tells clients that this ETag is not the MD5 of the bytes.
    let digest = md5(format!("{} {}", object.meta.etag, added.etag).as_bytes());
    let etag = format!("{}-{}", hex_encode(&digest), object.blob_count + 1);
    let longer = objects.append(bucket, &object, writer, etag, &joined_checksums(&object, &added, len)).await?;
    let mut reply = Reply::ok().with("etag", &format!("\"{}\"", longer.meta.etag));
    // SDKs compare these with the body that they have sent.
    headers::checksum_headers(&mut reply.headers, &added.checksums, "");
    Ok(write::created(reply, call, bucket, &longer))
}

async fn check_object(call: &Call, bucket: &BucketInfo, object: &ObjectInfo) -> S3Result<()> {
    let stored_class = &object.meta.storage_class;
    let names_other_class =
        call.header("x-amz-storage-class")?.is_some_and(|name| name != headers::class_name(stored_class));
    if names_other_class || call.parts.headers.keys().any(|name| headers::describes_new_object(name.as_str())) {
        let why = "An append cannot change the metadata, tags, grants, lock or storage class of its object.";
        return Err(S3Error::new(Code::InvalidRequest, why));
    }
    if object.blob_count >= BLOBS_MAX {
        return Err(Code::TooManyParts.into());
    }
    encryption::require_as_stored(call, &object.meta)?;
    if encryption::method(call, bucket)?.is_some() && object.meta.encryption.is_empty() {
        let why = "The bucket encrypts new bytes, and this object is not encrypted. Copy it onto itself first.";
        return Err(S3Error::new(Code::EncryptionTypeMismatch, why));
    }
    if let Some(number @ 1..) = class::number(stored_class)
        && class::remote(&call.gateway.objects.cluster().await?, number).is_some()
    {
        let why = "An object whose storage class lies in a remote takes no appends. Copy it to STANDARD first.";
        return Err(ObjectError::Invalid(why.into()).into());
    }
    Ok(())
}

/// A CRC of the longer object follows from those of its two pieces. Any other checksum is dropped.
fn joined_checksums(object: &ObjectInfo, added: &Received, added_len: u64) -> BTreeMap<String, String> {
    let joined = |(name, before): (&String, &String)| {
        let kind = ChecksumKind::by_name(name).filter(|_| object.meta.checksum_type == checksum::FULL_OBJECT)?;
        let of_end = checksum::decode(kind, added.checksums.get(name)?)?;
        let whole = combine(kind.crc()?, &checksum::decode(kind, before)?, &of_end, added_len)?;
        Some((name.clone(), base64_encode(&whole)))
    };
    object.meta.checksums.iter().filter_map(joined).collect()
}
