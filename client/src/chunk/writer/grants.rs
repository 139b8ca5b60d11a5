//! Chooses the chunk for the next append, leaves chunks on sick disks, and has others granted ahead.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use proto::meta::ChunkEntry;
use proto::plans::StripeFallback;
use rpc::request::carried;
use tokio::sync::Notify;
use types::redundancy::{ChunkPolicy, Redundancy};

use super::{ChunkPool, ChunkWriter, OpenChunk, Registration, WriteError};
use crate::meta::MetaError;
use crate::meta::grants::Avoid;

/// The most chunks in one grant.
const GRANT_MAX: usize = 16;
/// How long to wait for chunks on faster disks while chunks on slow disks are available.
const FASTER_CHUNKS_WAIT: Duration = Duration::from_millis(500);
/// How long chunks on slow disks are used when no others came, before asking again.
const USE_SLOW_FOR: Duration = Duration::from_secs(5);
/// Pause after a failed grant before chunks are requested ahead of need again.
const GRANT_BACKOFF: Duration = Duration::from_secs(1);
/// How long a write waits for space that is being freed, and how often it asks meanwhile. Clients of S3 wait for a minute.
const ROOM_WAIT_MAX: Duration = Duration::from_secs(40);
const ROOM_PAUSE: Duration = Duration::from_millis(200);

impl ChunkWriter {
    /// Like [`ChunkWriter::chunk_with_room`], but falls back to reserved space when the disks are nearly full.
    pub(super) async fn chunk_with_reserve(&self, pool: &Rc<ChunkPool>, len: u64) -> Result<Rc<OpenChunk>, WriteError> {
        match self.chunk_with_room(pool, len).await {
            Err(WriteError::NoSpace(_)) => {
                pool.reserve.set(true);
                self.chunk_with_room(pool, len).await
            }
            other => other,
        }
    }

    /// Like [`ChunkWriter::chunk_with_room`], but waits while a full pool is freeing space. It adds that time to `waited`.
    pub(super) async fn chunk_for_data(
        &self,
        pool: &Rc<ChunkPool>,
        len: u64,
        waited: &mut Duration,
    ) -> Result<Rc<OpenChunk>, WriteError> {
        let clock = self.platform().clock();
        let is_room_coming =
            || matches!(&*pool.failure.borrow(), Some((_, MetaError::Failed(failure))) if failure.is_room_coming());
        loop {
            let began = clock.now();
            match self.chunk_with_room(pool, len).await {
                Err(WriteError::NoSpace(_)) if *waited < ROOM_WAIT_MAX && is_room_coming() => {
                    clock.sleep(ROOM_PAUSE).await
                }
                other => return other,
            }
            *waited += clock.now().saturating_since(began);
        }
    }

