//! Snapshots, diffs and clones of buckets. They need feature level 20.

use async_recursion::async_recursion as boxed;
use proto::ask;
use proto::bucket_snapshot::{AskBucketSnapshots, AskDiff, CancelClone, CloneBucket, CloneRow, DiffPage, SnapshotList};
use proto::keys::partition_of;
use proto::operations::Body;
use proto::refusal::Refusal;
use proto::tree::change::{Action, ManageTree};
use types::ids::BucketId;

use super::Objects;
use crate::meta::MetaError;

/// These methods return the metaserver's errors unchanged, because its refusals say exactly why a snapshot or clone is
/// not possible.
impl Objects {
    #[boxed(?Send)]
    pub async fn snapshots(&self, bucket: BucketId) -> Result<SnapshotList, MetaError> {
        of_bucket(self.0.meta.query(ask::BucketSnapshots(AskBucketSnapshots { bucket: bucket.0 })).await?)
    }

    /// Takes, deletes or schedules snapshots of a flat bucket. A tree has [`crate::trees::TreeClient`] for that.
    #[boxed(?Send)]
    pub async fn manage_flat_snapshots(&self, bucket: BucketId, action: Action) -> Result<(), MetaError> {
        let body = Body::ManageFlatSnapshots(ManageTree { bucket: bucket.0, action: Some(action) });
        self.0.meta.command(partition_of(bucket), body).await.map(drop)
    }

    #[boxed(?Send)]
    pub async fn diff(&self, ask: AskDiff) -> Result<DiffPage, MetaError> {
        of_bucket(self.0.meta.query(ask::Diff(Box::new(ask))).await?)
    }

    /// Starts a clone and returns its number. The leader copies the contents into it in the background.
    #[boxed(?Send)]
    pub async fn begin_clone(&self, clone: CloneBucket) -> Result<u64, MetaError> {
        let outcome = self.0.meta.command(partition_of(clone.source), Body::CloneBucket(clone)).await?;
        Ok(outcome.bucket.unwrap_or_default().id)
    }

    /// The clones that are being filled.
    #[boxed(?Send)]
    pub async fn clones(&self) -> Result<Vec<CloneRow>, MetaError> {
        self.0.meta.query(ask::Clones).await
    }

    #[boxed(?Send)]
    pub async fn cancel_clone(&self, clone: CancelClone) -> Result<(), MetaError> {
        self.0.meta.command(partition_of(clone.bucket), Body::CancelClone(clone)).await.map(drop)
    }
}

/// Turns a missing answer into a `NoBucket` refusal, because the leader returns no answer for a bucket that is gone.
fn of_bucket<T>(answer: Option<Box<T>>) -> Result<T, MetaError> {
    answer.map(|answer| *answer).ok_or(MetaError::Refused { refusal: Refusal::NoBucket, text: "no such bucket".into() })
}
