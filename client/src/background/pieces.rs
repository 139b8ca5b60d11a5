//! Sends the requests of a job in pieces, each when its store admits it and this machine's link has room for it.
//!
//! A store of an older version admits nothing, and only says whether it serves clients. While it does, it gets one
//! request at a time, with a pause after each.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use platform::Platform;
use platform::clock::Instant;
use proto::background::{Admit, Rank, RepairShare};
use proto::rows::ShardRow;
use rpc::call::CallError;
use rpc::peers::Peers;
use tokio::sync::Mutex;
use types::ids::{ChunkId, RequestId};
use types::range_set::RangeSet;

use super::window::Window;
use crate::chunk::shards::{CallOptions, Shards};

/// For an older store with clients, pause three times as long as the request took (25 % duty cycle).
const PAUSE: u32 = 3;
/// The longest pause, so that a request that was slow for another reason does not stall the job.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// Beside clients, a routine job pauses this many times as long as it has computed, and so takes a tenth of a core.
const COMPUTE_PAUSE: u32 = 9;

/// What the jobs of an executor on one reactor share.
pub(super) struct Pacing {
    pub peers: Peers,
    pub shards: Shards,
    /// As the leader last stated it.
    pub repair_share: Cell<Option<u32>>,
    /// A job has paused for an older store since the last report to the leader.
    pub has_paused: Cell<bool>,
    window: Window,
    /// Held while a job compresses or decompresses, so that the jobs of a reactor take one core at most.
    processor: Mutex<()>,
    older_stores: RefCell<BTreeMap<u64, Rc<Mutex<()>>>>,
    /// By disk. Each piece that waits or is under way holds a reference.
    pending_pieces: RefCell<BTreeMap<u64, Rc<()>>>,
}

impl Pacing {
    pub(super) fn new(peers: Peers, shards: Shards, window: Window) -> Pacing {
        Pacing {
            peers,
            shards,
            repair_share: Cell::default(),
            has_paused: Cell::default(),
            window,
            processor: Mutex::default(),
            older_stores: RefCell::default(),
            pending_pieces: RefCell::default(),
        }
    }

    /// How many pieces of these jobs wait for a disk, or are under way there.
    pub(super) fn pending_at(&self, disk: u64) -> usize {
        self.pending_pieces.borrow().get(&disk).map_or(0, |shared| Rc::strong_count(shared) - 1)
    }
}

/// The requests of one job.
pub(super) struct Pieces {
    pub pacing: Rc<Pacing>,
    pub chunk: ChunkId,
    pub rank: Rank,
    /// Its appends may use the stores' reserve.
    pub frees_room: bool,
    /// From then on the job waits for no turn, because its leader is too old to renew its lease.
    pub hurries_from: Option<Instant>,
    /// See [`proto::plans::RunningJob`] for this field and the next.
    pub steps: Cell<u64>,
    pub yields_to_clients: Cell<bool>,
}

/// What became of the wait for a turn.
#[derive(PartialEq, Eq)]
enum Admission {
    Admitted,
    OlderStore,
}

/// The answer to each request of a piece. The outer error means that the store could not be asked for its turn.
pub(super) type Answers<T> = Result<Vec<Result<T, CallError>>, CallError>;

impl Pieces {
    pub(super) fn platform(&self) -> &Platform {
        self.pacing.peers.platform()
    }

    /// Reads ranges of a shard as one piece.
    pub(super) async fn read(&self, shard: ShardRow, ranges: &[Range<u64>]) -> Answers<Bytes> {
        let request = self.pacing.peers.new_request();
        let len = |range: &Range<u64>| range.end - range.start;
        let read =
            |range: &Range<u64>| self.pacing.shards.read(self.chunk.0, shard, range.start, len(range) as u32, request);
        self.send(shard.disk, request, ranges.iter().map(len).sum(), ranges.iter().map(read)).await
    }

    /// Appends `parts` to a shard as one piece, beginning at `offset`. Each lies wholly inside or outside the `holes`.
    pub(super) async fn append(
        &self,
        shard: ShardRow,
        epoch: u64,
        offset: u64,
        parts: Vec<Bytes>,
        holes: &RangeSet,
    ) -> Result<(), CallError> {
        let request = self.pacing.peers.new_request();
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        let watch = self.pacing.peers.watch();
        let options = CallOptions { watch: Some(&watch), reserve: self.frees_room, ..request.into() };
        let mut next = offset;
        let appends = parts.into_iter().map(|part| {
            let at = next;
            next += part.len() as u64;
            let options = CallOptions { is_hole: holes.overlaps(at..next), ..options };
            self.pacing.shards.append(self.chunk.0, shard, epoch, at, part, options)
        });
        self.send(shard.disk, request, bytes, appends).await?.into_iter().try_for_each(|answer| answer.map(drop))
    }

