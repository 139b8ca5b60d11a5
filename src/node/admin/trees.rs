//! Handlers for tree buckets.

use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use admin_api::trees::{CreateTree, GetTree, IssueMountCredentials, MountCredentials, Tree};
use client::object::api::ObjectError;
use proto::rows::BucketKind;

use super::AdminCall;
use super::buckets::{bucket_name, refused};
use super::errors::object_error;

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
