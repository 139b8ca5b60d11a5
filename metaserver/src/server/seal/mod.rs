//! Sealing: raise the epoch in Raft, fence every shard, decide the length, commit it. The simulator's models
//! `seal` and `every_seal` check that no acknowledged byte is lost.
//!
//! A crash at any point leaves the chunk open under a higher epoch; the next seal starts from the beginning.

mod fences;
pub mod length;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use platform::clock::Instant;
use platform::injected::InjectedBug;
use proto::chunk::{Seal, ShardName};
use proto::level;
use proto::members::why;
use proto::meta::{ChunkEntry, RaiseEpoch, SealChunk, ShortenChunk};
use proto::operations::Body;
use proto::refusal::Refusal;
use proto::rows::{ChunkRow, ChunkState, DiskRow, ShardRow};
use proto::service::{Request, class, code};
use types::ids::ChunkId;

use self::fences::Fences;
use self::length::{FenceReply, Source};
use super::context::{Context, address_of};
use super::error::MetaServerError;
use super::placement::moves::missing_indexes;
use super::scan::backlog::{Backlog, Queued};
use super::scheduler::repairs::Repairs;
use crate::apply::chunks::awaits_shortening;

/// The longest pause before the leader retries a failed seal.
pub(crate) const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Runs the seals of this leader.
pub(crate) struct Sealer {
    context: Rc<Context>,
    repairs: Rc<Repairs>,
    backlog: Rc<Backlog>,
    /// Chunks being sealed, so that one seal serves all concurrent requests.
    sealing: RefCell<BTreeMap<u64, Rc<tokio::sync::Notify>>>,
    /// Chunks whose seal waits for further shards, with the times of its first and last attempt.
    waits: RefCell<BTreeMap<u64, Range<Instant>>>,
}

impl Sealer {
    pub(crate) fn new(context: &Rc<Context>, repairs: &Rc<Repairs>, backlog: &Rc<Backlog>) -> Sealer {
        let context = Rc::clone(context);
        let repairs = Rc::clone(repairs);
        let backlog = Rc::clone(backlog);
        Sealer { context, repairs, backlog, sealing: RefCell::default(), waits: RefCell::default() }
    }

    /// Fences and seals a chunk; a sealed one is returned as it is. `release` = its writer will not reference it again.
    pub(crate) async fn seal_chunk(&self, chunk: u64, release: bool) -> Result<ChunkEntry, MetaServerError> {
        loop {
            let wait = self.sealing.borrow().get(&chunk).cloned();
            match wait {
                Some(notify) => {
                    let waiting = notify.notified();
                    let _ = self.context.platform.clock().timeout(self.context.times.fence_timeout, waiting).await;
                }
                None => break,
            }
        }
        let notify = Rc::new(tokio::sync::Notify::new());
        self.sealing.borrow_mut().insert(chunk, Rc::clone(&notify));
        let _guard = SealInProgress { sealer: self, chunk, notify };
        let sealed = self.seal_now(chunk, release).await?;
        if sealed.row.released && sealed.row.target_redundancy.is_some() {
            self.backlog.push(why::TRANSCODE, Queued::new(why::TRANSCODE, chunk, &sealed.row));
        }
        Ok(sealed)
    }

