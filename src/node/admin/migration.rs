//! The handler that copies a bucket from another store.

use admin_api::error::{ApiError, ApiResult};
use admin_api::migration::{MigrateBucket, MigrationProgress};
use admin_api::routes::Handle;
use proto::bucket::{SettingEntry, SettingKind};
use proto::level;
use proto::migration::SourceRow;
use proto::rows::BucketKind;
use s3_gateway::errors::S3Error;
use s3_gateway::migration::source::{SEALED_FOR, Source};
use types::names::BucketName;

use super::AdminCall;
use super::errors::object_error;

impl Handle<MigrateBucket> for AdminCall {
    async fn handle(&self, request: MigrateBucket) -> ApiResult<MigrationProgress> {
        let MigrateBucket { bucket, url, region, access_key, secret_key, ca_pem, run, follow } = request;
        let (objects, gateway) = (self.objects(), &self.parts.gateway);
        objects.needs_level(level::S3_SETTINGS, "migration").await.map_err(object_error)?;
        let bucket = objects.bucket(&BucketName::new(&bucket).map_err(S3Error::from)?).await.map_err(object_error)?;
        if bucket.kind == BucketKind::Tree {
            return Err(ApiError::conflict(format!(
                "{} is a tree bucket here; only flat ones are migrated",
                bucket.name
            )));
        }
        let sealed_secret = objects.seal_secret(SEALED_FOR, secret_key.as_bytes()).into();
        let row = SourceRow { url, region, access_key, sealed_secret, ca_pem };
        let source = Source::new(gateway, &bucket.name, &row)?;
        if follow || self.migrations.is_new(&bucket, run) {
            source.check_is_another(gateway).await?;
        }
        if !follow {
            return Ok(self.migrations.poll(gateway, bucket, source, run));
        }

        objects
            .configure(&bucket, vec![SettingEntry::new(SettingKind::Source, proto::encode(&row))])
            .await
            .map_err(object_error)?;
        Ok(MigrationProgress::default())
    }
}
