//! Chooses disks for new shards: feeds `placement` with the current disks and remembers earlier choices.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use proto::meta::PlannedChunk;
use proto::rows::SPACE_MIN;
use proto::service::{class, code};

use super::context::Context;
use super::error::MetaServerError;
use super::placement::around_sick::Detour;
use super::placement::disk_table::DiskTable;
use super::placement::liveness::Liveness;
use super::placement::new_chunks::{DiskView, Requirements};
use super::placement::planner::Pool;
use super::placement::topology::Candidate;

/// How long the pool of a large cluster is cached.
const POOL_AGE: Duration = Duration::from_secs(1);

pub(crate) struct Allocator {
    context: Rc<Context>,
    /// How often each disk was chosen, to spread new shards evenly.
    chosen: RefCell<BTreeMap<u64, u64>>,
    pool: RefCell<Option<CachedPool>>,
}

impl Allocator {
    pub(crate) fn new(context: &Rc<Context>) -> Allocator {
        Allocator { context: Rc::clone(context), chosen: RefCell::default(), pool: RefCell::default() }
    }

    /// Builds the pool from the current disks.
    pub(crate) fn pool_now(&self) -> Result<Pool, MetaServerError> {
        let now = self.context.platform.clock().now();
        let liveness = self.context.liveness.borrow();
        let live = liveness.live_disks(now, self.context.times.disk_silent);
        let space = live
            .map(|heard| (heard.disk, (heard.total_bytes.saturating_sub(heard.available_bytes), heard.total_bytes)));
        let table = self.context.disk_table()?;
        let cluster = self.context.cluster()?;
        let mut pool = Pool::new(&table.rows, self.candidates(&[])?, space.collect()).with_domains(table.domains);
        pool.avoid_slow(self.context.verdicts().slow_disks());
        Ok(pool.in_cluster(cluster, table.devices))
    }

    /// Like `pool_now`, but cached for a moment in large clusters, where it is costly to build.
    pub(crate) fn pool(&self) -> Result<Rc<Pool>, MetaServerError> {
        let now = self.context.platform.clock().now();
        let changes = self.context.replica.disk_changes();
        if let Some(pool) = self.pool.borrow().as_ref().and_then(|kept| kept.get(changes, now)) {
            return Ok(pool);
        }
        let pool = Rc::new(self.pool_now()?);
        *self.pool.borrow_mut() =
            pool.by_copyset.is_some().then(|| CachedPool { pool: Rc::clone(&pool), changes, made: now });
        Ok(pool)
    }

    /// See [`DiskView::around_sick`]. The disks that are slow for every writer are added to `sick`.
    pub(crate) fn around_sick(
        &self,
        wanted: &Requirements<'_>,
        mut sick: Vec<u64>,
        accepts_copies: bool,
    ) -> Result<Detour, MetaServerError> {
        sick.extend(self.context.verdicts().slow_disks());
        let table = self.context.disk_table()?;
        Ok(self.view(&table, &self.context.liveness_of_term()).around_sick(wanted, &sick, accepts_copies))
    }

    /// Disks for `count` new chunks.
    pub(crate) fn place_chunks(
        &self,
        wanted: &Requirements<'_>,
        count: usize,
    ) -> Result<Vec<PlannedChunk>, MetaServerError> {
        let table = self.context.disk_table()?;
        let liveness = self.context.liveness_of_term();
        let view = self.view(&table, &liveness);
        let mut draw = || self.context.platform.random().next_u64();
        if view.is_too_early_for(wanted, &mut draw) {
            return Err(MetaServerError::disks_not_heard());
        }
        let placed = view.place_chunks(wanted, count, &mut self.chosen.borrow_mut(), &mut draw);
        let chunks = placed.map_err(|few| {
            let text = format!("too few disks for {}: {} usable", wanted.policy, few.usable);
            // Report `FULL` only if space is the cause. A disk that this leader has no heartbeat from may report soon,
            // so in that case the writer waits instead of failing.
            let code = if few.is_full { code::FULL } else { code::OTHER };
            MetaServerError::new(class::RETRY, code, text)
        })?;
        Ok(chunks.into_iter().map(|disks| PlannedChunk { disks }).collect())
    }

    /// Whether this leader is so new that some nodes could not yet send it a heartbeat.
    pub(crate) fn awaits_heartbeats(&self) -> Result<bool, MetaServerError> {
        let table = self.context.disk_table()?;
        let liveness = self.context.liveness_of_term();
        Ok(!self.view(&table, &liveness).awaited_disks(&[]).is_empty())
    }

    fn view<'a>(&self, table: &'a DiskTable, liveness: &'a Liveness) -> DiskView<'a> {
        DiskView { table, liveness, now: self.context.platform.clock().now(), silent: self.context.times.disk_silent }
    }

    /// Counts new shards on these disks, so that later choices prefer others.
    pub(crate) fn note_chosen(&self, disks: impl Iterator<Item = u64>) {
        let mut chosen = self.chosen.borrow_mut();
        let mut kept = self.pool.borrow_mut();
        for disk in disks {
            *chosen.entry(disk).or_insert(0) += 1;
            if let Some(kept) = &mut *kept {
                kept.note_chosen(disk);
            }
        }
    }

    /// Disks that may take a new shard now.
    pub(crate) fn candidates(&self, avoid: &[u64]) -> Result<Vec<Candidate>, MetaServerError> {
        let table = self.context.disk_table()?;
        let liveness = self.context.liveness.borrow();
        let mut draw = || self.context.platform.random().next_u64();
        let chosen = self.chosen.borrow();
        Ok(self.view(&table, &liveness).candidates(avoid, SPACE_MIN, &chosen, &mut draw))
    }
}

/// The disks as they were a moment ago.
struct CachedPool {
    pool: Rc<Pool>,
    /// See `Replica::disk_changes`.
    changes: u64,
    made: Instant,
}

impl CachedPool {
    fn get(&self, changes: u64, now: Instant) -> Option<Rc<Pool>> {
        let is_fresh = self.changes == changes && now.saturating_since(self.made) < POOL_AGE;
        is_fresh.then(|| Rc::clone(&self.pool))
    }

    /// A shard goes to this disk.
    fn note_chosen(&mut self, disk: u64) {
        Rc::make_mut(&mut self.pool).note_chosen(disk);
    }
}
