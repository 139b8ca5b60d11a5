//! Handlers for clones of buckets. The leader of the metadata fills a clone; these begin it, watch it and cancel it.

use admin_api::bucket_snapshots::{BucketClone, CancelBucketClone, CloneBucket, GetBucketClone};
use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use client::error::ObjectError;
use client::meta::MetaError;
use client::object::api::BucketInfo;
use client::object::copies;
use proto::bucket::{SettingEntry, SettingKind};
use proto::bucket_copy::BucketCopy;
use proto::bucket_snapshot::{self, CancelClone, CloneRow};
use proto::level;
use proto::refusal::Refusal;
use proto::rows::BucketKind;
use proto::tree::errno::Errno;
use s3_gateway::operations::bucket::rename::Rename;

use super::AdminCall;
use super::buckets::{bucket_name, refused};
use super::errors::{meta_error, object_error};
use super::resources::bucket_arn;
use super::trash::id;
use super::trees::tree_error;

/// A file has an inode, a dentry, a place in its directory's order, and at least one piece.
const ROWS_OF_FILE: u64 = 4;

impl Handle<CloneBucket> for AdminCall {
    async fn handle(&self, request: CloneBucket) -> ApiResult<BucketClone> {
        let source = self.clone_source(&request.bucket).await?;
        let name = bucket_name(&request.name)?;
        self.require(self.action(), &bucket_arn(name.as_str()))?;
        let mut policies =
            self.policies_of_source(Rename { old: source.name_in_policies(), new: &request.name }).await?;
        let feature_level = self.objects().cluster().await.map_err(object_error)?.feature_level;
        let settings = settings_of_clone(&source, &request, feature_level);
        policies.policy_rewritten = Some(settings.iter().any(|entry| entry.kind() == SettingKind::Policy));
        let with_policies = |clone| BucketClone { policies: Some(policies), ..clone };
        let has_lock = source.has_lock && !request.without_locks;
        match self.clone_named(&request.name).await? {
            Some(row)
                if (row.source, &row.snapshot, row.bucket.has_lock) == (source.id.0, &request.snapshot, has_lock) =>
            {
                return Ok(with_policies(progress(&row)));
            }
            Some(_) => return Err(name_taken(&request.name)),
            None if request.dry_run => return self.preview_clone(&source, request).await.map(with_policies),
            None => {}
        }
        if request.snapshot.is_none() {
            self.flush_mounts_of(&source).await?;
        }
        let clone = bucket_snapshot::CloneBucket {
            source: source.id.0,
            generation: source.generation,
            snapshot: request.snapshot.clone(),
            name: request.name.clone(),
            settings,
        };
        let number = self.objects().begin_clone(clone).await.map_err(|error| refusal_of_clone(error, &request))?;
        self.clone_progress(&request.name, &id(number)).await.map(with_policies)
    }
}

impl Handle<GetBucketClone> for AdminCall {
    async fn handle(&self, request: GetBucketClone) -> ApiResult<BucketClone> {
        for name in [&request.bucket, &request.name] {
            self.require(self.action(), &bucket_arn(name))?;
        }
        self.require_level(level::BUCKET_SNAPSHOTS).await?;
        self.clone_progress(&request.name, &request.id).await
    }
}

impl Handle<CancelBucketClone> for AdminCall {
    async fn handle(&self, CancelBucketClone { bucket, name, dry_run }: CancelBucketClone) -> ApiResult<BucketClone> {
        let source = self.clone_source(&bucket).await?;
        self.require(self.action(), &bucket_arn(&name))?;
        let missing = || ApiError::not_found(format!("no clone {name:.100} is being filled from {bucket}"));
        let row = self.clone_named(&name).await?.filter(|row| row.source() == source.id).ok_or_else(missing)?;
        if dry_run {
            return Ok(progress(&row));
        }
        match self.objects().cancel_clone(CancelClone { name: name.clone(), bucket: row.bucket.id }).await {
            Ok(()) => Ok(progress(&row)),
            Err(MetaError::Refused { refusal: Refusal::NoBucket, .. }) => Err(missing()),
            Err(error) => Err(meta_error(error)),
        }
    }
}

impl AdminCall {
    /// Makes the mounts of a tree commit the changes that they have completed locally.
    pub(super) async fn flush_mounts_of(&self, bucket: &BucketInfo) -> ApiResult<()> {
        if bucket.kind == BucketKind::Flat {
            return Ok(());
        }
        self.tree_of(bucket.clone())?.client.flush_mounts().await.map(drop).map_err(tree_error(&bucket.name))
    }

