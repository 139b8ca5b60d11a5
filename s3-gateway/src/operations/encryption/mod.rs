//! Server-side encryption (SSE-S3, SSE-KMS, SSE-C): which data key an operation writes or reads with.
//!
//! Leaves to others: encrypting bytes (the object layer), keeping named keys (a `KeyService`). Invariant: a customer's
//! key lives only as long as its request, and is in no row, error or log.

pub mod envelope;
pub mod key_id;
pub mod request;

use client::blob::writer::BlobWriter;
use client::object::api::{BucketInfo, ObjectInfo, UploadInfo};
use client::object::metadata::ObjectMeta;
use crypto::data_key::DataKey;
use http::HeaderMap;
use proto::bucket::SettingKind;
use proto::encryption::{BucketEncryption, DEFAULT_KEY, SseKind, SseMethod, key_name};
use proto::rows::BucketKind;

use self::envelope::Envelope;
use self::request::{CustomerHeaders, OWN};
use crate::errors::{Code, S3Error, S3Result};
use crate::operations::call::Call;
use crate::protocol::headers::set;

/// How the object that `call` writes is to be encrypted: as the request says, or else as the bucket's default does.
pub fn method(call: &Call, bucket: &BucketInfo) -> S3Result<Option<SseMethod>> {
    let setting = bucket_setting(bucket)?.unwrap_or_default();
    let Some(mut method) = request::method(&call.parts.headers)?.or(setting.default) else { return Ok(None) };
    check_bucket_kind(bucket)?;
    match method.kind() {
        SseKind::Kms => method.bucket_key = request::bucket_key(&call.parts.headers)?.unwrap_or(setting.bucket_key),
        SseKind::Customer if setting.blocks_customer_keys == Some(true) => {
            return Err(S3Error::new(Code::AccessDenied, "This bucket blocks uploads with SSE-C."));
        }
        SseKind::Customer | SseKind::S3 => {}
    }
    Ok(Some(method))
}

pub fn bucket_setting(bucket: &BucketInfo) -> S3Result<Option<BucketEncryption>> {
    let setting = bucket.settings.get(SettingKind::Encryption).map(|bytes| proto::decode(bytes));
    setting.transpose().map_err(|_| Code::InternalError.into())
}

/// Refuses encryption in a tree bucket, whose mounts read and overwrite bytes without keys.
pub fn check_bucket_kind(bucket: &BucketInfo) -> S3Result<()> {
    match bucket.kind {
        BucketKind::Tree => Err(S3Error::new(Code::NotImplemented, "Tree buckets have no server-side encryption.")),
        BucketKind::Flat => Ok(()),
    }
}

/// Draws the data key of a new object or upload, if it is to be encrypted, and puts it into `meta` wrapped.
pub async fn new_key(call: &Call, bucket: &BucketInfo, meta: &mut ObjectMeta) -> S3Result<Option<DataKey>> {
    let Some(method) = method(call, bucket)? else { return Ok(None) };
    let key = DataKey::draw(call.gateway.config.cipher.into(), |bytes| call.gateway.platform.random().fill(bytes));
    meta.encryption = Envelope::of_target(call, bucket).wrap(method, &key).await?;
    Ok(Some(key))
}

/// Makes `writer` encrypt a new object, if it is to be encrypted.
pub async fn begin_object(
    call: &Call,
    bucket: &BucketInfo,
    meta: &mut ObjectMeta,
    writer: &mut BlobWriter,
) -> S3Result<()> {
    if let Some(key) = new_key(call, bucket, meta).await? {
        writer.encrypt(&key, 0);
    }
    Ok(())
}

/// Whether a copy can keep the stored bytes of its unlocked `source`: both are plain, or both have the same cipher. If
/// so, the source's data key goes into `meta`, wrapped for the copy.
pub async fn share_key(call: &Call, bucket: &BucketInfo, source: &ObjectInfo, meta: &mut ObjectMeta) -> S3Result<bool> {
    match (method(call, bucket)?, &source.data_key) {
        (Some(method), Some(key)) if key.suite == call.gateway.config.cipher.into() => {
            meta.encryption = Envelope::of_target(call, bucket).wrap(method, key).await?;
            Ok(true)
        }
        (method, key) => Ok(method.is_none() && key.is_none()),
    }
}

