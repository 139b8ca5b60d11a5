//! MinIO drops the slashes with which a key begins, and so does `compatibility = "minio"`.
//!
//! Invariant: an object that is stored under such a key stays reachable. Otherwise a client that deletes what it has
//! listed as `/a` would delete `a`.

use client::error::ObjectError;
use proto::rows::BucketKind;
use types::names::{BucketName, ObjectKey};

use crate::errors::S3Result;
use crate::gateway::Gateway;

/// Changes `key` into the one that the request is authorized for and carried out on.
pub async fn resolve(gateway: &Gateway, bucket: &str, key: &mut String) -> S3Result<()> {
    let bare = key.trim_start_matches('/');
    let has_slashes = !bare.is_empty() && bare.len() < key.len();
    if has_slashes && gateway.config.is_like_minio() && !Box::pin(is_stored(gateway, bucket, key)).await? {
        *key = bare.to_owned();
    }
    Ok(())
}

async fn is_stored(gateway: &Gateway, bucket: &str, key: &str) -> S3Result<bool> {
    let (Ok(name), Ok(key)) = (BucketName::new(bucket), ObjectKey::new(key)) else { return Ok(false) };
    let found = match gateway.objects.bucket(&name).await {
        Ok(bucket) if bucket.kind == BucketKind::Tree => return Ok(false),
        Ok(bucket) => gateway.objects.head_version(&bucket, &key, None).await,
        Err(error) => Err(error),
    };
    match found {
        Ok(_) | Err(ObjectError::DeleteMarker { .. }) => Ok(true),
        Err(ObjectError::NoSuchKey | ObjectError::NoSuchBucket) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
