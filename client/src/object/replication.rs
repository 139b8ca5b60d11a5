//! What S3 replication needs of the object layer.

use async_recursion::async_recursion as boxed;
use crypto::suite::gcm::GcmSuite;
use proto::ask;
use proto::encryption::{ObjectEncryption, key_name, wrapping_context};
use proto::remote::questions::{AskRemote, RemoteQuestion};
use proto::remote::replication::{AskStatus, ReplicationStatus};

use super::Objects;
use super::api::{BucketInfo, ObjectInfo};
use crate::error::ObjectError;
use crate::kms::{KeyService, KeyUse, KmsError};

impl Objects {
    #[boxed(?Send)]
    pub async fn replication_status(
        &self,
        bucket: &BucketInfo,
        object: &ObjectInfo,
    ) -> Result<ReplicationStatus, ObjectError> {
        let question =
            RemoteQuestion::Status(AskStatus { bucket: bucket.id.0, key: object.key.clone(), number: object.number });
        let ask = ask::Remote(Box::new(AskRemote { question: Some(question), ..AskRemote::default() }));
        Ok(self.0.meta.query(ask).await?.unwrap_or_default().status())
    }

    /// Unwraps the data key of an SSE-S3 or SSE-KMS object and sets it in `object`. This is for internal work, outside
    /// any client request.
    #[boxed(?Send)]
    pub async fn unlock(&self, bucket: &BucketInfo, object: &mut ObjectInfo) -> Result<(), KmsError> {
        if object.meta.encryption.is_empty() {
            return Ok(());
        }
        let ObjectEncryption { method, suite, wrapped } =
            proto::decode(&object.meta.encryption).map_err(|_| KmsError::Damaged)?;
        let context = wrapping_context(bucket.origin.id, &object.key, &method);
        let by = KeyUse { name: key_name(&method.key_id), bucket: bucket.id, context: &context };
        object.data_key =
            Some(self.kms().unwrap(&by, GcmSuite::of_number(suite).ok_or(KmsError::Damaged)?, &wrapped).await?);
        Ok(())
    }
}