    async fn seal_now(&self, chunk: u64, release: bool) -> Result<ChunkEntry, MetaServerError> {
        for _ in 0..4 {
            let mut raised = self.context.propose_own(Body::RaiseEpoch(RaiseEpoch { chunk })).await?;
            let row = match raised.chunks.pop() {
                Some(entry) => entry.row,
                None => {
                    return Err(MetaServerError::new(
                        class::GIVE_UP,
                        code::OTHER,
                        format!("chunk {}: {}", ChunkId(chunk), raised.text()),
                    ));
                }
            };
            if row.state() != ChunkState::Open {
                return self.release_sealed(chunk, row, release).await;
            }
            let disks = self.context.disks()?;
            let Some(policy) = row.redundancy.policy() else {
                return Err(MetaServerError::new(class::GIVE_UP, code::OTHER, "chunk without a policy"));
            };
            let fences = Fences { context: &self.context, chunk, row: &row, policy, disks: &disks };
            let seal = SealChunk { release, ..self.command_for(&fences, &fences.gather().await)? };
            let mut outcome = self.context.propose_own(Body::SealChunk(seal)).await?;
            match (outcome.refusal(), outcome.chunks.pop()) {
                (None, Some(entry)) => {
                    self.context.platform.cover("seal is committed");
                    if !missing_indexes(&entry.row).is_empty() {
                        // The queue leaves open chunks out. Repair dropped and damaged shards without waiting for its next rebuild.
                        self.repairs.add(chunk, &entry.row);
                    }
                    self.notify_shards(&entry, row.epoch, &disks);
                    return Ok(entry);
                }
                (Some(Refusal::Epoch), _) => continue,
                _ => return Err(MetaServerError::new(class::RETRY, code::OTHER, outcome.text())),
            }
        }
        Err(MetaServerError::new(class::RETRY, code::OTHER, "the chunk's epoch keeps rising"))
    }

    /// A seal on few answers can include an append that the other shards never got. If the shards that have it are lost or rot
    /// before the repair, this gives that append up, so that the acknowledged ones can be repaired.
    pub(crate) async fn shorten_if_end_is_lost(&self, chunk: u64) -> Result<(), MetaServerError> {
        let Some(row) = self.context.chunk(chunk)?.filter(awaits_shortening) else { return Ok(()) };
        let Some(policy) = row.redundancy.policy() else { return Ok(()) };
        let disks = self.context.disks()?;
        let fences = Fences { context: &self.context, chunk, row: &row, policy, disks: &disks };
        let Some(len) = fences.shorter_len().await else { return Ok(()) };
        let shorten = ShortenChunk { chunk, sealed_len: row.sealed_len, len };
        if self.context.propose_own(Body::ShortenChunk(shorten)).await?.refusal().is_none() {
            tracing::warn!(chunk = %ChunkId(chunk), row.sealed_len, len, "an unacknowledged end of a chunk is given up");
            self.context.platform.cover("chunk is shortened");
            self.repairs.clear_backoff(chunk);
        }
        Ok(())
    }

    /// The command that seals a chunk on these answers. Fails if the seal must wait for more.
    fn command_for(&self, fences: &Fences<'_>, answers: &[FenceReply]) -> Result<SealChunk, MetaServerError> {
        let Fences { chunk, row, .. } = *fences;
        let platform = &self.context.platform;
        let unanswered = fences.unanswered(answers);
        let decided = fences.decide(answers);
        tracing::debug!(chunk = %ChunkId(chunk), ?row.shards, ?answers, ?decided, "asked to seal");
        let refusal = |why: &str| {
            let disks = Vec::from_iter(unanswered.iter().map(|shard| shard.disk));
            let text = format!(
                "{} of {} shards answered, {why}; it waits for the disks {disks:?}",
                answers.len(),
                row.shards.len()
            );
            MetaServerError::new(class::RETRY, code::OTHER, text)
        };
        let Some(decision) = decided else {
            self.waited_for(chunk);
            return Err(refusal("too few to seal"));
        };
        if !unanswered.is_empty() && !fences.needs_no_wait(&decision) {
            let waited = self.waited_for(chunk);
            if row.of_volume && !decision.is_proven && !self.may_do_without(&unanswered, waited)? {
                platform.cover("seal of a volume waits for a second witness");
                return Err(refusal("and they have restarted since the last write, which they may lack"));
            }
            if waited < self.context.times.disk_silent * 4 {
                return Err(refusal("none to spare"));
            }
        }
        let is_short = !fences.leaves_spare_machine(&decision);
        let mut seal =
            SealChunk { chunk, epoch: row.epoch, len: decision.len, keep: decision.keep, ..SealChunk::default() };
        let may_keep =
            self.context.level() >= level::SEALS_KEEP_SHARDS && !platform.injected(InjectedBug::ShortSealDropsOthers);
        if may_keep && seal.len > 0 {
            // A shard that was passed over only for being slow is probably whole, and then needs no repair. So is one that is
            // late after all others have restarted, and it may have a record that the same power cut has cost them.
            let have_restarted = answers.iter().all(|answer| answer.source != Source::Memory);
            let absent = unanswered
                .iter()
                .filter(|shard| is_short || have_restarted || self.context.verdicts().is_slow(shard.disk));
            seal.keep_absent = absent.map(|shard| shard.placement).collect();
            let short = answers.iter().filter(|answer| is_short && !seal.keep.contains(&answer.placement));
            seal.keep_short = short.map(|answer| answer.placement).collect();
        }
        if platform.injected(InjectedBug::ShortSealTrustsOthers) {
            seal.keep.append(&mut seal.keep_absent);
            seal.keep.append(&mut seal.keep_short);
        }
        Ok(seal)
    }

