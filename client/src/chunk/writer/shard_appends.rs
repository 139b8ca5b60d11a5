//! One append to all shards of a chunk. It succeeds only when every shard has acknowledged it. If it waits for one machine
//! alone, it fails early, so that the writer stores the bytes in another chunk.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use platform::clock::Instant;
use platform::injected::InjectedBug;
use proto::rows::ShardRow;
use proto::service::code;
use proto::traffic_class::TrafficClass;
use rpc::call::CallError;
use rpc::watch::Watch;

use super::{APPEND_MAX, ChunkWriter, OpenChunk};
use crate::chunk::shards::CallOptions;

/// A machine straggles if it is to blame for this long, and for this many times as long as the others took.
const STRAGGLES_AFTER: Duration = Duration::from_millis(100);
const STRAGGLER_FACTOR: u32 = 8;
/// While other calls wait in queues, it must also be to blame for this many times as long as they wait.
const QUEUEING_FACTOR: u32 = 4;
const STRAGGLER_CHECK_PERIOD: Duration = Duration::from_millis(25);
/// An append that has taken this long is given up if the leader has called one of its disks sick meanwhile.
const SICK_PATIENCE: Duration = Duration::from_secs(2);
/// A writer leaves a chunk for a straggler once in this time, so that an overload does not use up chunks.
const STRAGGLER_PAUSE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct AppendFailure {
    pub why: String,
    /// Another process sealed the chunk, so there is no reason to expect the next chunk to fail.
    pub is_sealed: bool,
    pub is_full: bool,
}

impl AppendFailure {
    fn by(error: &CallError) -> AppendFailure {
        let is_sealed =
            matches!(error, CallError::Refused(failure) if matches!(failure.code, code::FENCED | code::SEALED));
        let is_full = matches!(error, CallError::Refused(failure) if failure.code == code::FULL);
        AppendFailure { why: error.to_string(), is_sealed, is_full }
    }

    fn with_another() -> AppendFailure {
        AppendFailure { why: "an earlier append failed".into(), ..AppendFailure::default() }
    }
}

/// Which shards have answered an append so far.
#[derive(Default)]
struct Answers {
    /// One bit for each shard index.
    indexes: Cell<u64>,
    last: Cell<Instant>,
}

impl Answers {
    fn has(&self, shard: &ShardRow) -> bool {
        self.indexes.get() >> shard.index & 1 == 1
    }
}

impl ChunkWriter {
    pub(super) async fn append_all(
        &self,
        open: &OpenChunk,
        offset: u64,
        payloads: &[Bytes],
        reserve: bool,
    ) -> Result<(), AppendFailure> {
        let broke = open.broke.notified();
        if open.broken.get() {
            return Err(AppendFailure::with_another());
        }
        let peers = self.0.meta.peers();
        let watch = &peers.watch();
        let class = self.has_waiting_guest(open.redundancy).then_some(TrafficClass::VolumeWrites);
        let options = CallOptions { watch: Some(watch), class, reserve, ..peers.new_request().into() };
        let answers = &Answers::default();
        let calls = open.shards.iter().map(|shard| async move {
            let payload = &payloads[shard.index as usize];
            let append = |start: usize| {
                let piece = payload.slice(start..payload.len().min(start + APPEND_MAX));
                self.0.shards.append(open.chunk, *shard, open.epoch, offset + start as u64, piece, options)
            };
            // Stripes that are written as copies can be more than a shard takes in one call.
            let answer = match payload.len() {
                ..=APPEND_MAX => append(0).await.map(drop),
                len => try_join_all((0..len).step_by(APPEND_MAX).map(append)).await.map(drop),
            };
            answers.indexes.set(answers.indexes.get() | 1 << shard.index);
            answers.last.set(self.platform().clock().now());
            answer
        });
        tokio::select! {
            biased;
            acks = join_all(calls) => match self.first_error(acks) {
                None => Ok(()),
                Some(error) => Err(AppendFailure::by(&error)),
            },
            () = broke => Err(AppendFailure::with_another()),
            () = self.find_straggler(open, answers, watch) => match self.platform().injected(InjectedBug::AckWithoutStraggler) {
                true => Ok(()),
                false => Err(AppendFailure { why: "one machine is much slower than the others".into(), ..Default::default() }),
            },
        }
    }

    /// Every shard must have acknowledged.
    fn first_error<T, E>(&self, acks: Vec<Result<T, E>>) -> Option<E> {
        let all = acks.len();
        let mut errors = acks.into_iter().filter_map(Result::err);
        let first = errors.next();
        let one_alone = errors.next().is_none() && all > 2;
        first.filter(|_| !(one_alone && self.platform().injected(InjectedBug::AckWithoutOne)))
    }

    /// Returns when the append has waited too long for one machine, whose disks are then avoided, or for a sick disk.
    async fn find_straggler(&self, open: &OpenChunk, answers: &Answers, watch: &Watch) {
        let clock = self.platform().clock();
        let began = clock.now();
        let mut blame = watch.blame();
        let mut step = STRAGGLES_AFTER / 2;
        loop {
            clock.sleep(step).await;
            let blamed = blame.add_step(step);
            let others_took = answers.last.get().saturating_since(began);
            let limit =
                STRAGGLES_AFTER.max(others_took * STRAGGLER_FACTOR).max(watch.recent_queueing() * QUEUEING_FACTOR);
            let is_due = blamed >= limit && clock.now() >= self.0.stays_until.get();
            if is_due && let Some(disks) = self.awaited_on_one_machine(open, answers) {
                disks.into_iter().for_each(|disk| self.0.shards.disks().mark_straggler(disk));
                self.0.stays_until.set(clock.now() + STRAGGLER_PAUSE);
                self.platform().cover("append leaves a machine that straggles");
                return;
            }
            if clock.now() >= began + SICK_PATIENCE && self.awaits_sick_disk(open, answers) {
                return;
            }
            step = STRAGGLER_CHECK_PERIOD;
        }
    }

    /// A peer whose link has turned slow still takes bytes and is never to blame, but may need minutes for those in flight.
    fn awaits_sick_disk(&self, open: &OpenChunk, answers: &Answers) -> bool {
        let has_turned_sick = |disk: u64| self.0.meta.is_disk_sick(disk) && !open.tolerated.borrow().contains(&disk);
        self.platform().clock().now() >= open.use_slow_until.get()
            && open.shards.iter().any(|shard| !answers.has(shard) && has_turned_sick(shard.disk))
    }

    /// The disks that have not answered, if they are on one machine, and if another chunk may do without them.
    fn awaited_on_one_machine(&self, open: &OpenChunk, answers: &Answers) -> Option<Vec<u64>> {
        let awaited: Vec<u64> =
            open.shards.iter().filter(|shard| !answers.has(shard)).map(|shard| shard.disk).collect();
        let first = *awaited.first().filter(|disk| !open.tolerated.borrow().contains(disk))?;
        let is_there = |disk: &u64| self.0.shards.disks().share_machine(first, *disk);
        (awaited.iter().all(is_there) && !open.shards.iter().all(|shard| is_there(&shard.disk))).then_some(awaited)
    }
}