    /// A chunk of the pool with room for `len` more logical bytes.
    pub(super) async fn chunk_with_room(&self, pool: &Rc<ChunkPool>, len: u64) -> Result<Rc<OpenChunk>, WriteError> {
        // Registered chunks that still work but whose disks have turned slow: the fallback if no metaserver grants
        // others.
        let mut slow_ones = VecDeque::new();
        loop {
            let session = self.0.meta.session();
            let now = self.platform().clock().now();
            let usable = |open: &Rc<OpenChunk>| {
                let suspect = open.used.get() == 0
                    && open.shards.iter().any(|shard| self.0.shards.disks().failed_since(shard.disk, open.granted));
                // A slow chunk is not abandoned: appends in flight finish, new ones go to another chunk.
                let disks = self.0.shards.disks();
                let mut tolerated = open.tolerated.borrow_mut();
                tolerated.retain(|disk| disks.is_slow(*disk));
                let slowed =
                    open.shards.iter().any(|shard| disks.is_slow(shard.disk) && !tolerated.contains(&shard.disk));
                let works =
                    !open.broken.get() && open.session == session && open.used.get() + len <= open.capacity && !suspect;
                (works, works && (!slowed || now < open.use_slow_until.get()))
            };
            {
                let mut current = pool.current.borrow_mut();
                if let Some(open) = current.as_ref().filter(|open| usable(open).1) {
                    let open = Rc::clone(open);
                    drop(current);
                    if self.is_short(pool, &open) {
                        self.grant_ahead(pool);
                    }
                    return Ok(open);
                }
                let mut ahead = pool.ahead.borrow_mut();
                let before = current.take();
                slow_ones.extend(before.filter(|open| self.0.registration.is_some() && usable(open).0));
                while let Some(next) = ahead.pop_front() {
                    if len > next.capacity {
                        let text = format!("{len} bytes are more than a chunk of {} takes", next.capacity);
                        return Err(WriteError::Unavailable(text));
                    }
                    let (works, is_quick) = usable(&next);
                    if is_quick {
                        pool.begin(self.platform().clock().now(), next.capacity);
                        *current = Some(Rc::clone(&next));
                        break;
                    }
                    if works && self.0.registration.is_some() {
                        slow_ones.push_back(next);
                    }
                }
                if current.is_some() {
                    continue;
                }
            }
            let grants = pool.grants.get();
            let granted = pool.granted.notified();
            self.grant_ahead(pool);
            if slow_ones.is_empty() {
                granted.await;
            } else if self.platform().clock().timeout(FASTER_CHUNKS_WAIT, granted).await.is_err() {
                self.use_slow_chunks(pool, std::mem::take(&mut slow_ones));
                continue;
            }
            let failure = pool.failure.borrow().clone().filter(|(number, _)| *number > grants);
            match failure {
                Some((_, error)) if slow_ones.is_empty() => return Err(error.into()),
                Some(_) => self.use_slow_chunks(pool, std::mem::take(&mut slow_ones)),
                None => {}
            }
        }
    }

    /// Puts chunks on slow disks back into use, unless others have arrived meanwhile: journal replay relies on chunks
    /// being filled in the order in which they were granted.
    fn use_slow_chunks(&self, pool: &ChunkPool, slow_ones: VecDeque<Rc<OpenChunk>>) {
        if pool.current.borrow().is_some() || !pool.ahead.borrow().is_empty() {
            return;
        }
        let until = self.platform().clock().now() + USE_SLOW_FOR;
        slow_ones.iter().for_each(|open| open.use_slow_until.set(until));
        pool.ahead.borrow_mut().extend(slow_ones);
        // Other appends may be waiting for a chunk too.
        pool.granted.notify_waiters();
    }

    /// How many registered chunks to keep ahead. One is enough for background work.
    fn wanted(&self, pool: &ChunkPool) -> usize {
        if self.has_waiting_guest(pool.chunk_policy.policy) { pool.ahead_target.get() } else { 1 }
    }

    pub(super) fn has_waiting_guest(&self, policy: Redundancy) -> bool {
        self.0.registration.as_ref().is_some_and(|registration| registration.has_waiting_guest(policy))
    }

    /// Whether fewer chunks are granted in advance than the target.
    fn is_short(&self, pool: &ChunkPool, open: &OpenChunk) -> bool {
        let now = self.platform().clock().now();
        let ahead = pool.ahead.borrow().len();
        let backs_off = pool.backs_off(now);
        match self.0.registration {
            None => ahead == 0 && open.used.get() > open.capacity / 2,
            // Refill in batches, not one by one.
            Some(_) => !backs_off && ahead < self.wanted(pool).saturating_sub(self.wanted(pool) / 4),
        }
    }

