//! The worker that commits a mount's queue: one command at a time, each with many changes.
//!
//! A command is applied whole or not at all. After a refusal its first half is sent alone, and so on, so that only the refused
//! change and those behind it are saved aside.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::try_join_all;
use platform::injected::InjectedBug;
use platform::worker::{Next, StepResult, Worker};
use proto::outcome::QueueApplied;
use proto::tree::change::Change;
use proto::tree::delegation::{ApplyQueued, QueuedChange};
use proto::tree::errno::Errno;

use super::context::Context;
use crate::chunk::writer::Pin;
use crate::error::ObjectError;
use crate::tree_cache::TreeCache;
use crate::trees::{Result, SendError};
use crate::write_queue::{BATCH_CHANGES, Entry};

/// How long a change waits for others to share its command, unless a caller waits for it.
const GATHER: Duration = Duration::from_millis(20);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct QueueSender {
    context: Rc<Context>,
    cache: Rc<TreeCache>,
    /// The id of this queue, which is sent as `ApplyQueued::queue`.
    id: u64,
    batch_len_max: usize,
}

impl QueueSender {
    pub fn new(context: Rc<Context>, cache: &Rc<TreeCache>) -> QueueSender {
        let id = context.platform().random().next_u64() | 1;
        QueueSender { context, cache: Rc::clone(cache), id, batch_len_max: BATCH_CHANGES }
    }

    /// Tries until the changes are applied or refused. They keep their bytes, so those can be stored again in another session.
    async fn commit(&self, batch: &[Rc<Entry>]) -> Result<QueueApplied> {
        let tree = self.context.tree.without_timeout();
        loop {
            let session = tree.session().await?;
            let changes = batch.iter().map(|entry| self.in_session(entry, session)).collect::<Result<Vec<_>>>()?;
            match try_join_all(batch.iter().zip(changes).map(|(entry, change)| self.store(entry, change))).await {
                Ok(stored) => {
                    // The pins keep the chunks from being released before the command is applied.
                    let (changes, _pins): (Vec<_>, Vec<_>) = stored.into_iter().unzip();
                    let holds_new_directories = tree.has_joined(session);
                    let body = ApplyQueued { bucket: tree.bucket().0, queue: self.id, changes, holds_new_directories };
                    match tree.apply_queued(session, body).await {
                        Err(SendError::NotApplied) => {}
                        Err(SendError::Unknown) => {
                            if let Some(applied) = self.outcome_after_session(batch).await? {
                                return Ok(applied);
                            }
                        }
                        done => return Ok(done?),
                    }
                }
                Err(ObjectError::NoSpace(_)) => return Err(Errno::NoSpace),
                Err(error) => tracing::warn!(%error, "written bytes are not stored yet"),
            }
            self.context.platform().clock().sleep(RETRY_PAUSE).await;
        }
    }

    /// Finds out whether a batch was applied in a session whose outcomes are gone, and returns its outcome if so. It sends
    /// the batch's last change without its content: apply recognises a change that it has already applied, and refuses
    /// it otherwise.
    async fn outcome_after_session(&self, batch: &[Rc<Entry>]) -> Result<Option<QueueApplied>> {
        let tree = self.context.tree.without_timeout();
        let changes = Vec::from_iter(batch.last().map(|last| QueuedChange {
            change: None,
            precondition: None,
            ..last.change.clone()
        }));
        let probe = ApplyQueued { bucket: tree.bucket().0, queue: self.id, changes, holds_new_directories: false };
        loop {
            match tree.apply_queued(tree.session().await?, probe.clone()).await {
                Err(SendError::NotApplied | SendError::Unknown) => {
                    self.context.platform().clock().sleep(RETRY_PAUSE).await
                }
                answered => return Ok(answered.ok()),
            }
        }
    }

    /// The change as it is sent in a session. Replicas below feature level 27 know no precondition.
    fn in_session(&self, entry: &Entry, session: u64) -> Result<QueuedChange> {
        let tree = &self.context.tree;
        Ok(QueuedChange {
            precondition: entry.change.precondition.filter(|_| tree.has_joined(session)),
            lost_lock_session: tree.lost_lock_session(session, entry.lock_session)?,
            ..entry.change.clone()
        })
    }

    /// Stores the bytes of a write, and returns the change that names them.
    async fn store(
        &self,
        entry: &Entry,
        mut change: QueuedChange,
    ) -> std::result::Result<(QueuedChange, Vec<Vec<Pin>>), ObjectError> {
        let Context { tree, blobs, .. } = &*self.context;
        let (Some(Change::Write(write)), Some(content)) = (&mut change.change, &entry.content) else {
            return Ok((change, Vec::new()));
        };
        let storing = write.runs.iter_mut().zip(&content.runs).map(async |(run, parts)| {
            let (body, pins) = blobs.store_run(tree.partition(), run.offset.unwrap_or(0), parts).await?;
            run.body = body;
            Ok::<_, ObjectError>(pins)
        });
        let pins = try_join_all(storing).await?;
        Ok((change, pins))
    }
}

impl Worker for QueueSender {
    fn name(&self) -> String {
        "mount-write-back".into()
    }

    fn state(&self) -> String {
        format!(
            "bucket {}: {} changes queued",
            self.context.tree.bucket().0,
            self.cache.queue().map_or(0, |queue| queue.len())
        )
    }

    async fn step(&mut self) -> StepResult {
        let (Some(queue), platform) = (self.cache.queue(), self.context.platform()) else { return Ok(Next::Done) };
        let due = queue.wait_for_change().await + GATHER;
        _ = platform.clock().timeout(due.saturating_since(platform.clock().now()), queue.wait_until_urgent()).await;
        let batch = queue.batch(std::mem::replace(&mut self.batch_len_max, BATCH_CHANGES));
        match self.commit(&batch).await {
            Ok(applied) => {
                if applied.is_near_quota {
                    self.cache.drop_delegations();
                }
                // The cache may have these directories with another client's changes but without this mount's own.
                if applied.merged_count > 0 {
                    platform.cover("queued change is merged with another client's");
                    self.cache.give_up();
                }
                queue.finish(batch.len());
            }
            Err(_) if batch.len() > 1 => self.batch_len_max = batch.len() / 2,
            Err(errno) => {
                if errno == Errno::NoSpace {
                    self.context.free_bytes.set(0);
                }
                // The cache includes changes that will never be committed, so drop it.
                self.cache.give_up();
                let count = if platform.injected(InjectedBug::QueueOutlivesRefusal) { 1 } else { queue.len() };
                self.context.refused.add(queue.discard(count, errno), errno);
            }
        }
        Ok(Next::Now)
    }
}
