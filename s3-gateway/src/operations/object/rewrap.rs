//! UpdateObjectEncryption: a version's data key is wrapped anew, and its bytes stay as they are.

use client::object::api::ObjectInfo;
use proto::encryption::{SseKind, SseMethod};
use proto::version::ObjectUpdate;
use s3_client::xml::read::{Element, Limits};

use super::versioning;
use crate::errors::{Code, S3Error, S3Result};
use crate::operations::call::Call;
use crate::operations::encryption::envelope::{self, Envelope};
use crate::operations::encryption::key_id;
use crate::protocol::reply::Reply;

const DOCUMENT: Limits = Limits { bytes: 16 << 10, elements: 32 };

/// `PUT /BUCKET/KEY?encryption`: wraps the data key of a version with another KMS key.
pub async fn object(call: &mut Call) -> S3Result<Reply> {
    let bucket = call.bucket().await?;
    let method = read_update(&call.document("ObjectEncryption", &DOCUMENT).await?)?;
    let envelope = Envelope::of_target(call, &bucket);
    let rewrap = async |object: &ObjectInfo| {
        let unsupported = || S3Error::new(Code::InvalidRequest, "Only objects with SSE-S3 or SSE-KMS can be updated.");
        let old = envelope::stored(&object.meta)?.filter(|old| old.method.kind() != SseKind::Customer);
        let method = SseMethod { context: old.ok_or_else(unsupported)?.method.context, ..method.clone() };
        let key = envelope.unwrap(&object.meta).await?.ok_or_else(unsupported)?;
        Ok(ObjectUpdate { encryption: Some(envelope.wrap(method, &key).await?), ..ObjectUpdate::default() })
    };
    versioning::update_with(call, &bucket, rewrap).await
}

fn read_update(root: &Element) -> S3Result<SseMethod> {
    let invalid = |why: &'static str| S3Error::new(Code::InvalidRequest, why);
    let kms = root.child("SSE-KMS").ok_or_else(|| invalid("The new encryption type must be SSE-KMS."))?;
    let arn = kms.child_text("KMSKeyArn").map(str::trim).filter(|id| id.starts_with("arn:") && id.contains(":key/"));
    Ok(SseMethod {
        kind: SseKind::Kms.into(),
        key_id: key_id::checked("KMSKeyArn", arn.ok_or_else(|| invalid("KMSKeyArn must be the ARN of a KMS key."))?)?,
        context: String::new(),
        bucket_key: kms
            .value("BucketKeyEnabled")
            .map_err(|_| invalid("BucketKeyEnabled must be true or false."))?
            .unwrap_or(false),
    })
}
