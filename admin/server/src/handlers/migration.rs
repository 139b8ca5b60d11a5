//! Handlers that copy a bucket from another store, and that show and end its following.

use admin_api::error::{ApiError, ApiResult};
use admin_api::migration::{
    CheckMove, CheckSource, Compatibility, Following, FollowingList, GetCompatibility, ListFollowing, MigrateBucket,
    MigrationProgress, MoveReadiness, SourceSurvey, Unfollow, Unfollowed,
};
use admin_api::routes::Handle;
use proto::bucket::{SettingEntry, SettingKind};
use proto::level;
use proto::migration::{SEALED_FOR, SourceRow};
use proto::rows::BucketKind;
use s3_gateway::config::Dialect;
use s3_gateway::errors::S3Error;
use s3_gateway::migration::job::{JobRequest, MoveRequest};
use s3_gateway::migration::source::{Source, followed, moved_from};
use s3_gateway::migration::survey;
use types::names::BucketName;

use super::AdminCall;
use super::buckets::{bucket_name, refused};
use super::errors::{object_error, unavailable};
use super::migration_guard::{self, MoveGuard};

impl Handle<MigrateBucket> for AdminCall {
    async fn handle(&self, request: MigrateBucket) -> ApiResult<MigrationProgress> {
        let MigrateBucket { bucket, url, region, access_key, secret_key, ca_pem, run, follow, expiries, delete_source } =
            request;
        let objects = self.objects();
        let gateway = &self.parts.gateway;
        objects.needs_level(level::S3_SETTINGS, "migration").await.map_err(object_error)?;
        // The cached bucket may be stale: the `migrate` command has just set its versioning, perhaps through another
        // gateway.
        objects.forget_bucket(&bucket);
        let bucket = objects.bucket(&BucketName::new(&bucket).map_err(S3Error::from)?).await.map_err(object_error)?;
        if bucket.kind == BucketKind::Tree {
            return Err(ApiError::conflict(format!(
                "{} is a tree bucket here; only flat ones are migrated",
                bucket.name
            )));
        }
        let sealer = objects.accounts().sealer().await.map_err(object_error)?;
        let sealed_secret = sealer.seal(SEALED_FOR, secret_key.as_bytes()).into();
        let begun = match followed(&bucket) {
            Some(earlier) if earlier.url == url => earlier,
            // A bucket that follows another store can get a tombstone at any moment. In one that was moved from another
            // store, a client may delete that store's object and never see this one's.
            other => SourceRow {
                since_ms: self.now_ms(),
                began_without_tombstones: follow
                    && other.is_none()
                    && moved_from(&bucket).urls.iter().all(|earlier| *earlier == url)
                    && !objects.may_have_tombstones(&bucket).await.map_err(object_error)?,
                ..SourceRow::default()
            },
        };
        let since_ms = begun.since_ms;
        let row = SourceRow { url, region, access_key, sealed_secret, ca_pem, bucket: bucket.name.clone(), ..begun };
        let source = Source::new(gateway, &bucket.name, &row, secret_key.into())?.patient();
        let is_new = self.migrations.is_new(&bucket, run);
        if follow || is_new {
            source.check_is_another(gateway).await?;
        }
        if let Some(terms) = delete_source.as_ref().filter(|_| follow || is_new) {
            if follow || followed(&bucket).is_none_or(|followed| followed.url != row.url || followed.since_ms == 0) {
                return Err(ApiError::conflict(
                    "a bucket must follow the old store before its versions are deleted there",
                ));
            }
            let mut obstacles = self.handle(CheckMove { terms: terms.clone() }).await?.obstacles;
            obstacles.extend(survey::obstacles(&source, Some(&bucket)).await?);
            if !obstacles.is_empty() {
                return Err(ApiError::conflict(obstacles.join("; ")));
            }
            let mut stores = moved_from(&bucket);
            if !stores.urls.contains(&row.url) {
                stores.urls.push(row.url.clone());
                let mark = SettingEntry::new(SettingKind::MovedFrom, proto::encode(&stores));
                objects.configure(&bucket, vec![mark]).await.map_err(object_error)?;
            }
        }
        if !follow {
            let moving = delete_source.map(|terms| MoveRequest {
                quiet_since_ms: terms.quiet_since_ms,
                cluster: Box::new(MoveGuard::new(&self.parts.monitor, gateway.platform.clock(), terms)),
            });
            return Ok(self
                .migrations
                .poll(gateway, JobRequest { bucket, url: row.url, source, run, expiries, since_ms, moving }));
        }
        objects
            .configure(&bucket, vec![SettingEntry::new(SettingKind::Source, proto::encode(&row))])
            .await
            .map_err(object_error)?;
        Ok(MigrationProgress::default())
    }
}