    /// Whether it is time to believe a disk without a second witness. That is when the cluster would give the others up.
    fn may_do_without(&self, unanswered: &[ShardRow], waited: Duration) -> Result<bool, MetaServerError> {
        let patience = self.context.patience()?;
        let disks = self.context.disks()?;
        let now = self.context.platform.clock().now();
        let liveness = self.context.liveness.borrow();
        Ok(unanswered.iter().all(|shard| {
            let silence = liveness.disk_silence(shard.disk, now).unwrap_or_default().max(waited);
            liveness.disk(shard.disk, now, self.context.times.disk_silent).is_some_and(|heard| heard.failed)
                || disks.get(&shard.disk).is_none_or(|row| patience.has_ended(row, silence))
        }))
    }

    /// Records that a seal must wait for further shards, and returns for how long it has done so.
    fn waited_for(&self, chunk: u64) -> Duration {
        let now = self.context.platform.clock().now();
        let mut waits = self.waits.borrow_mut();
        // The limit must exceed the longest retry pause, or every retry would look like the first attempt.
        waits.retain(|_, attempts| now.saturating_since(attempts.end) < RETRY_PAUSE_MAX * 3);
        let attempts = waits.entry(chunk).or_insert(now..now);
        attempts.end = now;
        now.saturating_since(attempts.start)
    }

    async fn release_sealed(&self, chunk: u64, row: ChunkRow, release: bool) -> Result<ChunkEntry, MetaServerError> {
        if !release || row.released {
            return Ok(ChunkEntry { chunk, row });
        }
        let seal = SealChunk { chunk, epoch: row.epoch, len: row.sealed_len, release, ..SealChunk::default() };
        let mut outcome = self.context.propose_own(Body::SealChunk(seal)).await?;
        outcome.chunks.pop().ok_or_else(|| MetaServerError::new(class::GIVE_UP, code::OTHER, outcome.text()))
    }

    /// Sends the seal to the shards in the background. It is already in Raft, so nothing depends on this.
    fn notify_shards(&self, entry: &ChunkEntry, epoch: u64, disks: &BTreeMap<u64, DiskRow>) {
        for shard in &entry.row.shards {
            let Some((address, store)) = address_of(disks, shard.disk) else { continue };
            let name = ShardName { placement: shard.placement, chunk: entry.chunk, index: shard.index };
            let request = Request::Seal(Seal { shard: name, epoch, len: entry.row.sealed_len });
            let peers = self.context.peers.clone();
            let timeout = self.context.times.fence_timeout;
            self.context.platform.tasks().spawn(async move {
                let id = peers.new_request();
                // The result is ignored. A shard that misses this message stays fenced, which is just as safe.
                let _ = peers.call(&address, store, id, request, Bytes::new(), timeout).await;
            });
        }
    }
}

struct SealInProgress<'a> {
    sealer: &'a Sealer,
    chunk: u64,
    notify: Rc<tokio::sync::Notify>,
}

impl Drop for SealInProgress<'_> {
    fn drop(&mut self) {
        self.sealer.sealing.borrow_mut().remove(&self.chunk);
        self.notify.notify_waiters();
    }
}
