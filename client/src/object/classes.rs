//! Storage classes: writing in a class's redundancy, and the worker that copies bytes for lifecycle transitions.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::keys::partition_of;
use proto::meta::NewBody;
use proto::operations::Body as CommandBody;
use proto::query::AskObject;
use proto::rows::{BlobRow, ClusterRow};
use proto::version::Transition;
use proto::{ask, class, level};
use types::ids::Partition;
use types::redundancy::ChunkPolicy;

use super::Objects;
use super::api::BucketInfo;
use crate::blob::body::Body;
use crate::blob::reader::BlobReader;
use crate::blob::writer::BlobWriter;
use crate::chunk::writer::Pin;
use crate::error::ObjectError;

/// How often an idle worker asks the leader for transitions.
const POLL: Duration = Duration::from_secs(3);

impl Objects {
    /// Starts a PUT in a storage class; the empty name is `STANDARD`.
    #[boxed(?Send)]
    pub async fn class_writer(&self, bucket: &BucketInfo, class: &str) -> Result<BlobWriter, ObjectError> {
        if class.is_empty() {
            return Ok(self.writer(bucket));
        }
        Ok(self.writer_in(partition_of(bucket.id), &self.cluster().await?, class))
    }

    /// Starts the worker that carries out lifecycle transitions.
    pub fn run_transitions(&self) {
        self.0.meta.platform().spawn_worker(TransitionWorker { objects: self.clone(), moved: 0 }).detach();
    }

    /// Starts a blob in the storage class of this name.
    pub fn writer_in(&self, partition: Partition, cluster: &ClusterRow, name: &str) -> BlobWriter {
        let mut writer = BlobWriter::new(self.blobs(), partition);
        if let Some((class, redundancy)) = class::redundancy(cluster, name) {
            // Inline bytes are only as safe as the cluster's default redundancy, so a class with more parity does not
            // store bodies inline.
            if redundancy.parity() > self.blobs().config().policy.parity() {
                writer.inline_max = 0;
            }
            writer.policy = ChunkPolicy { class, ..redundancy.into() };
        }
        writer
    }
}

struct TransitionWorker {
    objects: Objects,
    moved: u64,
}

impl Worker for TransitionWorker {
    fn name(&self) -> String {
        "lifecycle-transitions".into()
    }

    fn state(&self) -> String {
        format!("{} versions moved", self.moved)
    }

    async fn step(&mut self) -> StepResult {
        let clock = self.objects.0.meta.platform().clock().clone();
        let began = clock.now();
        match self.batch().await {
            // Pause for as long as the batch took, which leaves half of the time to clients.
            Ok(1..) => Ok(Next::After(clock.now().saturating_since(began))),
            Ok(0) => Ok(Next::After(POLL)),
            Err(error) => Err(Problem::new("objects were not moved to their storage class", error, POLL)),
        }
    }
}

impl TransitionWorker {
    /// Returns how many transitions the leader handed out.
    async fn batch(&mut self) -> Result<usize, ObjectError> {
        let cluster = self.objects.cluster().await?;
        // Without classes only shared bytes are moved.
        if cluster.classes.is_empty() && cluster.feature_level < level::CAREFUL_LIFECYCLE {
            return Ok(0);
        }
        let due = self.objects.0.meta.query(ask::Transitions).await?;
        for transition in &due {
            match self.carry_out(&cluster, transition.clone()).await {
                Ok(()) => self.moved += 1,
                Err(ObjectError::Replaced | ObjectError::NoSuchKey | ObjectError::NoSuchBucket) => {}
                Err(error) => {
                    tracing::warn!(%error, key = transition.target.key, "a transition waits for the next scan")
                }
            }
        }
        Ok(due.len())
    }

    async fn carry_out(&self, cluster: &ClusterRow, mut transition: Transition) -> Result<(), ObjectError> {
        let context = &self.objects.0;
        let target = &transition.target;
        let class = *class::NAMES.get(transition.class as usize).ok_or(ObjectError::Replaced)?;
        let key = target.key.clone();
        let version = Some(target.version);
        let ask = AskObject { bucket: target.bucket, key, version, ..AskObject::default() };
        let view = context.meta.query(ask::Object(ask)).await?;
        let row = view
            .object
            .filter(|row| target.matches(row) && row.meta.storage_class != class)
            .ok_or(ObjectError::Replaced)?;
        context.blobs.reader().learn(view.chunks);
        // The new chunks must not be released before the command is applied.
        let partition = partition_of(target.bucket);
        let mut pins = Vec::new();
        for (part, blob) in row.body.blobs.iter().zip(&view.blobs) {
            let (copy, held) =
                self.copy_blob(part.blob, blob, self.objects.writer_in(partition, cluster, class)).await?;
            transition.bodies.push(copy);
            pins.extend(held);
        }
        context.meta.command(partition, CommandBody::Transition(transition)).await?;
        Ok(())
    }

    /// Copies the extents of a blob as they are stored, so encrypted objects need no key.
    async fn copy_blob(
        &self,
        number: u64,
        blob: &BlobRow,
        mut writer: BlobWriter,
    ) -> Result<(NewBody, Vec<Pin>), ObjectError> {
        let mut reader = BlobReader::new(self.objects.blobs(), &Body::of_extents(number, blob), 0..u64::MAX);
        writer.inline_max = 0;
        while let Some(bytes) = reader.next().await? {
            writer.write(bytes).await?;
        }
        writer.finish().await
    }
}
