//! Buckets in the trash: whole buckets are moved there, restored, or purged.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use proto::bucket::SettingEntry;
use proto::keys::partition_of;
use proto::operations::Body as CommandBody;
use proto::outcome::Outcome;
use proto::trash::{AskTrashedSettings, PurgeBucket, RestoreBucket, TrashBucket, TrashEntry};
use proto::{ask, level};
use types::names::BucketName;

use super::api::{BucketInfo, TrashedBucket};
use super::settings::BucketSettings;
use super::{Objects, convert};
use crate::error::ObjectError;

fn trashed(entry: TrashEntry) -> TrashedBucket {
    TrashedBucket {
        trashed_ms: entry.row.trashed_ms,
        keep_until_ms: entry.row.keep_until_ms,
        is_purging: entry.row.purging,
        objects: entry.objects,
        bytes: entry.bytes,
        has_more: entry.more,
        bucket: convert::bucket(entry.row.bucket),
    }
}

/// The bucket of an outcome; its object counts are zero.
fn trashed_now(outcome: Box<Outcome>) -> Result<TrashedBucket, ObjectError> {
    let row =
        outcome.trashed.map(|row| *row).ok_or_else(|| ObjectError::Unavailable("outcome without a bucket".into()))?;
    Ok(trashed(TrashEntry { row, ..TrashEntry::default() }))
}

impl Objects {
    /// Moves a bucket with all its contents to the trash, where it is kept for `keep`. From then on it is inaccessible,
    /// and its name is free.
    ///
    /// Fails with `NoSuchBucket` if there is no such bucket, or with `Trash` if the cluster's feature level has no
    /// trash yet.
    #[boxed(?Send)]
    pub async fn trash_bucket(&self, name: &BucketName, keep: Duration) -> Result<TrashedBucket, ObjectError> {
        self.forget_bucket(name.as_str());
        let bucket = self.bucket(name).await?;
        let keep_ms = u64::try_from(keep.as_millis()).unwrap_or(u64::MAX);
        let body = CommandBody::TrashBucket(TrashBucket { name: bucket.stored_name().to_owned(), keep_ms });
        let outcome = self.0.meta.command(partition_of(bucket.id), body).await;
        self.bucket_changed(name.as_str());
        trashed_now(outcome?)
    }

    /// What is in the trash, by number.
    #[boxed(?Send)]
    pub async fn list_trash(&self) -> Result<Vec<TrashedBucket>, ObjectError> {
        let trash = self.0.meta.query(ask::Trash).await?;
        Ok(trash.into_iter().map(trashed).collect())
    }

    /// Takes a bucket out of the trash, under the name it had or another one.
    ///
    /// # Errors
    /// `NoSuchBucket` (it is not in the trash), `BucketAlreadyExists` (the name is taken), `Trash`
    /// (it is being purged).
    #[boxed(?Send)]
    pub async fn restore_bucket(&self, id: u64, name: Option<&BucketName>) -> Result<BucketInfo, ObjectError> {
        self.restore_bucket_with(id, name, Vec::new()).await
    }

    /// The settings of a bucket in the trash; `None` if the cluster's feature level cannot tell them.
    #[boxed(?Send)]
    pub async fn trashed_settings(&self, id: u64) -> Result<Option<BucketSettings>, ObjectError> {
        if !self.has_level(level::RESTORED_SETTINGS).await? {
            return Ok(None);
        }
        let settings = self.0.meta.query(ask::TrashedSettings(AskTrashedSettings { bucket: id })).await?;
        Ok(Some(BucketSettings::new(settings)))
    }

    /// Like [`Objects::restore_bucket`], and fails in the same cases, but also replaces settings in the same step.
    #[boxed(?Send)]
    pub async fn restore_bucket_with(
        &self,
        id: u64,
        name: Option<&BucketName>,
        settings: Vec<SettingEntry>,
    ) -> Result<BucketInfo, ObjectError> {
        let name = name.map(|name| name.as_str().to_owned()).unwrap_or_default();
        let body = CommandBody::RestoreBucket(RestoreBucket { bucket: id, name, settings });
        let outcome = self.0.meta.command(partition_of(id), body).await?;
        let row = outcome
            .bucket
            .map(|row| *row)
            .ok_or_else(|| ObjectError::Unavailable("outcome without a bucket".into()))?;
        self.bucket_changed(&row.name);
        Ok(convert::bucket(row))
    }

    /// Purges a bucket from the trash: removal of its contents starts now.
    ///
    /// # Errors
    /// `NoSuchBucket` (it is not in the trash).
    #[boxed(?Send)]
    pub async fn purge_bucket(&self, id: u64) -> Result<TrashedBucket, ObjectError> {
        let body = CommandBody::PurgeBucket(PurgeBucket { bucket: id });
        trashed_now(self.0.meta.command(partition_of(id), body).await?)
    }
}