    async fn clone_source(&self, name: &str) -> ApiResult<BucketInfo> {
        let source = self.bucket(name).await?;
        self.require_level(level::BUCKET_SNAPSHOTS).await.map(|()| source)
    }

    pub(super) async fn clone_named(&self, name: &str) -> ApiResult<Option<CloneRow>> {
        Ok(self.objects().clones().await.map_err(meta_error)?.into_iter().find(|row| row.bucket.name == name))
    }

    async fn clone_progress(&self, name: &str, wanted: &str) -> ApiResult<BucketClone> {
        let is_wanted = |number: u64, owner: &str| id(number) == wanted && self.reaches(owner);
        if let Some(row) = self.clone_named(name).await?.filter(|row| is_wanted(row.bucket.id, &row.bucket.owner)) {
            return Ok(progress(&row));
        }
        match self.bucket_if_any(name).await? {
            Some(bucket) if is_wanted(bucket.id.0, &bucket.owner) => Ok(BucketClone {
                name: bucket.name,
                id: id(bucket.id.0),
                done: true,
                bytes: 0,
                share: 1.0,
                policies: None,
            }),
            _ => Err(ApiError::not_found(format!("the clone {name:.100} was cancelled or deleted"))),
        }
    }

    async fn preview_clone(&self, source: &BucketInfo, request: CloneBucket) -> ApiResult<BucketClone> {
        if self.bucket_if_any(&request.name).await?.is_some() {
            return Err(name_taken(&request.name));
        }
        let known = self.objects().snapshots(source.id).await.map_err(meta_error)?.snapshots;
        match request.snapshot.filter(|name| known.iter().all(|snapshot| snapshot.name != *name)) {
            Some(missing) => Err(no_snapshot(&source.name, &missing)),
            None => Ok(BucketClone { name: request.name, ..BucketClone::default() }),
        }
    }

    pub(super) async fn bucket_if_any(&self, name: &str) -> ApiResult<Option<BucketInfo>> {
        let Ok(valid) = bucket_name(name) else { return Ok(None) };
        self.objects().forget_bucket(name);
        match self.objects().bucket(&valid).await {
            Err(ObjectError::NoSuchBucket) => Ok(None),
            found => found.map(Some).map_err(object_error),
        }
    }
}

pub(super) fn progress(row: &CloneRow) -> BucketClone {
    let rows_of_each = if row.bucket.kind() == BucketKind::Tree { ROWS_OF_FILE } else { 1 };
    let share = row.copied_rows as f64 / row.totals.objects.saturating_mul(rows_of_each).max(1) as f64;
    BucketClone {
        name: row.bucket.name.clone(),
        id: id(row.bucket.id),
        done: false,
        bytes: row.totals.bytes,
        share: share.min(0.99),
        policies: None,
    }
}

pub(super) fn no_snapshot(bucket: &str, name: &str) -> ApiError {
    ApiError::not_found(format!(
        "there is no snapshot {bucket}@{name:.300}; list them with: bixi bucket snapshots {bucket}"
    ))
}

fn settings_of_clone(source: &BucketInfo, request: &CloneBucket, feature_level: u64) -> Vec<SettingEntry> {
    let mut settings = source.settings.entries();
    settings.retain(|entry| entry.kind() != SettingKind::ObjectLock || !request.without_locks);
    copies::settings_of(&BucketCopy {
        source_name: source.name_in_policies(),
        name: &request.name,
        settings: &settings,
        source_settings: Some(&settings),
        is_of_past: request.snapshot.is_some(),
        feature_level,
    })
}

fn refusal_of_clone(error: MetaError, request: &CloneBucket) -> ApiError {
    match (&error, &request.snapshot) {
        (MetaError::Refused { refusal: Refusal::BucketExists, .. }, _) => name_taken(&request.name),
        (MetaError::Refused { refusal: Refusal::Tree(Errno::NotFound), .. }, Some(name)) => {
            no_snapshot(&request.bucket, name)
        }
        (MetaError::Refused { refusal: Refusal::Replaced, .. }, _) => {
            ApiError::unavailable(format!("the settings of {} have just changed; try again", request.bucket))
        }
        (MetaError::Refused { refusal: Refusal::Quota, text }, _) => {
            ApiError::new(409, "QuotaExceeded", format!("the clone would exceed the quota of {text}"))
        }
        _ => refused(error.into(), &request.bucket),
    }
}

fn name_taken(name: &str) -> ApiError {
    ApiError::conflict(format!("the name {name} is taken; give the clone another one"))
}