    /// Runs a computation away from the reactor.
    pub(super) async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let _turn = self.pacing.processor.lock().await;
        let clock = self.platform().clock();
        let began = clock.now();
        let result = self.platform().blocking_pool().run(work).await;
        if self.yields_to_clients.get() && self.rank == Rank::Routine {
            clock.sleep((clock.now().saturating_since(began) * COMPUTE_PAUSE).min(PAUSE_MAX)).await;
        }
        result
    }

    /// Waits until these disks would admit a piece. It follows appends whose disks were not known before.
    pub(super) async fn wait_for_disks(&self, disks: &[u64]) {
        self.wait_for_link().await;
        // A disk that cannot be asked fails the next append, and the writer then takes another chunk.
        join_all(disks.iter().map(|disk| self.wait_for_turn(*disk, self.pacing.peers.new_request(), 0))).await;
    }

    async fn send<T>(
        &self,
        disk: u64,
        request: RequestId,
        bytes: u64,
        calls: impl Iterator<Item = impl Future<Output = Result<T, CallError>>>,
    ) -> Answers<T> {
        let Pacing { shards, window, pending_pieces, .. } = &*self.pacing;
        let _pending = Rc::clone(pending_pieces.borrow_mut().entry(disk).or_default());
        // A disk's turn does not last, so the link comes first.
        self.wait_for_link().await;
        let pauses = self.wait_for_turn(disk, request, bytes).await? == Admission::OlderStore && shards.is_busy();
        if !pauses && !shards.disks().is_slow(disk) {
            let _permit = window.enter().await;
            // The pieces ahead of it in the window may have used up the share.
            self.wait_for_link().await;
            return Ok(join_all(calls).await);
        }
        // On a slow disk, the last of several requests at once would time out.
        let mut answers = Vec::new();
        for call in calls {
            let answer = if pauses { self.with_pause(disk, call).await } else { call.await };
            self.steps.update(|steps| steps + 1);
            match answer {
                Err(error @ CallError::TimedOut { .. }) => return Err(error),
                answer => answers.push(answer),
            }
        }
        Ok(answers)
    }

    /// Waits until the background work of this process is within its share of the machine's link.
    async fn wait_for_link(&self) {
        let clock = self.platform().clock();
        let share = RepairShare::stated(self.pacing.repair_share.get()).thousandths(self.rank);
        while self.hurries_from.is_none_or(|from| clock.now() < from) {
            let wait = self.platform().meters().link_share.wait_for(share, clock.now());
            if wait.is_zero() {
                break;
            }
            self.yields_to_clients.set(true);
            self.steps.update(|steps| steps + 1);
            clock.sleep(wait).await;
        }
    }

    async fn wait_for_turn(&self, disk: u64, request: RequestId, bytes: u64) -> Result<Admission, CallError> {
        let clock = self.platform().clock();
        let began = clock.now();
        while self.hurries_from.is_none_or(|from| clock.now() < from) {
            let asked = clock.now();
            let waited_ms = asked.saturating_since(began).as_millis() as u64;
            let ask = Admit { rank: self.rank.into(), repair_share: self.pacing.repair_share.get(), bytes, waited_ms };
            let answer = self.pacing.shards.admit(disk, ask, request).await?;
            self.steps.update(|steps| steps + 1);
            if !self.pacing.shards.disks().is_slow(disk) {
                let held = Duration::from_millis(answer.map_or(0, |answer| answer.held_ms));
                self.pacing.window.note_delay(clock.now().saturating_since(asked + held));
            }
            let Some(answer) = answer else { return Ok(Admission::OlderStore) };
            self.yields_to_clients.set(answer.has_clients);
            if answer.is_admitted {
                break;
            }
        }
        Ok(Admission::Admitted)
    }

    async fn with_pause<T>(&self, disk: u64, call: impl Future<Output = T>) -> T {
        let store = Rc::clone(self.pacing.older_stores.borrow_mut().entry(disk).or_default());
        let _alone = store.lock().await;
        self.pacing.has_paused.set(true);
        self.yields_to_clients.set(true);
        let clock = self.platform().clock();
        let began = clock.now();
        let answer = call.await;
        clock.sleep((clock.now().saturating_since(began) * PAUSE).min(PAUSE_MAX)).await;
        answer
    }
}

/// Cuts a range into consecutive ones of `step` bytes and a rest.
pub(super) fn split(range: Range<u64>, step: u64) -> impl Iterator<Item = Range<u64>> {
    let end = range.end;
    range.step_by(step as usize).map(move |start| start..end.min(start + step))
}
