//! The entry point for `bixi-scale`: the leader's own code for heartbeats, grants and repairs, run on disks and chunks
//! in memory, without Raft, network or store.

use std::collections::BTreeMap;
use std::time::Duration;

use platform::clock::Instant;
use proto::members::why;
use proto::plans::Heartbeat;
use proto::rows::{ChunkRow, DiskRow, DiskState, SPACE_MIN, ShardRow};
use types::redundancy::Redundancy;

use super::placement::disk_table::DiskTable;
use super::placement::disk_view::DiskView;
use super::placement::liveness::Liveness;
use super::placement::new_chunks::Requirements;
use super::placement::planner::Pool;
use super::placement::repair_queue::RepairQueue;
use super::placement::topology;

/// What a leader knows of disks.
pub struct Leader {
    table: DiskTable,
    liveness: Liveness,
    chosen: BTreeMap<u64, u64>,
    now: Instant,
    silent: Duration,
}

impl Leader {
    /// A leader without any heartbeats yet. Disks that are silent for longer than `silent` get no shards.
    pub fn new(disks: BTreeMap<u64, DiskRow>, silent: Duration) -> Leader {
        let liveness = Liveness::default();
        Leader { table: DiskTable::new(disks), liveness, chosen: BTreeMap::new(), now: Instant(0), silent }
    }

    /// Records an encoded heartbeat. Returns `false` if it is malformed.
    pub fn hear(&mut self, heartbeat: &[u8], now: Instant) -> bool {
        let Ok(beat) = proto::decode::<Heartbeat>(heartbeat) else { return false };
        self.now = now;
        self.liveness.begin(1, now);
        for session in beat.sessions {
            self.liveness.record_session(session, now);
        }
        self.liveness.record_disks(beat.disks, &self.table.rows, now);
        true
    }

    /// How many copysets a policy has here; generated on first use.
    pub fn copysets(&self, policy: Redundancy) -> Option<usize> {
        let sets = self.table.domains.as_ref()?.copysets(policy)?;
        Some(sets.count())
    }

    /// Disks for the new chunks of one grant; `None` if there are too few.
    pub fn grant(&mut self, policy: Redundancy, count: usize, draw: &mut dyn FnMut() -> u64) -> Option<Vec<Vec<u64>>> {
        let view = DiskView { table: &self.table, liveness: &self.liveness, now: self.now, silent: self.silent };
        view.place_chunks(&Requirements::plain(policy), count, &mut self.chosen, draw).ok()
    }

    /// Disks for one chunk, found by scanning all disks as in a small cluster.
    pub fn grant_by_scan(&self, policy: Redundancy, draw: &mut dyn FnMut() -> u64) -> Option<Vec<u64>> {
        let view = DiskView { table: &self.table, liveness: &self.liveness, now: self.now, silent: self.silent };
        let candidates = view.candidates(&[], SPACE_MIN, &self.chosen, draw);
        topology::plan(policy, &candidates)
    }

    /// Declares these disks lost.
    pub fn lose(&mut self, lost: &[u64]) {
        let mut rows = (*self.table.rows).clone();
        for disk in lost {
            rows.entry(*disk).and_modify(|row| row.set_state(DiskState::Lost));
        }
        self.table = DiskTable::new(rows);
    }

    /// Gathers the disks as the planner of repairs sees them.
    pub fn planner(&self, draw: &mut dyn FnMut() -> u64) -> Planner {
        let view = DiskView { table: &self.table, liveness: &self.liveness, now: self.now, silent: self.silent };
        let live = self.liveness.live_disks(self.now, self.silent);
        let space = live
            .map(|heard| (heard.disk, (heard.total_bytes.saturating_sub(heard.available_bytes), heard.total_bytes)));
        let candidates = view.candidates(&[], SPACE_MIN, &self.chosen, draw);
        let pool = Pool::new(&self.table.rows, candidates, space.collect());
        Planner(pool.with_domains(self.table.domains.clone()))
    }
}

pub struct Planner(Pool);

impl Planner {
    /// The chunks with missing shards, most urgent first.
    pub fn order<'a>(&self, lacking: impl Iterator<Item = (u64, &'a ChunkRow)>, now: Instant) -> Vec<u64> {
        let mut repairs = RepairQueue::default();
        repairs.set_order(lacking, |disk| self.0.space.contains_key(&disk), now);
        std::iter::from_fn(|| repairs.take(now)).collect()
    }

    /// Targets for a chunk's missing shards. Later calls prefer other disks.
    pub fn repair(&mut self, chunk: u64, row: &ChunkRow) -> Option<Vec<ShardRow>> {
        let job = self.0.job_for(chunk, row).filter(|job| job.why == why::REPAIR && !job.targets.is_empty())?;
        self.0.note(&job);
        Some(job.targets)
    }

    /// Whether there is nothing to do about a chunk.
    pub fn is_healthy(&self, chunk: u64, row: &ChunkRow) -> bool {
        self.0.job_for(chunk, row).is_none()
    }
}
