//! The simulator's state store: a map that reopens at any permitted prefix of its batches.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use platform::Platform;
use platform::injected::InjectedBug;

use super::damage::DamageRecord;
use super::{Batch, FrozenState, NewState, Row, Staging, StagingJob, StoreFault, Visit};

#[derive(Clone, Default)]
struct Contents {
    live: BTreeMap<Vec<u8>, Vec<u8>>,
    durable: BTreeMap<Vec<u8>, Vec<u8>>,
    since_flush: Vec<Batch>,
    rotten: bool,
    /// The rows whose keys begin like this cannot be read.
    rotten_prefix: Option<Vec<u8>>,
    damage: DamageRecord,
    rows_read: Arc<AtomicU64>,
    /// The last staged state, unless it was activated.
    leftover: Option<MemoryStore>,
}

/// A map that can simulate a crash. Clones share it; the simulator keeps one per replica across crashes.
///
/// All reactors of a simulation run on one thread, so its lock is never contended. It only lets the map pass between them.
#[derive(Clone, Default)]
pub struct MemoryStore(Arc<RwLock<Contents>>);

fn put(map: &mut BTreeMap<Vec<u8>, Vec<u8>>, batch: &Batch) {
    for (key, value) in batch {
        match value {
            Some(value) => {
                map.insert(key.clone(), value.clone());
            }
            None => {
                map.remove(key);
            }
        }
    }
}

impl MemoryStore {
    /// Simulates a crash: `choose` picks how many of the unflushed batches survive, in order. Returns how many were
    /// unflushed.
    pub fn crash(&self, choose: impl FnOnce(usize) -> usize) -> usize {
        let inner = &mut *self.contents_mut();
        let all = inner.since_flush.len();
        let keep = choose(all).min(all);
        for batch in inner.since_flush.drain(..).take(keep) {
            put(&mut inner.durable, &batch);
        }
        inner.since_flush.clear();
        inner.live = inner.durable.clone();
        all
    }

    /// From now on the store is damaged, until its whole content is replaced.
    pub fn rot(&self) {
        self.contents_mut().rotten = true;
    }

    /// Damages only the rows whose keys begin with `prefix`, as a bad sector does. `None` makes them readable again.
    pub fn rot_rows(&self, prefix: Option<&[u8]>) {
        self.contents_mut().rotten_prefix = prefix.map(Vec::from);
    }

    /// Returns a store with the same content that shares nothing with this one, as a copy of its files would be.
    pub fn image(&self) -> MemoryStore {
        let damage = DamageRecord::default();
        MemoryStore(Arc::new(RwLock::new(Contents {
            leftover: None,
            damage,
            rows_read: Arc::default(),
            ..self.contents().clone()
        })))
    }

    /// Empties the store, as if its files were deleted.
    pub fn wipe(&self) {
        *self.contents_mut() = Contents::default();
    }

    fn contents(&self) -> RwLockReadGuard<'_, Contents> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn contents_mut(&self) -> RwLockWriteGuard<'_, Contents> {
        self.0.try_write().expect("nothing writes to the map during a read")
    }

    pub(super) fn count_read(&self) {
        self.contents().rows_read.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn rows_read(&self) -> u64 {
        self.contents().rows_read.load(Ordering::Relaxed)
    }

    pub(super) fn check(&self) -> Result<(), StoreFault> {
        if self.contents().rotten { Err(self.meet_damage()) } else { Ok(()) }
    }

    pub(super) fn damage(&self) -> DamageRecord {
        self.contents().damage.clone()
    }

    fn meet_damage(&self) -> StoreFault {
        self.damage().passing(StoreFault::damage("rotten"))
    }

    fn is_rotten(&self, key: &[u8]) -> bool {
        self.contents().rotten_prefix.as_ref().is_some_and(|prefix| key.starts_with(prefix))
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.contents().live.get(key).cloned()
    }

    pub(super) fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) {
        let inner = self.contents();
        if end.is_some_and(|end| end <= start) {
            return;
        }
        let upper = end.map_or(Bound::Unbounded, Bound::Excluded);
        for (key, value) in inner.live.range::<[u8], _>((Bound::Included(start), upper)) {
            if !visit(key, value) {
                break;
            }
        }
    }

