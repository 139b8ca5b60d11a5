//! What PutObject, PostObject, CopyObject and multipart uploads share: the metadata that a request asks for, and the
//! headers that describe what was stored.

use client::object::api::{BucketInfo, ObjectInfo};
use client::object::metadata::ObjectMeta;
use client::object::version_id::NULL_ID;
use http::HeaderMap;
use http::header::USER_AGENT;
use proto::bucket::SettingKind;
use proto::class;
use proto::remote::replication::{REPLICA_FIELD, REPLICATION_HEADER};

use super::{acl, object_lock};
use crate::errors::{Code, S3Error, S3Result};
use crate::operations::call::Call;
use crate::operations::encryption;
use crate::operations::settings::lifecycle;
use crate::protocol::headers::{IMPORTED_METADATA_MAX, MetadataRules, USER_METADATA_MAX};
use crate::protocol::reply::Reply;
use crate::protocol::{headers, tags};

/// Everything that a write stores besides its bytes and their checksums.
pub async fn requested_meta(call: &Call, bucket: &BucketInfo) -> S3Result<ObjectMeta> {
    let mut meta = headers::object_meta(&call.parts.headers, &bucket.owner, metadata_rules(call))?;
    if !is_from_replication(&call.parts.headers) {
        meta.user.remove(REPLICA_FIELD);
    }
    acl::for_new_object(call, bucket, &mut meta).await?;
    meta.tags = tags::requested(&call.parts.headers)?;
    if !call.is_import() {
        tags::refuse_reserved(&meta.tags, call.gateway.config.compatibility)?;
    }
    meta.lock = object_lock::requested(call).await?;
    // An archive class exists only where an operator has made one.
    if let Some(number) = class::number(&meta.storage_class).filter(|number| class::is_archive(*number)) {
        let cluster = call.gateway.objects.cluster().await?;
        if class::redundancy(&cluster, &meta.storage_class).is_none() && class::remote(&cluster, number).is_none() {
            return Err(S3Error::from(Code::InvalidStorageClass).field("StorageClassRequested", meta.storage_class));
        }
    }
    Ok(meta)
}

/// Adds the headers of a new object.
pub fn created(mut reply: Reply, call: &Call, bucket: &BucketInfo, object: &ObjectInfo) -> Reply {
    if object.version != NULL_ID {
        headers::set(&mut reply.headers, "x-amz-version-id", &object.version);
    }
    encryption::describe(&mut reply.headers, call, &object.meta);
    lifecycle::expiration_header(&mut reply.headers, bucket, object);
    reply
}

/// A rename or an append needs its object here, and while a bucket follows another store it may still lie there.
pub fn refuse_while_following(bucket: &BucketInfo) -> S3Result<()> {
    let why = "Renames and appends must wait until the bucket's migration has ended.";
    bucket.settings.get(SettingKind::Source).map_or(Ok(()), |_| Err(S3Error::new(Code::InvalidBucketState, why)))
}

fn metadata_rules(call: &Call) -> MetadataRules {
    MetadataRules {
        dialect: call.metadata_dialect(),
        size_max: if call.is_import() { IMPORTED_METADATA_MAX } else { USER_METADATA_MAX },
    }
}

/// Whether this write comes from another cluster's replication. A client's write must be replicated even if it has the
/// metadata of a replicated version. The release 6211faea does not send the replication header, and is recognised by
/// sending no `User-Agent`, unlike S3's clients.
fn is_from_replication(headers: &HeaderMap) -> bool {
    headers.contains_key(REPLICATION_HEADER) || !headers.contains_key(USER_AGENT)
}