    /// Asks for the next chunks unless a grant is in flight. Runs as a task of its own, so that a caller that gives up
    /// leaves no grant behind.
    fn grant_ahead(&self, pool: &Rc<ChunkPool>) {
        if pool.granting.get() {
            return;
        }
        pool.granting.set(true);
        let for_free_space = pool.reserve.take();
        let count = match self.0.registration {
            Some(_) if !for_free_space => {
                self.wanted(pool).saturating_sub(pool.ahead.borrow().len()).clamp(1, GRANT_MAX)
            }
            _ => 1,
        };
        let this = self.clone();
        let pool = Rc::clone(pool);
        let reserve = for_free_space || self.0.reserve;
        self.platform().tasks().spawn(carried(async move {
            let session = this.0.meta.register().await;
            // A volume pads its records to whole stripes, and asks for copies by itself.
            let stripe_fallback =
                if this.0.registration.is_some() { StripeFallback::Refusal } else { StripeFallback::Copies };
            let avoid = Avoid { stripe_fallback, ..this.0.shards.disks().avoid() };
            let mut slow = [&avoid.slow[..], &avoid.sick].concat();
            slow.extend(this.0.meta.sick_parts().iter().flat_map(|parts| &parts.silent_disks));
            let granted = match session {
                Ok(_) => this.0.meta.grant(pool.partition, pool.chunk_policy, count, reserve, avoid).await,
                Err(error) => Err(error),
            };
            let granted = match (&this.0.registration, granted) {
                (Some(Registration { hook, .. }), Ok(chunks)) => match hook(chunks.clone(), pool.chunk_policy).await {
                    Ok(()) => Ok(chunks),
                    Err(error) => {
                        for entry in chunks {
                            this.0.releases.push(entry.chunk, entry.row.session, true);
                        }
                        Err(error)
                    }
                },
                (_, granted) => granted,
            };
            // A registered chunk must count as open at once: no await between registration and this line.
            let granted = granted.map(|chunks| {
                chunks.into_iter().map(|entry| this.open(entry, pool.chunk_policy, &slow)).collect::<Vec<_>>()
            });
            if let Ok(chunks) = &granted {
                this.look_up(chunks).await;
            }
            pool.grants.set(pool.grants.get() + 1);
            match granted {
                Ok(chunks) => pool.ahead.borrow_mut().extend(chunks),
                Err(error) => {
                    pool.backoff_until.set(Some(this.platform().clock().now() + GRANT_BACKOFF));
                    *pool.failure.borrow_mut() = Some((pool.grants.get(), error));
                }
            }
            pool.granting.set(false);
            pool.granted.notify_waiters();
        }));
    }

    /// Resolves the addresses of these chunks' disks now. A disk may be newer than the map, and the metaserver may be
    /// unreachable by the time the chunk is written.
    async fn look_up(&self, chunks: &[Rc<OpenChunk>]) {
        for shard in chunks.iter().flat_map(|open| &open.shards) {
            if let Err(error) = self.0.shards.disks().place(shard.disk).await {
                tracing::debug!(%error, disk = shard.disk, "where a disk is will be asked when it is written to");
                return;
            }
        }
    }

    /// `slow` lists the disks known to be slow at the grant; the chunk may be on them for lack of others.
    fn open(&self, entry: ChunkEntry, chunk_policy: ChunkPolicy, slow: &[u64]) -> Rc<OpenChunk> {
        let open = Rc::new(OpenChunk {
            chunk: entry.chunk,
            chunk_policy,
            epoch: entry.row.epoch,
            session: entry.row.session,
            cell: entry.row.cell_size.max(1) as usize,
            capacity: entry
                .row
                .capacity
                .min(self.0.registration.as_ref().map_or(u64::MAX, |registration| registration.chunk_max)),
            redundancy: entry.row.redundancy.policy().unwrap_or(chunk_policy.policy),
            tolerated: RefCell::new(
                entry.row.shards.iter().map(|shard| shard.disk).filter(|disk| slow.contains(disk)).collect(),
            ),
            shards: entry.row.shards,
            granted: self.platform().clock().now(),
            use_slow_until: Cell::new(Instant(0)),
            used: Cell::new(0),
            broken: Cell::new(false),
            broke: Notify::new(),
            releases: self.0.releases.clone(),
        });
        let mut all = self.0.open.borrow_mut();
        all.retain(|_, chunk| chunk.strong_count() > 0);
        all.insert(open.chunk, Rc::downgrade(&open));
        drop(all);
        open
    }
}