    pub(super) fn write(&self, batch: &Batch) {
        let mut inner = self.contents_mut();
        put(&mut inner.live, batch);
        inner.since_flush.push(batch.clone());
    }

    /// Corrupts a row in a way that no checksum detects.
    pub fn forge(&self, prefix: &[u8]) {
        let inner = &mut *self.contents_mut();
        for rows in [&mut inner.live, &mut inner.durable] {
            let row = rows.iter_mut().find(|(key, value)| key.starts_with(prefix) && !value.is_empty());
            if let Some(byte) = row.and_then(|(_, value)| value.last_mut()) {
                *byte ^= 1;
            }
        }
    }

    pub(super) fn flush(&self) {
        let inner = &mut *self.contents_mut();
        for batch in inner.since_flush.drain(..) {
            put(&mut inner.durable, &batch);
        }
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.contents().live.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
    }

    /// A store that reads as this one does now.
    pub(super) fn copy(&self) -> MemoryStore {
        let inner = self.contents();
        MemoryStore(Arc::new(RwLock::new(Contents {
            live: inner.live.clone(),
            rotten: inner.rotten,
            rotten_prefix: inner.rotten_prefix.clone(),
            damage: inner.damage.clone(),
            ..Contents::default()
        })))
    }

    pub(super) fn stage(&self, platform: &Platform) -> Box<dyn Staging> {
        let inner = &mut *self.contents_mut();
        let reused = inner.leftover.take().filter(|_| platform.injected(InjectedBug::SnapshotOverLeftovers));
        let new = inner.leftover.insert(reused.unwrap_or_default()).clone();
        Box::new(MemoryStaging { store: self.clone(), new })
    }

    pub(super) fn replace(&self, pages: &[Vec<(Vec<u8>, Vec<u8>)>]) {
        let inner = &mut *self.contents_mut();
        inner.live = pages.iter().flatten().cloned().collect();
        inner.durable = inner.live.clone();
        inner.since_flush.clear();
        inner.rotten = false;
        inner.rotten_prefix = None;
        inner.damage = DamageRecord::default();
    }
}

/// In a simulation nothing runs concurrently with a job, so the live map can serve as the job's frozen view.
impl FrozenState for MemoryStore {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        self.check()?;
        match MemoryStore::get(self, key) {
            Some(_) if self.is_rotten(key) => Err(self.meet_damage()),
            found => Ok(found),
        }
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault> {
        self.check()?;
        let mut is_rotten = false;
        MemoryStore::scan(self, start, end, &mut |key, value| {
            is_rotten = self.is_rotten(key);
            !is_rotten && visit(key, value)
        });
        if is_rotten { Err(self.meet_damage()) } else { Ok(()) }
    }
}

impl NewState for MemoryStore {
    fn put(&mut self, rows: &[Row<'_>]) -> Result<(), StoreFault> {
        self.write(&rows.iter().map(|(key, value)| (key.to_vec(), Some(value.to_vec()))).collect());
        Ok(())
    }

    fn flush(&mut self) -> Result<(), StoreFault> {
        MemoryStore::flush(self);
        Ok(())
    }
}

struct MemoryStaging {
    store: MemoryStore,
    new: MemoryStore,
}

impl Staging for MemoryStaging {
    fn submit(&self, job: StagingJob) {
        job(&mut self.new.clone());
    }

    fn activate(self: Box<Self>, _platform: &Platform) -> Result<(), StoreFault> {
        *self.store.contents_mut() = std::mem::take(&mut self.new.contents_mut());
        Ok(())
    }
}
