//! Chooses disks for new shards: feeds `placement` with the current disks and remembers earlier choices.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use platform::clock::Instant;
use platform::injected::InjectedBug;
use proto::meta::PlannedChunk;
use proto::plans::GrantRequest;
use proto::rows::{ClusterRow, SPACE_MIN};
use proto::service::{class, code};
use types::redundancy::Redundancy;

use super::context::Context;
use super::error::MetaServerError;
use super::placement::around_sick::{Detour, Unwell};
use super::placement::capacity::{self, JobRoom, RoomPreference};
use super::placement::disk_table::DiskTable;
use super::placement::disk_view::DiskView;
use super::placement::liveness::Liveness;
use super::placement::new_chunks::Requirements;
use super::placement::planner::Pool;
use super::placement::planner::space::SpaceFacts;
use super::placement::topology::{self, Candidate};

/// How long the pool of a large cluster is cached.
const POOL_AGE: Duration = Duration::from_secs(1);
/// Below this size, a disk's reserve gives a compaction less than 128 MiB.
const SMALL_DISK_BYTES: u64 = 16 << 30;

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
        let mut pool =
            Pool::new(&table.rows, self.candidates(&[])?, space.collect()).with_domains(table.domains.clone());
        pool.avoid_slow(self.context.verdicts().slow_disks());
        pool.facts = self.space_facts(&cluster, &self.view(&table, &liveness));
        Ok(pool.in_cluster(cluster, table.devices))
    }

    fn space_facts(&self, cluster: &ClusterRow, view: &DiskView<'_>) -> SpaceFacts {
        let space = &self.context.space;
        let compression = cluster.compression();
        let can_compress = compression.is_on
            && space.programs.borrow().all_know(proto::level::COMPRESSION, self.context.replica.term());
        let clock_ms = self.context.running_clock_ms().filter(|_| can_compress);
        let preference = cluster.redundancy.policy().map(|policy| RoomPreference::of(view, policy));
        SpaceFacts {
            room: (!self.context.platform.injected(InjectedBug::CompactionWithoutRoom))
                .then(|| Arc::new(JobRoom::of(view))),
            preference: Arc::new(preference.unwrap_or_default()),
            aged_clock_s: clock_ms.map(|clock_ms| (clock_ms / 1000).saturating_sub(compression.after_s)),
            keeps_shards: cluster.keeps_shards_until_clock_ms.is_some(),
            older_sessions: Arc::new(space.programs.borrow().below(proto::level::COMPRESSION).collect()),
            failed_compressions: Arc::new(space.failed_compressions(view.now)),
            reclaim: space.reclaim.borrow().chunks(view.now),
        }
    }

    /// See `WriteAdvice::is_short_of_room`.
    pub(crate) fn is_short_of_room(&self) -> Result<bool, MetaServerError> {
        let table = self.context.disk_table()?;
        let policy = self.context.cluster()?.redundancy.policy();
        Ok(policy.is_some_and(|policy| capacity::is_short(&self.view(&table, &self.context.liveness.borrow()), policy)))
    }

    /// Adds the disks whose reserve is nearly used up to those that a writer avoids, as far as a chunk fits on the others. A grant
    /// that cannot avoid all of them avoids none, and would name the disk again that has just refused the writer.
    pub(crate) fn with_exhausted_disks(&self, avoid: &[u64], policy: Redundancy) -> Result<Vec<u64>, MetaServerError> {
        let table = self.context.disk_table()?;
        let liveness = self.context.liveness.borrow();
        let view = self.view(&table, &liveness);
        let with_less_than = |room_min: u64| {
            let exhausted =
                liveness.live_disks(view.now, view.silent).filter(|report| capacity::for_jobs(report) < room_min);
            Vec::from_iter(exhausted.map(|report| report.disk).chain(avoid.iter().copied()))
        };
        let leaves_enough = |avoided: &Vec<u64>| {
            avoided.len() == avoid.len()
                || topology::plan(policy, &view.candidates(avoided, 0, &BTreeMap::new(), &mut || 0)).is_some()
        };
        Ok([SPACE_MIN, 1].into_iter().map(with_less_than).find(leaves_enough).unwrap_or_else(|| avoid.to_vec()))
    }

    /// Whether one of these disks is so small that its reserve cannot take most of a whole chunk.
    pub(crate) fn has_small_reserve(&self, mut disks: impl Iterator<Item = u64>) -> bool {
        let liveness = self.context.liveness.borrow();
        let now = self.context.platform.clock().now();
        disks.any(|disk| {
            liveness
                .disk(disk, now, self.context.times.disk_silent)
                .is_some_and(|report| report.total_bytes < SMALL_DISK_BYTES)
        })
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

    /// See [`DiskView::around_sick`]. The disks that have a verdict are added to those that the writer calls sick, and
    /// those of a machine that is only busy are taken away.
    pub(crate) fn around_sick(
        &self,
        wanted: &Requirements<'_>,
        ask: &GrantRequest,
        accepts_copies: bool,
    ) -> Result<Detour, MetaServerError> {
        let table = self.context.disk_table()?;
        let now = self.context.platform.clock().now();
        let judged = self.context.verdicts().slow_disks_for(&ask.node, &table);
        let is_merely_busy = |disk: &u64| {
            table.rows.get(disk).is_some_and(|row| self.context.verdicts().is_merely_busy(*disk, row, now))
        };
        let sick = Vec::from_iter(ask.sick.iter().filter(|disk| !is_merely_busy(disk)).chain(&judged).copied());
        let trusts_doubts = self.context.platform.injected(InjectedBug::GrantCrowdsOneMachine);
        let doubtful = if trusts_doubts { &[][..] } else { &ask.doubtful };
        let unwell = Unwell { sick: &sick, judged: &judged, doubtful };
        let liveness = self.context.liveness_of_term();
        let view = self.view(&table, &liveness);
        let detour = view.around_sick(wanted, &unwell, accepts_copies);
        match view.crowds_for_lack_of_heartbeats(&detour, &unwell.failed(wanted), wanted.space_min) {
            true => Err(MetaServerError::disks_not_heard()),
            false => Ok(detour),
        }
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