/// A rename or an append keeps the encryption of its object, so it may ask for no other.
pub fn require_as_stored(call: &Call, meta: &ObjectMeta) -> S3Result<()> {
    let Some(asked) = request::method(&call.parts.headers)? else { return Ok(()) };
    let is_same = |stored: SseMethod| {
        stored.kind == asked.kind
            && key_name(&stored.key_id) == key_name(&asked.key_id)
            && (asked.context.is_empty() || stored.context == asked.context)
    };
    match envelope::stored(meta)?.is_some_and(|stored| is_same(stored.method)) {
        true => Ok(()),
        false => Err(Code::EncryptionTypeMismatch.into()),
    }
}

/// Makes `writer` encrypt part `number`, if the upload is encrypted.
pub async fn begin_part(
    call: &Call,
    bucket: &BucketInfo,
    upload: &UploadInfo,
    number: u32,
    writer: &mut BlobWriter,
) -> S3Result<()> {
    match upload_key(call, bucket, upload).await? {
        Some(key) => writer.encrypt(&key, number),
        None if request::is_present(&call.parts.headers) => return Err(other_than_upload()),
        None => {}
    }
    Ok(())
}

/// Checks the customer's key of a request that needs none, but may send it: ListParts and CompleteMultipartUpload.
pub async fn check_upload(call: &Call, bucket: &BucketInfo, upload: &UploadInfo) -> S3Result<()> {
    if OWN.key(&call.parts.headers)?.is_some() {
        upload_key(call, bucket, upload).await?;
    }
    Ok(())
}

async fn upload_key(call: &Call, bucket: &BucketInfo, upload: &UploadInfo) -> S3Result<Option<DataKey>> {
    let key = Envelope::of_target(call, bucket).unwrap(&upload.meta).await;
    key.map_err(|error| if error.code == Code::AccessDenied { other_than_upload() } else { error })
}

fn other_than_upload() -> S3Error {
    S3Error::new(Code::InvalidRequest, "The provided encryption parameters did not match the ones used originally.")
}

/// Gives `object` its data key unless it came with one, so that its bytes can be read. A customer's key is taken from `headers`.
pub async fn unlock(
    call: &Call,
    bucket: &BucketInfo,
    object: &mut ObjectInfo,
    headers: &'static CustomerHeaders,
) -> S3Result<()> {
    // Even if the object came with its data key, a customer's key in the request is checked, so that the request is
    // refused.
    if object.data_key.is_none() || headers.key(&call.parts.headers)?.is_some() {
        object.data_key = Envelope { call, bucket, key: &object.key, headers }.unwrap(&object.meta).await?;
    }
    Ok(())
}

/// Checks a request for an object's metadata. That takes the key of an SSE-C object, but no KMS key.
pub async fn check_head(call: &Call, bucket: &BucketInfo, object: &ObjectInfo) -> S3Result<()> {
    let is_customers = envelope::stored(&object.meta)?.is_some_and(|stored| stored.method.kind() == SseKind::Customer);
    if is_customers || request::is_present(&call.parts.headers) {
        Envelope::of_target(call, bucket).unwrap(&object.meta).await?;
    }
    Ok(())
}

/// Adds the response headers that say how an object or upload is encrypted.
pub fn describe(out: &mut HeaderMap, call: &Call, meta: &ObjectMeta) {
    let Ok(Some(stored)) = envelope::stored(meta) else { return };
    let method = stored.method;
    match method.kind() {
        SseKind::S3 => set(out, request::METHOD, request::AES256),
        SseKind::Kms => {
            let default = || key_id::arn(&call.gateway.config.region, DEFAULT_KEY);
            set(out, request::METHOD, request::AWS_KMS);
            set(out, request::KEY_ID, &if method.key_id.is_empty() { default() } else { method.key_id });
            if call.parts.headers.contains_key(request::CONTEXT) {
                set(out, request::CONTEXT, &method.context);
            }
            if method.bucket_key {
                set(out, request::BUCKET_KEY, "true");
            }
        }
        SseKind::Customer => {
            set(out, OWN.algorithm, request::AES256);
            if let Some(sum) = call.parts.headers.get(OWN.key_md5) {
                out.insert(OWN.key_md5, sum.clone());
            }
        }
    }
}
