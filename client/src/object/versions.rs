//! Operations on versions: list, delete, update, and copy by reference.

use async_recursion::async_recursion as boxed;
use proto::keys::partition_of;
use proto::meta::DeleteObject;
use proto::migration::{AskTombstones, is_imported};
use proto::operations::Body as CommandBody;
use proto::outcome::ObjectDeleted;
use proto::query::AskVersions;
use proto::rows::{BucketKind, Versioning};
use proto::version::{CopyObject, NULL, ObjectUpdate, SHARED_BLOBS_MAX, UpdateObject};
use proto::{ask, class, level};
use types::names::ObjectKey;

use super::api::{BucketInfo, ListQuery, ObjectInfo, ObjectSummary, WriteConditions};
use super::metadata::ObjectMeta;
use super::version_id::{self, NULL_ID};
use super::{Objects, committed, convert};
use crate::error::ObjectError;

#[derive(Clone, Debug, Default)]
pub struct Deletion {
    /// Removes this version for good. Without one, a bucket with versions gets a delete marker.
    pub version: Option<u64>,
    /// Conditions on that version, or on the current object.
    pub conditions: WriteConditions,
    /// The caller has the right to bypass governance retention, and asks to.
    pub bypass_governance: bool,
    /// The delete marker is a replica of one in another store.
    pub is_replica: bool,
}

#[derive(Clone, Debug)]
pub struct Deleted {
    pub existed: bool,
    /// The id of the delete marker that was added or removed.
    pub marker: Option<String>,
}

/// One row of a listing of versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionSummary {
    /// What a plain listing shows.
    pub object: ObjectSummary,
    pub version: String,
    /// No newer version exists.
    pub is_latest: bool,
    pub delete_marker: bool,
}

#[derive(Clone, Debug, Default)]
pub struct VersionsPage {
    /// By key, newest first.
    pub versions: Vec<VersionSummary>,
    /// In byte order.
    pub common_prefixes: Vec<String>,
    /// The key marker and the version marker of the next page, if there is one.
    pub next: Option<(String, String)>,
}

impl Objects {
    /// Whether the bucket remembers deletes from a migration, or the cluster's feature level cannot tell.
    #[boxed(?Send)]
    pub async fn may_have_tombstones(&self, bucket: &BucketInfo) -> Result<bool, ObjectError> {
        if !self.has_level(level::FRESH_FOLLOWING).await? {
            return Ok(true);
        }
        Ok(self.0.meta.query(ask::HasTombstones(AskTombstones { bucket: bucket.id.0 })).await?)
    }

    /// Deletes a key or a version; a missing one is fine unless a condition asks for it.
    ///
    /// # Errors
    /// `NoSuchBucket`, `PreconditionFailed`, `Locked`.
    #[boxed(?Send)]
    pub async fn delete(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        deletion: &Deletion,
    ) -> Result<Deleted, ObjectError> {
        // A cluster that knows no versions yet has only null versions.
        let is_plain = deletion.version == Some(NULL) && !self.has_level(level::S3_SETTINGS).await?;
        let version = deletion.version.filter(|_| !is_plain);
        let command = CommandBody::DeleteObject(DeleteObject {
            bucket: bucket.id.0,
            key: key.as_str().to_owned(),
            conditions: convert::conditions(&deletion.conditions),
            version,
            bypass_governance: deletion.bypass_governance && version.is_some(),
            is_replica: deletion.is_replica && self.has_level(level::REMOTES).await?,
        });
        let ObjectDeleted { existed, marker } = self.command_in(bucket, &command).await?.read();
        Ok(Deleted { existed, marker: marker.map(|row| version_id::format(bucket, row.id())) })
    }

    /// Changes the tags, access control list, key or lock of a version that was just read.
    ///
    /// # Errors
    /// `Replaced`, `Locked`.
    #[boxed(?Send)]
    pub async fn update(
        &self,
        bucket: &BucketInfo,
        object: &ObjectInfo,
        update: ObjectUpdate,
    ) -> Result<(), ObjectError> {
        let command = CommandBody::UpdateObject(UpdateObject { target: object.reference.clone(), update });
        self.command_in(bucket, &command).await.map(drop)
    }

    /// Whether an object's bytes lie in a remote, or its class sends them there.
    #[boxed(?Send)]
    pub async fn is_cold(&self, object: &ObjectInfo) -> Result<bool, ObjectError> {
        match class::number(&object.meta.storage_class) {
            Some(number @ 1..) if !object.body.has_cold_bytes() => {
                Ok(class::remote(&self.cluster().await?, number).is_some())
            }
            _ => Ok(object.body.has_cold_bytes()),
        }
    }

