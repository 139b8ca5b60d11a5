//! Ties what a request does in a bucket to the rights by which it was allowed.
//!
//! Every query and command names the generations of the bucket's settings and of the caller's account. If one is old,
//! the metaserver tells and does nothing; the request is judged again, and goes on only if it is still allowed.

use async_recursion::async_recursion as boxed;
use proto::ask::{self, View};
use proto::keys::partition_of;
use proto::operations::{Ask, Body};
use proto::outcome::Outcome;
use proto::refusal::Refusal;

use super::Objects;
use super::api::BucketInfo;
use crate::error::ObjectError;
use crate::meta::MetaError;

/// How often one query or command is judged again before its client is asked to retry.
const ATTEMPTS_MAX: usize = 32;

impl Objects {
    /// Checks that a request's authorization is still current, for a request that sends no other query or command.
    ///
    /// Fails with `Denied` if the request is no longer allowed, or with `NoSuchBucket` if the bucket is gone.
    #[boxed(?Send)]
    pub async fn confirm(&self, bucket: &BucketInfo) -> Result<(), ObjectError> {
        self.authorized_query(bucket, ask::Cluster.into()).await.map(drop)
    }

    pub(super) async fn authorized_query(&self, bucket: &BucketInfo, ask: Ask) -> Result<Box<View>, ObjectError> {
        let meta = &self.0.meta;
        let Some(authorizer) = &bucket.authorization.0 else {
            return Ok(meta.view_in_bucket(bucket.kind, ask, None).await?);
        };
        for _ in 0..ATTEMPTS_MAX {
            let view = meta.view_in_bucket(bucket.kind, ask.clone(), Some(authorizer.generations())).await?;
            if !view.old_generation {
                return Ok(view);
            }
            authorizer.reauthorize().await?;
        }
        Err(keeps_changing())
    }

    pub(super) async fn authorized_command(
        &self,
        bucket: &BucketInfo,
        body: &Body,
    ) -> Result<Box<Outcome>, ObjectError> {
        let meta = &self.0.meta;
        let partition = partition_of(bucket.id);
        let Some(authorizer) = &bucket.authorization.0 else { return Ok(meta.command(partition, body.clone()).await?) };
        let _place = meta.place_in_window(authorizer.holder()).await;
        for _ in 0..ATTEMPTS_MAX {
            match meta.command_at(partition, body.clone(), Some(authorizer.generations()), authorizer.origin()).await {
                Err(MetaError::Refused { refusal: Refusal::OldGeneration, .. }) => authorizer.reauthorize().await?,
                outcome => return Ok(outcome?),
            }
        }
        Err(keeps_changing())
    }
}

fn keeps_changing() -> ObjectError {
    ObjectError::SlowDown("the bucket's settings or the account keep changing".into())
}
