//! The chunk writer: appends to granted chunks, and every shard must acknowledge. If an append fails or its outcome is
//! unknown, the writer abandons the chunk, has it sealed in the background and continues in one that was granted ahead.
//!
//! ```text
//! append -> turn -> chunk with room -> all shards at once -> all acked: extent
//!                                           | any error: chunk is broken, same bytes to the next chunk
//! ```
//!
//! A chunk stays pinned while extents in it may still be committed; when the last pin goes the
//! metaserver is told that this session will not name it again.

mod at_hand;
mod grants;
mod shard_appends;
pub mod window;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use futures_util::future::poll_immediate;
use platform::clock::Instant;
use proto::meta::ChunkEntry;
use proto::rows::ShardRow;
use proto::service::code;
use thiserror::Error;
use tokio::sync::Notify;
use types::extent::Extent;
use types::ids::{ChunkId, Partition};
use types::redundancy::{ChunkPolicy, Redundancy};

use self::shard_appends::AppendFailure;
use self::window::{Permit, Window};
use super::parity::Parity;
use super::pieces::len_of;
use super::release::ReleaseQueue;
use super::shards::Shards;
use crate::meta::{MetaClient, MetaError, ReleasesChunks};

/// The most bytes one shard takes in one append.
pub const APPEND_MAX: usize = 1 << 20;
/// How long an append tries before it gives up. Its wait for a turn counts only while no other append is stored.
const PATIENCE: Duration = Duration::from_secs(20);
/// An append that is out of patience still takes its turn, unless nothing has been stored for this long.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// Chunks that an append may abandon before it starts to back off.
const GIVEN_UP_AT_ONCE: u32 = 2;
/// The first backoff; each is twice the one before, up to 64 times this.
const BACKOFF_MIN: Duration = Duration::from_millis(4);
/// The pause doubles this often, or more often while stores are full: there the seal and the deletion of each abandoned chunk use
/// up some of the last room.
const DOUBLINGS_MAX: u32 = 6;
const DOUBLINGS_MAX_IF_FULL: u32 = 9;
/// A writer with a registration hook keeps enough chunks granted ahead to write this long at its recent rate, so that a
/// metaserver outage of this length does not stall writes.
const AHEAD: Duration = Duration::from_secs(45);
/// The most chunks kept ahead.
const AHEAD_MAX: usize = 80;

/// Why bytes could not be stored.
#[derive(Debug, Error, Clone)]
pub enum WriteError {
    /// No chunk was granted, or no chunk accepted the bytes in time.
    #[error("no chunk took the bytes: {0}")]
    Unavailable(String),
    /// The pool is full.
    #[error("no space: {0}")]
    NoSpace(String),
    /// The session has ended: the whole operation must start again.
    #[error("the session has ended")]
    SessionEnded,
}

impl From<MetaError> for WriteError {
    fn from(error: MetaError) -> WriteError {
        match error {
            MetaError::SessionEnded => WriteError::SessionEnded,
            MetaError::Failed(failure) if failure.code == code::FULL => WriteError::NoSpace(failure.text),
            other => WriteError::Unavailable(other.to_string()),
        }
    }
}

/// A chunk granted to this process.
struct OpenChunk {
    chunk: u64,
    chunk_policy: ChunkPolicy,
    epoch: u64,
    session: u64,
    cell: usize,
    capacity: u64,
    shards: Vec<ShardRow>,
    /// That of `chunk_policy`, or copies if the leader could not place stripes on healthy parts.
    redundancy: Redundancy,
    /// Its disks that have been slow since before it was granted. The leader had no others.
    tolerated: RefCell<Vec<u64>>,
    /// Until then the chunk is used even if one of its disks has turned slow, because no other chunk was available.
    use_slow_until: Cell<Instant>,
    /// When the chunk was granted. Disk failures before that time were already known when its disks were chosen.
    granted: Instant,
    /// Logical bytes handed out.
    used: Cell<u64>,
    broken: Cell<bool>,
    broke: Notify,
    releases: ReleaseQueue,
}

impl Drop for OpenChunk {
    fn drop(&mut self) {
        self.releases.push(self.chunk, self.session, true);
    }
}