    /// Whether an object of `class` in `bucket` can share the stored bytes of `source`.
    #[boxed(?Send)]
    pub async fn can_share(&self, source: &ObjectInfo, bucket: &BucketInfo, class: &str) -> Result<bool, ObjectError> {
        // Other files are copied, so that the copy gets an MD5 and does not go cold with its source.
        if bucket.kind == BucketKind::Tree && source.reference.bucket == bucket.id.0 && source.body.has_cold_bytes() {
            return Ok(source.meta.storage_class == class && self.has_level(level::SHARED_COLD_BYTES).await?);
        }
        // A file of a tree bucket has no `first_blob`.
        Ok(source.reference.first_blob != 0
            && bucket.kind == BucketKind::Flat
            && partition_of(source.reference.bucket) == partition_of(bucket.id)
            && source.blob_count <= SHARED_BLOBS_MAX
            && source.meta.storage_class == class
            && self.has_level(level::S3_SETTINGS).await?)
    }

    /// Makes an object that shares the stored bytes and the parts of `source`; see [`Objects::can_share`].
    ///
    /// Fails with `Replaced` if the source has changed since it was read, and otherwise like [`Objects::put`].
    #[boxed(?Send)]
    pub async fn put_shared(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        source: &ObjectInfo,
        meta: ObjectMeta,
        conditions: &WriteConditions,
    ) -> Result<ObjectInfo, ObjectError> {
        let command = CommandBody::CopyObject(CopyObject {
            bucket: bucket.id.0,
            key: key.as_str().to_owned(),
            meta: convert::meta_row(&meta),
            source: source.reference.clone(),
            conditions: convert::conditions(conditions),
            file_etag: if bucket.kind == BucketKind::Tree { source.meta.etag.clone() } else { String::new() },
        });
        committed(bucket, key, self.command_in(bucket, &command).await?.object)
    }

    /// A page of versions. With a `version_marker` it begins among the versions of the key `query.after`.
    ///
    /// # Errors
    /// `NoSuchBucket`, `NoSuchVersion` (the marker).
    #[boxed(?Send)]
    pub async fn list_versions(
        &self,
        bucket: &BucketInfo,
        query: &ListQuery,
        version_marker: Option<&str>,
    ) -> Result<VersionsPage, ObjectError> {
        if bucket.versioning == Versioning::Unversioned {
            return self.list_null_versions(bucket, query).await;
        }
        self.list_numbered(bucket, query, version_marker, |_| true).await
    }

    /// [`Objects::list_versions`] without the versions that came from another store. A page may be empty and not the last.
    ///
    /// # Errors
    /// `NoSuchBucket`, `NoSuchVersion` (the marker).
    #[boxed(?Send)]
    pub async fn list_own_versions(
        &self,
        bucket: &BucketInfo,
        query: &ListQuery,
        version_marker: Option<&str>,
    ) -> Result<VersionsPage, ObjectError> {
        self.list_numbered(bucket, query, version_marker, |number| !is_imported(number)).await
    }

    async fn list_numbered(
        &self,
        bucket: &BucketInfo,
        query: &ListQuery,
        version_marker: Option<&str>,
        is_wanted: fn(u64) -> bool,
    ) -> Result<VersionsPage, ObjectError> {
        let below =
            version_marker.map(|id| version_id::parse(bucket, id).ok_or(ObjectError::NoSuchVersion)).transpose()?;
        let ask = AskVersions {
            objects: convert::listing(bucket, query),
            below,
            after_null: version_marker == Some(NULL_ID),
        };
        let view = self.query_in(bucket, ask::Versions(ask)).await?;
        let last = view.versions.last().filter(|last| last.object.key == view.next_after).map_or(0, |last| last.number);
        let versions = view.versions.into_iter().filter(|row| is_wanted(row.number)).map(|row| VersionSummary {
            version: version_id::format(bucket, if row.is_null { NULL } else { row.number }),
            object: convert::summary(row.object),
            is_latest: row.is_latest,
            delete_marker: row.delete_marker,
        });
        let next = view.truncated.then(|| (view.next_after, version_id::of_number(bucket, last)));
        Ok(VersionsPage { versions: versions.collect(), common_prefixes: view.prefixes, next })
    }

    async fn list_null_versions(&self, bucket: &BucketInfo, query: &ListQuery) -> Result<VersionsPage, ObjectError> {
        let page = self.list(bucket, query).await?;
        let null = |object| VersionSummary { object, version: NULL_ID.into(), is_latest: true, delete_marker: false };
        Ok(VersionsPage {
            versions: page.objects.into_iter().map(null).collect(),
            common_prefixes: page.common_prefixes,
            next: page.truncated.then(|| (page.next_after, NULL_ID.into())),
        })
    }
}
