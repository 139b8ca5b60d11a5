//! Sealing: raise the epoch in Raft, fence every shard, decide the length, commit it. The simulator's model
//! `seal_with_replacement` checks that no acknowledged byte is lost.
//!
//! A crash at any point leaves the chunk open under a higher epoch; the next seal starts from the beginning.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use platform::clock::Instant;
use platform::injected::InjectedBug;
use proto::chunk::{Fence, Seal, ShardName, ShardState};
use proto::level;
use proto::members::why;
use proto::meta::{ChunkEntry, RaiseEpoch, SealChunk};
use proto::operations::Body;
use proto::refusal::Refusal;
use proto::rows::{ChunkRow, ChunkState, DiskRow, DiskState, ShardRow};
use proto::service::{Answer, Request, class, code};
use types::ids::ChunkId;
use types::redundancy::Redundancy;

use super::context::{Context, address_of};
use super::error::MetaServerError;
use super::placement::moves::missing_indexes;
use super::scan::backlog::Backlog;
use super::scheduler::repairs::Repairs;

/// The longest pause before the leader retries a failed seal.
pub(crate) const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// What a fenced shard answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FenceReply {
    pub placement: u64,
    pub len: u64,
    /// The shard lost its tail at a restart, or was unknown. The length is only a lower bound.
    pub cut: bool,
    /// The length was recovered at a restart, so it omits any writes that the disk has lost.
    pub from_disk: bool,
}

/// What may be committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Shard bytes.
    pub len: u64,
    /// Placements that hold them.
    pub keep: Vec<u64>,
}

/// Decides the seal of a chunk of `policy`, whose writer acks only with all shards (q = n).
/// `unanswered` = shards that gave no answer and whose disks are not declared lost.
///
/// If enough shards are not cut, the shortest of them gives the length, and every shard that holds it is kept. Lengths
/// recovered from disk are ignored if the others still leave a shard to spare; otherwise they count, because dropping
/// them would leave no redundancy. With too few uncut shards, every shard that is not lost must answer, and the length
/// is the longest prefix that `needed` of them hold. Exception: if `needed` shards answer, at least two, and all report
/// "unknown, length 0", the chunk was never written and is sealed empty. A single such answer could come from a store that
/// lost the shard's first record. Stripes need no shard to spare, since one machine may hold all of those.
pub fn decide(policy: Redundancy, answers: &[FenceReply], unanswered: usize) -> Option<Decision> {
    let needed = policy.needed();
    if answers.len() < needed || !policy.seal_is_safe(policy.shards(), answers.len()) {
        return None;
    }
    let whole = || answers.iter().filter(|answer| !answer.cut);
    let remembered: Vec<u64> = whole().filter(|answer| !answer.from_disk).map(|answer| answer.len).collect();
    for (lens, spare) in [(remembered, 1), (whole().map(|answer| answer.len).collect(), 0)] {
        if lens.len() >= needed + spare {
            let len = lens.into_iter().min()?;
            let keep = answers.iter().filter(|answer| answer.len >= len).map(|answer| answer.placement).collect();
            return Some(Decision { len, keep });
        }
    }
    let is_unknown = |answer: &FenceReply| answer.cut && answer.len == 0 && !answer.from_disk;
    if answers.len() >= 2 && answers.iter().all(is_unknown) {
        return Some(Decision { len: 0, keep: answers.iter().map(|answer| answer.placement).collect() });
    }
    if unanswered > 0 {
        return None;
    }
    let mut lens: Vec<u64> = answers.iter().map(|answer| answer.len).collect();
    lens.sort_unstable_by(|a, b| b.cmp(a));
    let len = *lens.get(needed - 1)?;
    let keep = answers.iter().filter(|answer| answer.len >= len).map(|answer| answer.placement).collect();
    Some(Decision { len, keep })
}

