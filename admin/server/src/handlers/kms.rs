//! Handlers for KMS keys.

use admin_api::body::NoContent;
use admin_api::error::{ApiError, ApiResult};
use admin_api::kms::{ChangeKmsKey, KmsKey, KmsKeyAction, KmsKeyList, ListKmsKeys};
use admin_api::routes::Handle;
use client::meta::MetaError;
use proto::encryption::KmsAction;
use proto::refusal::Refusal;
use s3_gateway::operations::encryption::key_id;

use super::AdminCall;
use super::errors::meta_error;

impl Handle<ListKmsKeys> for AdminCall {
    async fn handle(&self, _: ListKmsKeys) -> ApiResult<KmsKeyList> {
        let rows = self.objects().kms().list().await.map_err(meta_error)?;
        let keys = rows.into_iter().map(|row| KmsKey {
            arn: key_id::arn(&self.parts.gateway.config.region, &row.name),
            name: row.name,
            is_enabled: !row.is_disabled,
            versions: row.seeds.len() as u64,
            created_ms: row.created_ms,
        });
        Ok(KmsKeyList { keys: keys.collect() })
    }
}

impl Handle<ChangeKmsKey> for AdminCall {
    async fn handle(&self, ChangeKmsKey { name, action }: ChangeKmsKey) -> ApiResult<NoContent> {
        let action = match action {
            KmsKeyAction::Create => KmsAction::Create,
            KmsKeyAction::Disable => KmsAction::Disable,
            KmsKeyAction::Enable => KmsAction::Enable,
            KmsKeyAction::Rotate => KmsAction::Rotate,
            KmsKeyAction::Delete => KmsAction::Delete,
        };
        self.objects().kms().change(&name, action).await.map_err(|error| match error {
            MetaError::Refused { refusal: Refusal::Malformed, text } => ApiError::invalid(text),
            MetaError::Refused { refusal: Refusal::NoKmsKey, text } => ApiError::not_found(text),
            MetaError::Refused { refusal: Refusal::Exists | Refusal::KmsKeyState, text } => ApiError::conflict(text),
            other => meta_error(other),
        })?;
        Ok(NoContent)
    }
}
