//! MinIO's `metadata=true`, with which a listing shows the metadata and tags of the objects that the caller may read.

use client::error::ObjectError;
use client::object::api::{BucketInfo, ObjectInfo, ObjectSummary};
use client::object::version_id;
use futures_util::{StreamExt, TryStreamExt, stream};
use s3_client::xml::write::Writer;
use types::names::ObjectKey;

use crate::authorization::permissions;
use crate::errors::S3Result;
use crate::operations::call::Call;
use crate::operations::encryption;
use crate::protocol::operation::Operation;
use crate::protocol::{minio, tags};

const LOOKUPS_AT_ONCE: usize = 32;

/// The further elements of each row of a page. It is empty unless the request has asked for them.
#[derive(Default)]
pub(super) struct ListedMetadata(Vec<Writer>);

impl ListedMetadata {
    /// A row is an object and, in a listing of versions, its version id.
    pub async fn read<'a>(
        call: &Call,
        bucket: &BucketInfo,
        rows: impl Iterator<Item = (&'a ObjectSummary, Option<&'a str>)>,
    ) -> S3Result<ListedMetadata> {
        if !call.gateway.config.is_like_minio() || call.target.query.get("metadata") != Some("true") {
            return Ok(ListedMetadata::default());
        }
        let lookups = stream::iter(rows).map(|(listed, id)| elements(call, bucket, listed, id));
        lookups.buffered(LOOKUPS_AT_ONCE).try_collect().await.map(ListedMetadata)
    }

    pub fn write(&self, document: &mut Writer, row_index: usize) {
        if let Some(elements) = self.0.get(row_index) {
            document.append(elements);
        }
    }
}

async fn elements(call: &Call, bucket: &BucketInfo, listed: &ObjectSummary, id: Option<&str>) -> S3Result<Writer> {
    let mut out = Writer::fragment();
    let version = id.and_then(|id| version_id::parse(bucket, id));
    let object = match call.gateway.objects.head_version(bucket, &ObjectKey::new(&listed.key)?, version).await {
        Err(ObjectError::NoSuchKey | ObjectError::NoSuchVersion | ObjectError::DeleteMarker { .. }) => return Ok(out),
        object => object?,
    };
    let allows = |operation| {
        let need = permissions::on_key(operation, Some(&listed.key), id, &call.parts.headers);
        call.also_allows(bucket, &need, &object.meta)
    };
    if allows(Operation::HeadObject) && encryption::check_head(call, bucket, &object).await.is_ok() {
        write_metadata(&mut out, &object);
    }
    if !object.meta.tags.is_empty() && allows(Operation::GetObjectTagging) {
        out.text("UserTags", &tags::header(&object.meta.tags));
    }
    Ok(out)
}

fn write_metadata(out: &mut Writer, object: &ObjectInfo) {
    // A header's name may have characters that an element's name cannot.
    let fits_xml = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    out.open("UserMetadata");
    for (name, value) in object.meta.user.iter().filter(|(name, _)| fits_xml(name)) {
        out.text(&minio::metadata_header(name), value);
    }
    if !object.meta.content.contains_key("content-type") {
        out.text("content-type", "binary/octet-stream");
    }
    for (name, value) in object.meta.content.iter().filter(|(name, _)| fits_xml(name)) {
        out.text(name, value);
    }
    out.close("UserMetadata");
}
