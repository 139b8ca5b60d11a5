//! Handlers for tree buckets.

use std::time::Duration;

use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use admin_api::trees::{
    CheckTree, CreateTree, GetTree, IssueMountCredentials, ListTrees, MountCredentials, Tree, TreeCheck, TreeList,
    TreeTotals,
};
use client::file::remote::TreeClient;
use client::object::api::ObjectError;
use proto::rows::BucketKind;
use proto::tree::errno::Errno;
use proto::tree::query::CheckReport;

use super::AdminCall;
use super::buckets::{bucket_name, refused};
use super::errors::object_error;

/// How long the status of a tree waits for a leader.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

impl Handle<CreateTree> for AdminCall {
    async fn handle(&self, CreateTree { bucket }: CreateTree) -> ApiResult<Tree> {
        match self.objects().create_bucket_of_kind(&bucket_name(&bucket)?, &self.caller.user, BucketKind::Tree).await {
            Ok(_) | Err(ObjectError::BucketAlreadyOwnedByYou) => self.handle(GetTree { bucket }).await,
            Err(error) => Err(object_error(error)),
        }
    }
}

impl Handle<GetTree> for AdminCall {
    async fn handle(&self, GetTree { bucket }: GetTree) -> ApiResult<Tree> {
        let found = self.objects().bucket(&bucket_name(&bucket)?).await.map_err(|error| refused(error, &bucket))?;
        if found.kind != BucketKind::Tree {
            return Err(ApiError::conflict(format!(
                "{bucket} is a flat bucket; files need one made with `bixi bucket create NAME --kind tree`"
            )));
        }
        Ok(Tree { bucket, number: found.id, metadata_copies: self.parts.metadata_copies })
    }
}

impl Handle<IssueMountCredentials> for AdminCall {
    async fn handle(&self, request: IssueMountCredentials) -> ApiResult<MountCredentials> {
        self.parts.mounts.issue(self.meta(), &request.host).await.map_err(|error| ApiError::conflict(error.text))
    }
}

impl Handle<ListTrees> for AdminCall {
    async fn handle(&self, _: ListTrees) -> ApiResult<TreeList> {
        let mut trees = Vec::new();
        let buckets = self.objects().list_buckets(None).await.map_err(object_error)?;
        for bucket in buckets.into_iter().filter(|bucket| bucket.kind == BucketKind::Tree) {
            match TreeClient::new(self.meta().clone(), bucket.id, STATUS_TIMEOUT).status().await {
                Ok(status) => trees.push(TreeTotals {
                    bucket: bucket.name,
                    inodes: (status.usage.files + status.usage.directories).try_into().unwrap_or(0),
                    mounts: status.mounts.len(),
                    orphans: status.orphans,
                    open_orphans: status.open_orphans,
                    freeing: status.is_freeing,
                    ..TreeTotals::default()
                }),
                // Deleted since the listing.
                Err(Errno::Stale) => {}
                Err(errno) => return Err(ApiError::unavailable(format!("bucket {}: {errno}", bucket.name))),
            }
        }
        Ok(TreeList { schema: 1, trees })
    }
}

impl Handle<CheckTree> for AdminCall {
    async fn handle(&self, CheckTree { bucket, id }: CheckTree) -> ApiResult<TreeCheck> {
        let Tree { bucket, number, .. } = self.handle(GetTree { bucket }).await?;
        match TreeClient::new(self.meta().clone(), number, STATUS_TIMEOUT).check(id).await {
            Ok(Some(CheckReport { problem_count, problems, unheld_orphans, over_quota, metadata_bytes })) => {
                Ok(TreeCheck { done: true, problem_count, problems, unheld_orphans, over_quota, metadata_bytes })
            }
            Ok(None) => Ok(TreeCheck::default()),
            Err(Errno::Stale) => Err(ApiError::not_found(format!("no bucket {bucket}"))),
            Err(errno) => Err(ApiError::unavailable(format!("bucket {bucket}: {errno}"))),
        }
    }
}