/// Keeps a chunk from being released while its extents may still be committed.
#[derive(Clone)]
pub struct Pin(#[expect(dead_code, reason = "held for its drop")] Rc<OpenChunk>);

/// The current chunk and those granted ahead, for one partition and chunk policy.
struct ChunkPool {
    partition: Partition,
    chunk_policy: ChunkPolicy,
    current: RefCell<Option<Rc<OpenChunk>>>,
    ahead: RefCell<VecDeque<Rc<OpenChunk>>>,
    granting: Cell<bool>,
    /// The next grant may use reserved space.
    reserve: Cell<bool>,
    granted: Notify,
    failure: RefCell<Option<(u64, MetaError)>>,
    grants: Cell<u64>,
    /// Start of the current measurement of the write rate, and the bytes appended since.
    begun: Cell<Option<Instant>>,
    bytes: Cell<u64>,
    /// How many chunks to keep granted ahead.
    ahead_target: Cell<usize>,
    /// No chunks are requested in advance before this time.
    backoff_until: Cell<Option<Instant>>,
    window: Rc<Window>,
}

impl ChunkPool {
    fn backs_off(&self, now: Instant) -> bool {
        self.backoff_until.get().is_some_and(|until| now < until)
    }

    /// Called when a chunk of `capacity` bytes is started: derives from the write rate how many chunks to keep ahead.
    fn begin(&self, now: Instant, capacity: u64) {
        let bytes = self.bytes.get();
        if let Some(begun) = self.begun.get() {
            // The last chunk was abandoned early: too few bytes to measure a rate.
            if bytes < capacity / 2 {
                return;
            }
            let took = now.saturating_since(begun).max(Duration::from_millis(1));
            let chunks = (AHEAD.as_nanos() * u128::from(bytes)).div_ceil(took.as_nanos() * u128::from(capacity));
            self.ahead_target.set(usize::try_from(chunks).unwrap_or(AHEAD_MAX).clamp(1, AHEAD_MAX));
        }
        self.begun.set(Some(now));
        self.bytes.set(0);
    }
}

/// Whether an append waits in the window of its pool.
enum Pacing {
    /// It may have its first turn already.
    InTurn(Option<Permit>),
    AtOnce,
}

/// What the attempts of one append share.
struct Attempts {
    reserve: bool,
    pacing: Pacing,
    deadline: Instant,
    waited_for_room: Duration,
}

impl Attempts {
    fn are_over(&self, now: Instant) -> bool {
        now >= self.deadline + self.waited_for_room
    }
}

/// Records granted chunks in their owner's metadata before the first byte is written to them.
pub type RegistrationHook =
    Box<dyn Fn(Vec<ChunkEntry>, ChunkPolicy) -> std::pin::Pin<Box<dyn Future<Output = Result<(), MetaError>>>>>;

/// What makes a writer that of a volume's journal.
pub struct Registration {
    pub hook: RegistrationHook,
    /// The most logical bytes in a chunk.
    pub chunk_max: u64,
    /// Its stripes hold changes, as copies always do, and not moved data.
    pub stripes_changes: bool,
}

impl Registration {
    fn has_waiting_guest(&self, policy: Redundancy) -> bool {
        self.stripes_changes || policy.needed() == 1
    }
}

struct WriterState {
    /// Its writes free space, so they may use reserved space.
    reserve: bool,
    registration: Option<Registration>,
    meta: MetaClient,
    shards: Shards,
    pools: RefCell<BTreeMap<(Partition, ChunkPolicy), Rc<ChunkPool>>>,
    parity: Parity,
    releases: ReleaseQueue,
    /// Chunks that were granted, for as long as anything is or may be appended to them.
    open: RefCell<BTreeMap<u64, Weak<OpenChunk>>>,
    /// Until then no append leaves its chunk because one machine straggles.
    stays_until: Cell<Instant>,
}

impl WriterState {
    fn release_chunks(&self, is_released: impl Fn(u64) -> bool) {
        for pool in self.pools.borrow().values() {
            pool.current.borrow_mut().take_if(|open| is_released(open.chunk));
            pool.ahead.borrow_mut().retain(|open| !is_released(open.chunk));
        }
    }
}

impl ReleasesChunks for WriterState {
    fn release(&self, chunks: &[u64]) {
        self.release_chunks(|chunk| chunks.contains(&chunk));
    }
}

/// The writer of a process. Cheap to clone.
#[derive(Clone)]
pub struct ChunkWriter(Rc<WriterState>);

impl ChunkWriter {
    /// A writer; it requests chunks when the first bytes come.
    pub fn new(meta: MetaClient, shards: Shards) -> ChunkWriter {
        ChunkWriter::build(false, None, meta, shards)
    }

    /// A writer that registers each chunk with its owner before the first byte.
    pub fn with_registration(meta: MetaClient, shards: Shards, registration: Registration) -> ChunkWriter {
        ChunkWriter::build(false, Some(registration), meta, shards)
    }

    /// A writer for compaction: it may use the space that nearly full disks reserve for that.
    pub fn from_reserve(meta: MetaClient, shards: Shards) -> ChunkWriter {
        ChunkWriter::build(true, None, meta, shards)
    }

    fn build(reserve: bool, registration: Option<Registration>, meta: MetaClient, shards: Shards) -> ChunkWriter {
        let state = Rc::new(WriterState {
            reserve,
            registration,
            releases: ReleaseQueue::new(meta.clone()),
            meta,
            shards,
            pools: RefCell::new(BTreeMap::new()),
            parity: Parity::default(),
            open: RefCell::default(),
            stays_until: Cell::default(),
        });
        if state.registration.is_none() {
            state.meta.add_writer(Rc::<WriterState>::downgrade(&state));
        }
        ChunkWriter(state)
    }

    pub fn platform(&self) -> &platform::Platform {
        self.0.meta.platform()
    }

    /// Chunks that are being written, granted ahead or still pinned.
    pub fn open_chunks(&self) -> BTreeSet<u64> {
        let mut open = self.0.open.borrow_mut();
        open.retain(|_, chunk| chunk.strong_count() > 0);
        open.keys().copied().collect()
    }

    pub fn open_chunks_of(&self, chunk_policy: ChunkPolicy) -> Vec<u64> {
        let open = self.0.open.borrow();
        open.values()
            .filter_map(Weak::upgrade)
            .filter(|chunk| chunk.chunk_policy == chunk_policy)
            .map(|chunk| chunk.chunk)
            .collect()
    }

    /// Logical bytes used so far in each open chunk.
    pub fn filled(&self) -> BTreeMap<u64, u64> {
        let open = self.0.open.borrow();
        open.values().filter_map(Weak::upgrade).map(|chunk| (chunk.chunk, chunk.used.get())).collect()
    }

    /// Releases the chunks that were never written and returns their ids. If the caller drops them from their owner's
    /// metadata, the disks need not keep empty shards for them.
    pub fn release_unused(&self) -> Vec<u64> {
        let mut unused = Vec::new();
        for pool in self.0.pools.borrow().values() {
            let current = pool.current.borrow_mut().take_if(|open| open.used.get() == 0);
            unused.extend(pool.ahead.take().into_iter().chain(current));
        }
        // A second reference means that an append is about to use the chunk.
        unused.retain(|open| open.used.get() == 0 && Rc::strong_count(open) == 1);
        unused.iter().map(|open| open.chunk).collect()
    }

    /// Appends nothing more to these chunks. Each is released when its last pin goes.
    pub fn release_chunks(&self, is_released: impl Fn(u64) -> bool) {
        self.0.release_chunks(is_released);
    }

    /// Releases the open chunks of other policies, so that they are sealed and transcoded after the cluster's
    /// redundancy has changed.
    pub fn keep_only(&self, policy: Redundancy) {
        let kept = [ChunkPolicy::from(policy), policy.small()];
        // Dropped outside the borrow: dropping the last reference to a chunk queues its release.
        let mut gone = Vec::new();
        self.0.pools.borrow_mut().retain(|(_, chunk_policy), pool| {
            let keep = kept.contains(&ChunkPolicy { prefers_ssd: false, ..*chunk_policy })
                || chunk_policy.class != 0
                || pool.granting.get();
            if !keep {
                gone.push(Rc::clone(pool));
            }
            keep
        });
    }

    /// Stripe length (the unit of appends; 1 for copies) and capacity, in bytes, of the chunk that
    /// [`ChunkWriter::append_from_reserve`] will use next.
    ///
    /// # Errors
    /// No chunk can be had.
    pub async fn shape_from_reserve(
        &self,
        partition: Partition,
        chunk_policy: ChunkPolicy,
    ) -> Result<(u64, u64), WriteError> {
        let chunk = self.chunk_with_reserve(&self.pool(partition, chunk_policy), 1).await?;
        let stripe = match chunk_policy.policy {
            Redundancy::Copies(_) => 1,
            Redundancy::Erasure { data, .. } => u64::from(data) * chunk.cell as u64,
        };
        Ok((stripe, chunk.capacity))
    }

    /// Bytes of a stripe of this policy in the next chunk: the unit of [`ChunkWriter::append`].
    ///
    /// # Errors
    /// No chunk can be had.
    pub async fn stripe_len(&self, partition: Partition, policy: impl Into<ChunkPolicy>) -> Result<usize, WriteError> {
        let chunk_policy = policy.into();
        match chunk_policy.policy {
            Redundancy::Copies(_) => Ok(1),
            Redundancy::Erasure { data, .. } => {
                let pool = self.pool(partition, chunk_policy);
                let chunk = self.chunk_for_data(&pool, 1, &mut Duration::default()).await?;
                Ok(usize::from(data) * chunk.cell)
            }
        }
    }

    /// Stores `data` (for erasure: whole stripes, at most [`APPEND_MAX`] a column; for copies at
    /// most [`APPEND_MAX`]); durable on all shards when this returns. `logical` of the extent is 0.
    ///
    /// # Errors
    /// See [`WriteError`]; nothing is visible then.
    pub async fn append(
        &self,
        partition: Partition,
        chunk_policy: impl Into<ChunkPolicy>,
        data: Bytes,
    ) -> Result<(Extent, Pin), WriteError> {
        self.append_with(partition, chunk_policy.into(), vec![data], self.0.reserve, Pacing::InTurn(None)).await
    }

    /// Waits until an append of `len` bytes may begin. Unlike an append, this wait may be cancelled.
    pub async fn wait_for_turn(&self, partition: Partition, chunk_policy: ChunkPolicy, len: usize) -> Permit {
        self.pool(partition, chunk_policy).window.enter(self.platform().clock(), len as u64).await
    }

    /// Like [`ChunkWriter::append`], after [`ChunkWriter::wait_for_turn`]. Stripes are made of the pieces without joining them first.
    pub async fn append_in_turn(
        &self,
        partition: Partition,
        chunk_policy: ChunkPolicy,
        pieces: Vec<Bytes>,
        turn: Permit,
    ) -> Result<(Extent, Pin), WriteError> {
        self.append_with(partition, chunk_policy, pieces, self.0.reserve, Pacing::InTurn(Some(turn))).await
    }

    /// Like [`ChunkWriter::append`], but ahead of those that wait for their turn. The caller limits what it has in flight.
    pub(super) async fn append_at_once(
        &self,
        partition: Partition,
        chunk_policy: ChunkPolicy,
        data: Bytes,
    ) -> Result<(Extent, Pin), WriteError> {
        self.append_with(partition, chunk_policy, vec![data], self.0.reserve, Pacing::AtOnce).await
    }

    /// Like [`ChunkWriter::append`], for writes that eventually free space: they may use reserved space.
    ///
    /// # Errors
    /// See [`WriteError`]; nothing is visible then.
    pub async fn append_from_reserve(
        &self,
        partition: Partition,
        chunk_policy: ChunkPolicy,
        data: Bytes,
    ) -> Result<(Extent, Pin), WriteError> {
        self.append_with(partition, chunk_policy, vec![data], true, Pacing::InTurn(None)).await
    }

    #[boxed(?Send)]
    async fn append_with(
        &self,
        partition: Partition,
        chunk_policy: ChunkPolicy,
        pieces: Vec<Bytes>,
        reserve: bool,
        pacing: Pacing,
    ) -> Result<(Extent, Pin), WriteError> {
        let len = len_of(&pieces);
        assert!(len / chunk_policy.policy.needed() <= APPEND_MAX, "more than an append takes");
        let clock = self.platform().clock().clone();
        let began = if let Pacing::InTurn(Some(turn)) = &pacing { turn.asked } else { clock.now() };
        let mut attempts = Attempts { reserve, pacing, deadline: began + PATIENCE, waited_for_room: Duration::ZERO };
        let pool = self.pool(partition, chunk_policy);
        let mut columns: Option<((Redundancy, usize), Vec<Bytes>)> = None;
        let mut given_up = 0u32;
        loop {
            let (open, turn) = self.chunk_in_turn(&pool, len as u64, &mut attempts).await?;
            let policy = open.redundancy;
            if columns.as_ref().is_none_or(|(layout, _)| *layout != (policy, open.cell)) {
                columns =
                    Some(((policy, open.cell), self.0.parity.columns(self.platform(), policy, open.cell, &pieces)));
            }
            let Some((_, payloads)) = &columns else { continue };
            let AppendFailure { why, is_sealed, is_full } =
                match self.append_to(&pool, &open, len as u64, payloads, reserve, turn).await {
                    Ok(extent) => return Ok((extent, Pin(open))),
                    Err(failed) => failed,
                };
            if attempts.are_over(clock.now()) {
                return Err(WriteError::Unavailable(why));
            }
            if is_sealed {
                continue;
            }
            // Back off after a few abandoned chunks. A single failing disk costs one or two chunks, but in an outage
            // every attempt would waste another one.
            if given_up >= GIVEN_UP_AT_ONCE {
                let doublings =
                    (given_up - GIVEN_UP_AT_ONCE).min(if is_full { DOUBLINGS_MAX_IF_FULL } else { DOUBLINGS_MAX });
                clock.sleep(BACKOFF_MIN * (1 << doublings)).await;
            }
            given_up += 1;
        }
    }

    /// One attempt with `len` logical bytes. Nothing may have been awaited since the chunk was chosen. A failure gives the chunk up.
    async fn append_to(
        &self,
        pool: &ChunkPool,
        open: &Rc<OpenChunk>,
        len: u64,
        payloads: &[Bytes],
        reserve: bool,
        turn: Option<Permit>,
    ) -> Result<Extent, AppendFailure> {
        let offset = open.used.get();
        assert!(offset + len <= open.capacity, "append beyond the chunk's capacity");
        open.used.set(offset + len);
        pool.bytes.set(pool.bytes.get() + len);
        let shard_offset = offset / open.redundancy.needed() as u64;
        if let Err(failed) = self.append_all(open, shard_offset, payloads, reserve).await {
            drop(turn);
            tracing::debug!(chunk = %ChunkId(open.chunk), why = %failed.why, "chunk given up, going on in another one");
            self.give_up(pool, open);
            return Err(failed);
        }
        turn.inspect(|turn| turn.note_stored(self.platform().clock().now()));
        Ok(Extent { logical: 0, chunk: ChunkId(open.chunk), offset, len })
    }

    /// Waits for the turn of an attempt and then chooses its chunk, so that no offset is held during the wait.
    async fn chunk_in_turn(
        &self,
        pool: &Rc<ChunkPool>,
        len: u64,
        attempts: &mut Attempts,
    ) -> Result<(Rc<OpenChunk>, Option<Permit>), WriteError> {
        let clock = self.platform().clock();
        loop {
            let turn = match &mut attempts.pacing {
                Pacing::AtOnce => None,
                Pacing::InTurn(None) => Some(pool.window.enter(clock, len).await),
                Pacing::InTurn(first) => first.take(),
            };
            if let Some(turn) = &turn {
                attempts.deadline = attempts.deadline + turn.moved_for;
                if turn.stalled_for >= STALLED_AFTER && attempts.are_over(clock.now()) {
                    return Err(WriteError::Unavailable("the appends before it could not be stored".into()));
                }
            }
            let mut choosing = pin!(async {
                match attempts.reserve {
                    true => self.chunk_with_reserve(pool, len).await,
                    false => self.chunk_for_data(pool, len, &mut attempts.waited_for_room).await,
                }
            });
            if turn.is_none() {
                return Ok((choosing.await?, None));
            }
            if let Some(open) = poll_immediate(&mut choosing).await {
                return Ok((open?, turn));
            }
            // All who wait behind it need that chunk too, and must hear at the same time if there is none.
            drop(turn);
            choosing.await?;
        }
    }

    pub fn parity(&self) -> &Parity {
        &self.0.parity
    }

    fn give_up(&self, pool: &ChunkPool, open: &Rc<OpenChunk>) {
        pool.current.borrow_mut().take_if(|current| Rc::ptr_eq(current, open));
        if !open.broken.replace(true) {
            open.broke.notify_waiters();
            // Sealed soon, so that its missing shard is rebuilt; released when the last pin goes.
            self.0.releases.push(open.chunk, open.session, false);
        }
    }

    fn pool(&self, partition: Partition, chunk_policy: ChunkPolicy) -> Rc<ChunkPool> {
        let mut pools = self.0.pools.borrow_mut();
        let pool = pools.entry((partition, chunk_policy)).or_insert_with(|| {
            Rc::new(ChunkPool {
                partition,
                chunk_policy,
                current: RefCell::new(None),
                ahead: RefCell::new(VecDeque::new()),
                granting: Cell::new(false),
                reserve: Cell::new(false),
                granted: Notify::new(),
                failure: RefCell::new(None),
                grants: Cell::new(0),
                begun: Cell::new(None),
                bytes: Cell::new(0),
                ahead_target: Cell::new(1),
                backoff_until: Cell::new(None),
                window: Rc::default(),
            })
        });
        Rc::clone(pool)
    }
}
