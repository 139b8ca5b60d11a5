//! The handler that takes a bucket out of the trash. Under another name, its own policy must follow it.

use admin_api::buckets::{RestoreBucket, RestoredBucket};
use admin_api::error::{ApiError, ApiResult};
use admin_api::outcome::{Disposition, Outcome, RenamedPolicies, RestorePreview};
use admin_api::routes::Handle;
use client::error::ObjectError;
use client::object::api::BucketInfo;
use proto::bucket::{SettingEntry, SettingKind};
use s3_gateway::operations::bucket::rename::Rename;
use types::names::BucketName;

use super::AdminCall;
use super::buckets::{LOG, bucket_name, refused, select};
use super::errors::object_error;
use super::trash::id;

impl Handle<RestoreBucket> for AdminCall {
    async fn handle(&self, request: RestoreBucket) -> ApiResult<Outcome<RestorePreview, RestoredBucket>> {
        let found = select(self.objects().list_trash().await.map_err(object_error)?, &request.bucket)?;
        let number = found.bucket.id;
        let was = &found.bucket.name;
        let rename = Rename {
            old: found.bucket.name_in_policies(),
            new: if request.new_name.is_empty() { was } else { &request.new_name },
        };
        let name = bucket_name(rename.new)?;
        let id = id(number.0);
        let feature_level = self.objects().cluster().await.map_err(object_error)?.feature_level;
        let mut settings = Some(Vec::new());
        let mut policies = None;
        if rename.new != was {
            let stored = self.objects().trashed_settings(number.0).await.map_err(object_error)?;
            settings = stored.map(|stored| rename.settings(&stored, feature_level));
            policies = Some(self.policies_of_source(rename).await?);
        }
        if request.dry_run {
            if found.is_purging {
                return Err(ApiError::conflict("the bucket is being purged, a part of it is gone"));
            }
            self.check_name_is_free(&name).await?;
            let policies = describe(policies, settings.as_deref());
            return Ok(Outcome::Preview(RestorePreview { id, name: rename.new.to_owned(), policies }));
        }
        let restored = self.objects().restore_bucket_with(number.0, Some(&name), settings.clone().unwrap_or_default());
        let restored = restored.await.map_err(|error| refused(error, rename.new))?;
        self.undelete_claim(&restored).await?;
        let BucketInfo { owner, .. } = restored;
        let by = &self.caller;
        tracing::info!(target: LOG, user = %by.user, access_key = %by.access_key, bucket = %was, %id,
            name = %rename.new, "a bucket was restored from the trash");
        let settings = match settings {
            Some(settings) => settings,
            None => self.rename_afterwards(rename, &name, feature_level).await?,
        };
        Ok(Outcome::Done(RestoredBucket {
            id,
            name: rename.new.to_owned(),
            was: was.clone(),
            owner,
            state: Disposition::Restored,
            policies: describe(policies, Some(&settings)),
        }))
    }
}

impl AdminCall {
    async fn check_name_is_free(&self, name: &BucketName) -> ApiResult<()> {
        match self.objects().bucket(name).await {
            Ok(_) => Err(refused(ObjectError::BucketAlreadyExists, name.as_str())),
            Err(ObjectError::NoSuchBucket) => Ok(()),
            Err(error) => Err(object_error(error)),
        }
    }

    /// Changes the bucket's settings for its new name right after the restore. This is needed below the feature level
    /// at which the restore command can carry settings.
    async fn rename_afterwards(
        &self,
        rename: Rename<'_>,
        name: &BucketName,
        feature_level: u64,
    ) -> ApiResult<Vec<SettingEntry>> {
        let change = async {
            let bucket = self.objects().bucket(name).await?;
            let settings = rename.settings(&bucket.settings, feature_level);
            if !settings.is_empty() {
                self.objects().configure(&bucket, settings.clone()).await?;
            }
            Ok(settings)
        };
        change.await.map_err(|error: ObjectError| {
            let why = format!(
                "the bucket is restored, but its policy may still name {}; store it again: {error}",
                rename.old
            );
            ApiError::unavailable(why)
        })
    }
}

/// Adds whether the bucket policy is among the changed settings, if those are known.
fn describe(policies: Option<RenamedPolicies>, changed: Option<&[SettingEntry]>) -> Option<RenamedPolicies> {
    let policy_rewritten = changed.map(|changed| changed.iter().any(|entry| entry.kind() == SettingKind::Policy));
    policies.map(|policies| RenamedPolicies { policy_rewritten, ..policies })
}
