//! Renames of objects, and appends to them. Both name an object that was read, and fail with `Replaced` if it has changed since.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use proto::level;
use proto::object_edits::{AppendObject, RenameObject, SeenAccess, SeenObject};
use proto::operations::Body;
use proto::query::AskObject;
use proto::rows::RenameToken;
use types::names::ObjectKey;

use super::api::{BucketInfo, ObjectInfo, WriteConditions};
use super::{Objects, committed, convert};
use crate::blob::writer::BlobWriter;
use crate::error::ObjectError;

/// The terms of a rename, besides its two keys.
#[derive(Default)]
pub struct Renaming {
    /// The conditions on the new key.
    pub conditions: WriteConditions,
    /// The object's data key, wrapped for the new key; empty if it is not encrypted.
    pub encryption: Bytes,
    pub token: Option<RenameToken>,
}

impl Objects {
    /// The current object of a key, if it has one. That of a flat bucket cannot be read: its blobs are not listed, because
    /// appends leave thousands.
    #[boxed(?Send)]
    pub async fn head_to_edit(&self, bucket: &BucketInfo, key: &ObjectKey) -> Result<Option<ObjectInfo>, ObjectError> {
        let ask = AskObject { blobs_up_to_size: Some(0), wants_only_ends: true, ..AskObject::default() };
        match self.look_up(bucket, key, ask).await {
            Err(ObjectError::NoSuchKey | ObjectError::DeleteMarker { .. }) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Makes `source` the object of `key`, and deletes its old key, in one step.
    #[boxed(?Send)]
    pub async fn rename(
        &self,
        bucket: &BucketInfo,
        source: &ObjectInfo,
        key: &ObjectKey,
        terms: Renaming,
    ) -> Result<ObjectInfo, ObjectError> {
        let command = Body::RenameObject(RenameObject {
            source: self.seen(source).await?,
            key: key.as_str().to_owned(),
            conditions: convert::conditions(&terms.conditions),
            encryption: terms.encryption,
            token: terms.token.map(Box::new),
        });
        committed(bucket, key, self.command_in(bucket, &command).await?.object)
    }

    /// Commits what was written as the end of `object`, which then has this ETag and these checksums.
    #[boxed(?Send)]
    pub async fn append(
        &self,
        bucket: &BucketInfo,
        object: &ObjectInfo,
        writer: BlobWriter,
        etag: String,
        checksums: &BTreeMap<String, String>,
    ) -> Result<ObjectInfo, ObjectError> {
        let key = ObjectKey::new(&object.key).map_err(|error| ObjectError::Invalid(error.to_string()))?;
        // The pins keep the chunks from being reclaimed until the command is applied.
        let (body, _pins) = writer.finish().await?;
        let append =
            AppendObject { target: self.seen(object).await?, body, etag, checksums: convert::pairs(checksums) };
        committed(bucket, &key, self.command_in(bucket, &Body::AppendObject(append)).await?.object)
    }

    async fn seen(&self, object: &ObjectInfo) -> Result<SeenObject, ObjectError> {
        Ok(SeenObject {
            version: object.reference.clone(),
            etag: object.meta.etag.clone(),
            encryption: object.meta.encryption.clone(),
            storage_class: object.meta.storage_class.clone(),
            access: self.seen_access(object).await?,
        })
    }

    pub(super) async fn seen_access(&self, object: &ObjectInfo) -> Result<Option<Box<SeenAccess>>, ObjectError> {
        let access = || Box::new(SeenAccess { tags: convert::pairs(&object.meta.tags), acl: object.meta.acl.clone() });
        Ok(self.has_level(level::JUDGED_EDITS).await?.then(access))
    }
}

impl ObjectInfo {
    /// The part number with which appended bytes are encrypted. A reader requires that the numbers rise.
    pub fn next_encrypted_part(&self) -> u32 {
        self.body.last_encrypted_part() + 1
    }
}