impl Handle<CheckMove> for AdminCall {
    async fn handle(&self, CheckMove { terms }: CheckMove) -> ApiResult<MoveReadiness> {
        self.require_level(level::MOVES_IN_PLACE).await?;
        Ok(migration_guard::readiness(&self.parts.monitor.survey().await.map_err(unavailable)?, &terms))
    }
}

impl Handle<CheckSource> for AdminCall {
    async fn handle(&self, CheckSource { source, after }: CheckSource) -> ApiResult<SourceSurvey> {
        let MigrateBucket { bucket, url, region, access_key, secret_key, ca_pem, .. } = source;
        let gateway = &self.parts.gateway;
        let own = match self.any_bucket(&bucket).await {
            Err(error) if error.status == 404 => None,
            found => Some(found?),
        };
        let row = SourceRow { url, region, access_key, ca_pem, ..SourceRow::default() };
        let source = Source::new(gateway, &bucket, &row, secret_key.into())?.patient();
        Ok(survey::page(gateway, &source, own.as_ref(), &after).await?)
    }
}

impl Handle<ListFollowing> for AdminCall {
    async fn handle(&self, _: ListFollowing) -> ApiResult<FollowingList> {
        let all = self.buckets_with_settings().await?;
        let buckets = all.iter().filter(|bucket| self.manages(&bucket.owner)).filter_map(|bucket| {
            let SourceRow { url, since_ms, .. } = followed(bucket)?;
            Some(Following { bucket: bucket.name.clone(), url, since_ms: (since_ms > 0).then_some(since_ms) })
        });
        Ok(FollowingList { buckets: buckets.collect() })
    }
}

impl Handle<Unfollow> for AdminCall {
    async fn handle(&self, Unfollow { bucket: name, dry_run }: Unfollow) -> ApiResult<Unfollowed> {
        let objects = self.objects();
        objects.forget_bucket(&name);
        let bucket = objects.bucket(&bucket_name(&name)?).await.map_err(|error| refused(error, &name))?;
        let url = followed(&bucket).map(|row| row.url);
        if url.is_some() && !dry_run {
            // A bucket that does not follow another store does not remember deletions, so a copy that kept running
            // could undo them.
            self.migrations.stop(&bucket);
            objects.configure(&bucket, vec![SettingEntry::removed(SettingKind::Source)]).await.map_err(object_error)?;
        }
        Ok(Unfollowed { bucket: name, url })
    }
}

impl Handle<GetCompatibility> for AdminCall {
    async fn handle(&self, _: GetCompatibility) -> ApiResult<Compatibility> {
        let config = &self.parts.gateway.config;
        let formats = s3_gateway::event_targets::formats(&self.parts.gateway).await.map_err(object_error)?;
        Ok(Compatibility {
            region: config.region.clone(),
            cors_allow_origins: config.cors_allow_origins.clone(),
            is_like_minio: config.is_like_minio(),
            ignore_acls: config.ignore_acls,
            accept_any_region: config.accept_any_region,
            assume_role_ignores_arn: config.assume_role_ignores_arn,
            notify_is_minio: formats.into_iter().map(|(name, format)| (name, format == Dialect::Minio)).collect(),
        })
    }
}
