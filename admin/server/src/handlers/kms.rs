//! Handlers for KMS keys and the root encryption key.

use std::collections::BTreeSet;

use admin_api::body::NoContent;
use admin_api::error::{ApiError, ApiResult};
use admin_api::kms::{ChangeKmsKey, KmsKey, KmsKeyAction, KmsKeyList, ListKmsKeys, RotateRootKey, RotatedRootKey};
use admin_api::routes::Handle;
use client::meta::MetaError;
use node::NodeError;
use proto::encryption::KmsAction;
use proto::level;
use proto::refusal::Refusal;
use s3_gateway::operations::encryption::key_id;

use super::AdminCall;
use super::errors::meta_error;

impl Handle<ListKmsKeys> for AdminCall {
    async fn handle(&self, _: ListKmsKeys) -> ApiResult<KmsKeyList> {
        let rows = self.objects().kms().list().await.map_err(meta_error)?;
        let keys = rows.into_iter().map(|row| KmsKey {
            arn: key_id::arn(&self.parts.gateway.config.region, &row.name),
            is_enabled: !row.is_disabled,
            versions: row.version_count() as u64,
            created_ms: row.created_ms,
            name: row.name,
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

impl Handle<RotateRootKey> for AdminCall {
    async fn handle(&self, RotateRootKey { dry_run }: RotateRootKey) -> ApiResult<RotatedRootKey> {
        let is_dev = self.on_node(async |parts| Ok(parts.root_keys.is_none())).await?;
        if is_dev {
            return Err(ApiError::conflict("bixi dev cannot replace its root encryption key"));
        }
        self.require_level(level::ROOT_KEY_ROTATION).await?;
        self.on_node(async move |parts| {
            let keys = parts.root_keys.clone().expect("only bixi dev has none");
            let refused = |error: NodeError| ApiError::conflict(error.text);
            let others = match &parts.node_service {
                Some(node) => node.other_nodes().await.map_err(refused)?,
                None => BTreeSet::new(),
            };
            let nodes = others.len() as u64 + 1;
            // In a task of its own, so that it continues if the client disconnects.
            let result =
                parts.meta().platform().tasks().spawn(async move { keys.rotate(&others, dry_run).await }).await;
            let rotated = result.map_err(|_| ApiError::unavailable("the server is stopping"))?.map_err(refused)?;
            Ok(RotatedRootKey { name: rotated.name, previous: rotated.previous, nodes })
        })
        .await
    }
}