/// Marks lengths from disk as lower bounds where enough longer shards leave one to spare. After a restart of all
/// shards, a disk that lost acknowledged appends looks like one that missed the last, unacknowledged one. Dropping its
/// shard costs a repair; believing it would cut acknowledged bytes from the others.
pub fn outvote_short_shards(policy: Redundancy, answers: &mut [FenceReply]) {
    let mut lens: Vec<u64> = answers.iter().filter(|answer| !answer.cut).map(|answer| answer.len).collect();
    lens.sort_unstable_by(|a, b| b.cmp(a));
    let Some(held) = lens.get(policy.needed()) else { return };
    for answer in answers {
        answer.cut |= answer.from_disk && answer.len < *held;
    }
}

/// Runs the seals of this leader.
pub(crate) struct Sealer {
    context: Rc<Context>,
    repairs: Rc<Repairs>,
    backlog: Rc<Backlog>,
    /// Chunks being sealed, so that one seal serves all concurrent requests.
    sealing: RefCell<BTreeMap<u64, Rc<tokio::sync::Notify>>>,
    /// Chunks whose seal would leave no shard to spare, and since when their other shards are waited for.
    short_seals: RefCell<BTreeMap<u64, Instant>>,
}

impl Sealer {
    pub(crate) fn new(context: &Rc<Context>, repairs: &Rc<Repairs>, backlog: &Rc<Backlog>) -> Sealer {
        let context = Rc::clone(context);
        let repairs = Rc::clone(repairs);
        let backlog = Rc::clone(backlog);
        Sealer { context, repairs, backlog, sealing: RefCell::default(), short_seals: RefCell::default() }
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
            self.backlog.push(why::TRANSCODE, chunk);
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
            let mut answers = self.fence_all(chunk, &row, &disks).await;
            let needed = row.redundancy.policy().map_or(1, Redundancy::needed) as u64;
            for answer in &mut answers {
                // An append is acknowledged only by all shards together, so a shard that is shorter than the committed
                // length must have lost its tail.
                answer.cut |= answer.len.saturating_mul(needed) < row.committed_len;
            }
            let lost = |shard: &ShardRow| disks.get(&shard.disk).is_none_or(|disk| disk.state() == DiskState::Lost);
            let answered = |shard: &ShardRow| answers.iter().any(|answer| answer.placement == shard.placement);
            let unanswered = row.shards.iter().filter(|shard| !answered(shard) && !lost(shard)).count();
            let Some(policy) = row.redundancy.policy() else {
                return Err(MetaServerError::new(class::GIVE_UP, code::OTHER, "chunk without a policy"));
            };
            if row.of_volume {
                // A volume's writes are acknowledged without a commit, so `committed_len` does not cover them.
                outvote_short_shards(policy, &mut answers);
            }
            // A chunk with too few whole shards and no live bytes is sealed empty, since waiting would not bring them back. It
            // may have been granted in a zone that was already down, or have lost a tail whose objects are deleted by now.
            let whole = answers.iter().filter(|answer| answer.len.saturating_mul(needed) >= row.committed_len);
            let is_lost_and_unused = whole.count() + unanswered < policy.needed()
                && row.live_bytes == 0
                && self.context.level() >= level::EMPTY_SEALS;
            let decided = if is_lost_and_unused {
                Some(Decision { len: 0, keep: Vec::new() })
            } else {
                decide(policy, &answers, unanswered)
            };
            let kept = decided.as_ref().map_or(0, |decision| decision.keep.len());
            tracing::debug!(chunk = %ChunkId(chunk), ?row.shards, ?answers, unanswered, ?decided, "asked to seal");
            if unanswered > 0 && kept <= policy.needed() && self.is_too_soon(chunk) {
                let text = format!("{} of {} shards answered, none to spare", answers.len(), row.shards.len());
                return Err(MetaServerError::new(class::RETRY, code::OTHER, text));
            }
            let decided = decided.map(|mut decision| {
                if self.context.platform.injected(InjectedBug::SealTakesLongest) {
                    decision.len = answers.iter().map(|answer| answer.len).max().unwrap_or(0);
                }
                decision
            });
            let Some(decision) = decided else {
                let text = format!("{} of {} shards answered, too few to seal", answers.len(), row.shards.len());
                return Err(MetaServerError::new(class::RETRY, code::OTHER, text));
            };
            let seal = SealChunk { chunk, epoch: row.epoch, len: decision.len, keep: decision.keep, release };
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

    /// A seal drops shards that do not answer, although they may be good and back soon, while the rest may be corrupt.
    /// So a seal that would leave no shard to spare first waits for a while.
    fn is_too_soon(&self, chunk: u64) -> bool {
        let now = self.context.platform.clock().now();
        let mut short = self.short_seals.borrow_mut();
        // Forget old entries. The limit must exceed the longest retry pause, or every retry would look like the first
        // attempt.
        short
            .retain(|_, since| now.saturating_since(*since) < self.context.times.disk_silent * 8 + RETRY_PAUSE_MAX * 2);
        let since = *short.entry(chunk).or_insert(now);
        now.saturating_since(since) < self.context.times.disk_silent * 4
    }

    async fn release_sealed(&self, chunk: u64, row: ChunkRow, release: bool) -> Result<ChunkEntry, MetaServerError> {
        if !release || row.released {
            return Ok(ChunkEntry { chunk, row });
        }
        let seal = SealChunk { chunk, epoch: row.epoch, len: row.sealed_len, keep: Vec::new(), release };
        let mut outcome = self.context.propose_own(Body::SealChunk(seal)).await?;
        outcome.chunks.pop().ok_or_else(|| MetaServerError::new(class::GIVE_UP, code::OTHER, outcome.text()))
    }

    async fn fence_all(&self, chunk: u64, row: &ChunkRow, disks: &BTreeMap<u64, DiskRow>) -> Vec<FenceReply> {
        let mut epoch = row.epoch;
        if self.context.platform.injected(InjectedBug::SealWithoutFence) {
            epoch -= 1;
        }
        let asks = row.shards.iter().map(|shard| async move {
            if disks.get(&shard.disk).is_none_or(|disk| disk.state() == DiskState::Lost) {
                return None;
            }
            let (address, store) = address_of(disks, shard.disk)?;
            let name = ShardName { placement: shard.placement, chunk, index: shard.index };
            let request = Request::Fence(Fence { shard: name, epoch });
            let id = self.context.peers.new_request();
            let timeout = self.context.times.fence_timeout;
            match self.context.peers.call(&address, store, id, request, Bytes::new(), timeout).await {
                Ok(reply) => match reply.answer {
                    Answer::Shard(ShardState { len, cut, from_disk, .. }) => {
                        let from_disk = from_disk && !self.context.platform.injected(InjectedBug::DiskIsBelieved);
                        Some(FenceReply { placement: shard.placement, len, cut, from_disk })
                    }
                    _ => None,
                },
                Err(error) => {
                    tracing::debug!(chunk = %ChunkId(chunk), %error, "a shard did not answer the fence");
                    None
                }
            }
        });
        futures_util::future::join_all(asks).await.into_iter().flatten().collect()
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

#[cfg(test)]
mod tests {
    use super::{Decision, FenceReply, Redundancy, decide, outvote_short_shards};

    fn answer(placement: u64, len: u64, cut: bool) -> FenceReply {
        FenceReply { placement, len, cut, from_disk: false }
    }

    #[test]
    fn shortest_answer_is_the_length_when_no_shard_is_cut() {
        let answers = [answer(1, 10, false), answer(2, 8, false)];
        assert_eq!(decide(Redundancy::Copies(3), &answers, 1), Some(Decision { len: 8, keep: vec![1, 2] }));
        let policy = Redundancy::Erasure { data: 4, parity: 2 };
        assert_eq!(decide(policy, &answers, 4), None);
    }

    #[test]
    fn cut_shards_do_not_decide_before_all_have_answered() {
        let answers = [answer(1, 5, true), answer(2, 5, true)];
        assert_eq!(decide(Redundancy::Copies(3), &answers, 1), None);
        assert_eq!(decide(Redundancy::Copies(3), &answers, 0), Some(Decision { len: 5, keep: vec![1, 2] }));
        let answers = [answer(1, 5, true), answer(2, 9, true), answer(3, 7, true)];
        assert_eq!(decide(Redundancy::Copies(3), &answers, 0), Some(Decision { len: 9, keep: vec![2] }));
    }

    #[test]
    fn whole_answers_decide_and_short_cut_ones_are_dropped() {
        let answers = [answer(1, 5, true), answer(2, 9, false)];
        assert_eq!(decide(Redundancy::Copies(3), &answers, 1), Some(Decision { len: 9, keep: vec![2] }));
    }

    #[test]
    fn shard_that_its_disk_forgot_does_not_shorten_the_chunk() {
        let old = |placement, len| FenceReply { from_disk: true, ..answer(placement, len, false) };
        let answers = [old(1, 5), answer(2, 9, false), answer(3, 9, false)];
        assert_eq!(decide(Redundancy::Copies(3), &answers, 0), Some(Decision { len: 9, keep: vec![2, 3] }));
        // Bytes missing from a correct disk were never acknowledged, so no shard is dropped without need.
        let answers = [old(1, 9), answer(2, 9, false), answer(3, 9, false)];
        assert_eq!(decide(Redundancy::Copies(3), &answers, 0), Some(Decision { len: 9, keep: vec![1, 2, 3] }));
        let answers = [old(1, 5), old(2, 9), old(3, 9)];
        assert_eq!(decide(Redundancy::Copies(3), &answers, 0), Some(Decision { len: 5, keep: vec![1, 2, 3] }));
        // If the two short shards were outvoted, only one copy would be left.
        let answers = [old(1, 5), old(2, 5), answer(3, 9, false)];
        assert_eq!(decide(Redundancy::Copies(3), &answers, 0), Some(Decision { len: 5, keep: vec![1, 2, 3] }));
    }

    #[test]
    fn short_shard_is_outvoted_after_a_restart_of_all_if_one_is_left_to_spare() {
        let sealed = |lens: &[u64]| {
            let old = |(placement, len): (u64, &u64)| FenceReply { from_disk: true, ..answer(placement, *len, false) };
            let mut answers: Vec<FenceReply> = (1..).zip(lens).map(old).collect();
            outvote_short_shards(Redundancy::Copies(3), &mut answers);
            decide(Redundancy::Copies(3), &answers, 3 - lens.len()).map(|decision| (decision.len, decision.keep))
        };
        assert_eq!(sealed(&[5, 9, 9]), Some((9, vec![2, 3])));
        assert_eq!(sealed(&[10, 5, 9]), Some((9, vec![1, 3])));
        assert_eq!(sealed(&[9, 9, 10]), Some((9, vec![1, 2, 3])));
        assert_eq!(sealed(&[5, 9]), Some((5, vec![1, 2])));
    }

    #[test]
    fn unwritten_chunk_is_sealed_without_the_node_that_died() {
        let unknown = |placement| FenceReply { placement, len: 0, cut: true, from_disk: false };
        let copies = Redundancy::Copies(3);
        let two = Redundancy::Copies(2);
        assert_eq!(decide(copies, &[unknown(1), unknown(2)], 1), Some(Decision { len: 0, keep: vec![1, 2] }));
        let stripes = Redundancy::Erasure { data: 4, parity: 2 };
        let four = [1, 2, 3, 4].map(unknown);
        assert_eq!(decide(stripes, &four, 2), Some(Decision { len: 0, keep: vec![1, 2, 3, 4] }));
        assert_eq!(decide(stripes, &four[..3], 3), None);
        // Not enough evidence: a single "unknown", one that was recovered from disk, or one next to a shard with bytes.
        assert_eq!(decide(two, &[unknown(1)], 1), None);
        assert_eq!(decide(copies, &[unknown(1), FenceReply { from_disk: true, ..unknown(2) }], 1), None);
        assert_eq!(decide(copies, &[unknown(1), FenceReply { len: 9, ..unknown(2) }], 1), None);
    }
}
