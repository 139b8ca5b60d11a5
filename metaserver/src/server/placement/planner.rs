//! Decides what a chunk needs: repair, drain, transcode, compression, spread, compaction or rebalance. Both the executors' jobs and
//! `bixi plan` come from [`Pool::job_for`].

pub(crate) mod damage;
mod device_classes;
pub(crate) mod space;
mod transcodes;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use proto::level;
use proto::members::why;
use proto::rows::{ChunkRow, ChunkState, ClassRow, DiskRow, DiskState, RedundancyRow, ShardRow};
use types::redundancy::Redundancy;

use self::space::SpaceFacts;
use super::candidates::CandidateDisks;
use super::devices::Devices;
use super::disk_table::Domains;
use super::topology::{Candidate, DomainLevels};
use super::{moves, topology};

/// The disks as the leader sees them now.
#[derive(Clone)]
pub(crate) struct Pool {
    /// Failure domains of the disks in use, drained ones too.
    pub domains: BTreeMap<u64, String>,
    /// How many racks and zones they make up.
    pub levels: DomainLevels,
    pub draining: BTreeSet<u64>,
    /// Disks that may take a shard.
    pub candidates: Vec<Candidate>,
    /// Used and total bytes of each live disk.
    pub space: BTreeMap<u64, (u64, u64)>,
    /// The fill of each live disk, in thousandths.
    pub fill: BTreeMap<u64, u64>,
    /// The faster lookup for clusters with copysets.
    pub by_copyset: Option<CandidateDisks>,
    /// The cluster's redundancy. Chunks that survive fewer or more losses are transcoded.
    pub policy: Option<Redundancy>,
    /// The cluster's feature level.
    pub level: u64,
    /// `None` in a cluster of one device class. Otherwise the hard disks come first in `candidates`.
    devices: Option<Arc<Devices>>,
    classes: Vec<ClassRow>,
    pub facts: SpaceFacts,
}

/// The weight bonus of disks on the executor's node, in shards; see [`Pool::near`].
const NEARNESS: u64 = 4;

/// The background job that one chunk needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ChunkJob {
    /// See [`why`].
    pub why: u32,
    pub chunk: u64,
    /// The new shards: index and disk. None for a compaction, or if no disk can take them now.
    pub targets: Vec<ShardRow>,
    /// Disks whose shards they replace.
    pub sources: Vec<u64>,
    /// Bytes of new shards.
    pub bytes: u64,
    /// The new shards' redundancy, for a transcode.
    pub target_redundancy: Option<RedundancyRow>,
    /// For a job that frees space, and so may use the stores' reserve: the redundancy that it writes.
    pub reserved_as: Option<Redundancy>,
    /// What such a job writes does not fit, even if it runs alone.
    pub lacks_room: bool,
}

impl ChunkJob {
    /// Whether no disk can take its new shards now.
    pub(crate) fn is_blocked(&self) -> bool {
        self.lacks_room || self.targets.is_empty() && self.why != why::COMPACT
    }
}

impl Pool {
    /// A pool of these disks; `space` = used and total bytes of the live ones.
    pub(crate) fn new(
        disks: &BTreeMap<u64, DiskRow>,
        candidates: Vec<Candidate>,
        space: BTreeMap<u64, (u64, u64)>,
    ) -> Pool {
        let used = || disks.iter().filter(|(_, row)| row.state() == DiskState::In);
        let mut pool = Pool {
            domains: used().map(|(disk, row)| (*disk, row.domain.clone())).collect(),
            levels: DomainLevels::of(
                used().filter(|(_, row)| !row.is_metadata_only).map(|(_, row)| row.domain.as_str()),
            ),
            draining: used().filter(|(_, row)| row.gives_up_shards()).map(|(disk, _)| *disk).collect(),
            candidates,
            fill: BTreeMap::new(),
            by_copyset: None,
            space,
            policy: None,
            level: level::CURRENT,
            devices: None,
            classes: Vec::new(),
            facts: SpaceFacts::default(),
        };
        for disk in pool.space.keys().copied().collect::<Vec<u64>>() {
            pool.weigh(disk);
        }
        pool
    }

    fn weigh(&mut self, disk: u64) {
        let of = |(used, total): &(u64, u64)| used.saturating_mul(1000).checked_div(*total);
        if let Some(fill) = self.space.get(&disk).and_then(of) {
            self.fill.insert(disk, fill);
            self.by_copyset.iter_mut().for_each(|by_copyset| by_copyset.note_fill(fill));
        }
    }

    /// The pool with a preference for the disks on an executor's node (`beside`), for small clusters. Writing and
    /// verifying there needs no network, and since all executors ask for work, all disks get their share.
    pub(crate) fn near(self: &Rc<Self>, beside: &[u64]) -> Rc<Pool> {
        let mut pool = Rc::clone(self);
        if !beside.is_empty() {
            for at in Rc::make_mut(&mut pool).candidates.iter_mut().filter(|at| beside.contains(&at.disk)) {
                (at.weight, at.draw) = (at.weight.saturating_sub(NEARNESS), 0);
            }
        }
        pool
    }

    /// Makes these disks the last choice among those that are equally safe.
    pub(crate) fn avoid(&mut self, is_avoided: impl Fn(u64) -> bool) {
        self.candidates.iter_mut().filter(|at| is_avoided(at.disk)).for_each(|at| at.weight |= topology::AVOIDED);
    }

    /// Puts slow disks even behind those that are avoided. They still take a shard that is safer there than anywhere else.
    pub(crate) fn avoid_slow(&mut self, slow: &BTreeSet<u64>) {
        let behind_avoided = topology::AVOIDED + topology::AVOIDED / 2;
        self.candidates.iter_mut().filter(|at| slow.contains(&at.disk)).for_each(|at| at.weight |= behind_avoided);
    }

    /// Whether a chunk needs a repair or a drain, and of how many shards.
    pub(crate) fn urgent_need(&self, row: &ChunkRow) -> Option<(u32, usize)> {
        let policy = row.redundancy.policy().filter(|_| is_movable(row))?;
        let leaving = row.shards.iter().filter(|shard| self.draining.contains(&shard.disk)).count();
        match moves::missing_indexes(row).len() {
            0 => (leaving > 0).then_some((why::DRAIN, leaving)),
            _ if self.keeps_damaged_shards(row) => None,
            lacking => (row.shards.len() >= policy.needed()).then_some((why::REPAIR, lacking)),
        }
    }

    /// The most urgent job that a chunk needs, if any.
    pub(crate) fn job_for(&self, chunk: u64, row: &ChunkRow) -> Option<ChunkJob> {
        let policy = row.redundancy.policy().filter(|_| is_movable(row))?;
        let lacking = moves::missing_indexes(row);
        if !lacking.is_empty() {
            if row.shards.len() < policy.needed() || self.keeps_damaged_shards(row) {
                return None;
            }
            let near = self.copysets_for(row).and_then(|by_copyset| by_copyset.replace(row, &lacking));
            let plan = |candidates: &[Candidate]| {
                let fitting = candidates.iter().filter(|at| self.shards_fitting(at.disk, row.sealed_len) > 0);
                moves::plan(row, &self.domains, &Vec::from_iter(fitting.cloned()), &self.fill)
            };
            let targets = near.or_else(|| self.preferring_home(row, plan)).unwrap_or_default();
            let in_place = targets.is_empty().then(|| self.repair_in_place(chunk, row, policy)).flatten();
            return Some(in_place.unwrap_or_else(|| self.made(why::REPAIR, chunk, row, targets, &lacking)));
        }
        let leaving: Vec<u32> =
            row.shards.iter().filter(|shard| self.draining.contains(&shard.disk)).map(|shard| shard.index).collect();
        if !leaving.is_empty() {
            let near = self.copysets_for(row).and_then(|by_copyset| by_copyset.replace(row, &leaving));
            let plan = |candidates: &[Candidate]| self.plan_drain(row, &leaving, candidates);
            let targets = near.or_else(|| self.preferring_home(row, plan)).unwrap_or_default();
            let job = self.made(why::DRAIN, chunk, row, targets, &leaving);
            if !job.targets.is_empty() {
                return Some(job);
            }
            // A chunk that no longer fits with its own redundancy may fit with the cluster's current one.
            return self.transcode_job(chunk, row, true).or(Some(job));
        }
        let moved = |kind, targets: Vec<ShardRow>| {
            let indexes: Vec<u32> = targets.iter().map(|shard| shard.index).collect();
            self.made(kind, chunk, row, targets, &indexes)
        };
        let rewrites = self.transcode_job(chunk, row, false).into_iter().chain(self.compression_for(chunk, row));
        let rewrite = rewrites.min_by_key(ChunkJob::is_blocked);
        // A job without room must not hide a move to a disk that has some.
        if rewrite.as_ref().is_some_and(|job| !job.lacks_room) {
            return rewrite;
        }
        let by_copyset = self.copysets_for(row).filter(|by_copyset| by_copyset.has_copysets(policy));
        if by_copyset.is_some_and(|by_copyset| by_copyset.is_settled(row, &self.fill)) {
            return rewrite.or_else(|| self.compaction_for(chunk, row));
        }
        let spread = |candidates: &[Candidate]| moves::plan_spread(row, &self.domains, &self.levels, candidates);
        // A disk that has just been lost leaves its domain free. A move there would only delay the chunk's repair.
        let awaits_repair = || row.shards.iter().any(|shard| !self.domains.contains_key(&shard.disk));
        if let Some(targets) = self.preferring_home(row, spread).filter(|_| !awaits_repair()) {
            return Some(moved(why::SPREAD, targets));
        }
        let compaction = self.compaction_for(chunk, row);
        if compaction.as_ref().is_some_and(|job| !job.is_blocked()) {
            return compaction;
        }
        let away = row.shards.iter().filter(|shard| !self.is_at_home(row, shard.disk)).count();
        let rebalance = || moves::plan_rebalance(row, &self.domains, &self.levels, self.at_home(row), &self.fill);
        let balanced = match by_copyset {
            _ if away == row.shards.len() => self.plan_homecoming(row),
            _ if away > 0 => self.plan_homecoming(row).or_else(rebalance),
            Some(by_copyset) => by_copyset.balance(row, &self.fill),
            None => rebalance(),
        };
        if let Some(targets) = balanced {
            return Some(moved(why::BALANCE, targets));
        }
        rewrite.or(compaction)
    }

    /// Whether the current disks allow less co-location of the chunk's shards.
    pub(crate) fn could_spread(&self, row: &ChunkRow) -> bool {
        moves::find_spread(row, &self.domains, &self.levels, &self.candidates).is_some()
    }

    /// Targets for the shards that leave their disks: as many as can be placed, one at least.
    fn plan_drain(&self, row: &ChunkRow, leaving: &[u32], candidates: &[Candidate]) -> Option<Vec<ShardRow>> {
        let policy = row.redundancy.policy()?;
        (1..=leaving.len()).rev().find_map(|count| {
            let (moved, staying) = leaving.split_at(count);
            let kept: Vec<&ShardRow> = row.shards.iter().filter(|shard| !moved.contains(&shard.index)).collect();
            // A shard that will leave later does not count against its domain.
            let settled: Vec<&ShardRow> = kept.iter().copied().filter(|at| !staying.contains(&at.index)).collect();
            let used = moves::used_domains(&settled, &self.domains);
            let holds = |at: &&Candidate| kept.iter().any(|shard| shard.disk == at.disk);
            let fresh: Vec<Candidate> = candidates.iter().filter(|at| !holds(at)).cloned().collect();
            let disks = topology::plan_some(policy, count, &used, &fresh)
                .or_else(|| topology::plan_some(policy, count, &used, candidates))?;
            let target = |(index, disk): (&u32, u64)| ShardRow { index: *index, disk, ..ShardRow::default() };
            Some(moved.iter().zip(disks).map(target).collect())
        })
    }

    fn made(&self, why: u32, chunk: u64, row: &ChunkRow, targets: Vec<ShardRow>, indexes: &[u32]) -> ChunkJob {
        let leaves = |shard: &&ShardRow| indexes.contains(&shard.index);
        let sources = match why {
            why::COMPACT => row.shards.iter().map(|shard| shard.disk).collect(),
            _ => row.shards.iter().filter(leaves).map(|shard| shard.disk).collect(),
        };
        let count = if targets.is_empty() { indexes.len() } else { targets.len() };
        let bytes = row.sealed_len * count as u64;
        ChunkJob { why, chunk, bytes, targets, sources, target_redundancy: None, reserved_as: None, lacks_room: false }
    }

    /// Whether a job that was planned earlier still does the same work as the fresh plan `now`, and its target disks
    /// can still take shards.
    pub(crate) fn still_fits(&self, planned: &ChunkJob, now: &ChunkJob) -> bool {
        let is_free = |shard: &ShardRow| self.candidates.iter().any(|at| at.disk == shard.disk);
        let indexes = |job: &ChunkJob| job.targets.iter().map(|shard| shard.index).collect::<Vec<u32>>();
        planned.why == now.why
            && (planned.bytes, planned.lacks_room) == (now.bytes, now.lacks_room)
            && planned.target_redundancy == now.target_redundancy
            && planned.sources == now.sources
            && indexes(planned) == indexes(now)
            && planned.targets.iter().all(is_free)
    }

    /// Accounts for a job as if it were done, so that later jobs prefer other disks.
    pub(crate) fn note(&mut self, job: &ChunkJob) {
        let share = job.bytes / (job.targets.len() as u64).max(1);
        for shard in &job.targets {
            self.note_chosen(shard.disk);
            if let Some((used, _)) = self.space.get_mut(&shard.disk) {
                *used = used.saturating_add(share);
            }
            self.weigh(shard.disk);
        }
        if job.why == why::COMPACT {
            return;
        }
        for disk in &job.sources {
            if let Some((used, _)) = self.space.get_mut(disk) {
                *used = used.saturating_sub(share);
            }
            self.weigh(*disk);
        }
    }

    /// Counts a new shard on this disk, so that later choices prefer others.
    pub(crate) fn note_chosen(&mut self, disk: u64) {
        if let Some(candidate) = self.candidates.iter_mut().find(|at| at.disk == disk) {
            candidate.weight += 1;
        }
        self.by_copyset.iter_mut().for_each(|by_copyset| by_copyset.note_chosen(disk));
    }

    /// Adds the copyset lookup, if the cluster has one.
    pub(crate) fn with_domains(mut self, domains: Option<Arc<Domains>>) -> Pool {
        self.by_copyset = domains.map(|domains| CandidateDisks::new(domains, &self.candidates, &self.fill));
        self
    }
}

fn is_movable(row: &ChunkRow) -> bool {
    row.state() == ChunkState::Sealed && row.sealed_len > 0 && row.pending_move.is_none()
}

/// Infers the reason of a pending move from the chunk's row.
pub(crate) fn why_pending(row: &ChunkRow, draining: &BTreeSet<u64>) -> u32 {
    let Some(pending) = &row.pending_move else { return 0 };
    if pending.target_redundancy.is_some() {
        return if pending.compresses { why::COMPRESS } else { why::TRANSCODE };
    }
    let lacking = moves::missing_indexes(row);
    let moved = |shard: &&ShardRow| pending.shards.iter().any(|new| new.index == shard.index);
    let mut old = row.shards.iter().filter(moved);
    if pending.shards.iter().any(|new| lacking.contains(&new.index)) {
        why::REPAIR
    } else if old.clone().any(|shard| draining.contains(&shard.disk)) {
        why::DRAIN
    } else if old.any(|shard| row.shards.iter().any(|other| other.index != shard.index && other.disk == shard.disk)) {
        why::SPREAD
    } else {
        why::BALANCE
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proto::members::why;
    use proto::rows::{ChunkRow, ChunkState, DiskRow, DiskState, MoveRow, RedundancyRow, ShardRow};
    use types::redundancy::Redundancy;

    use super::{Candidate, ChunkJob, Pool, why_pending};

    const EC: Redundancy = Redundancy::Erasure { data: 4, parity: 2 };

    /// Disks 1..=count, each a domain of its own; those of `draining` are no candidates.
    fn pool(count: u64, draining: &[u64]) -> Pool {
        let row = |disk: u64| DiskRow {
            domain: format!("d{disk}"),
            draining: draining.contains(&disk),
            state: DiskState::In.into(),
            ..DiskRow::default()
        };
        let disks = (1..=count).map(|disk| (disk, row(disk))).collect();
        let free = (1..=count).filter(|disk| !draining.contains(disk));
        let candidates = free.map(|disk| Candidate { disk, domain: format!("d{disk}"), weight: 0, draw: disk });
        let space = (1..=count).map(|disk| (disk, (500, 1_000_000))).collect();
        Pool::new(&disks, candidates.collect(), space)
    }

    /// A sealed chunk whose shards are on these disks, in order of their index.
    fn chunk(policy: Redundancy, disks: &[u64]) -> ChunkRow {
        let shard = |(index, disk): (usize, &u64)| ShardRow {
            index: index as u32,
            placement: index as u64 + 1,
            disk: *disk,
            bad: false,
            is_absent: false,
        };
        ChunkRow {
            redundancy: policy.into(),
            state: ChunkState::Sealed.into(),
            sealed_len: 1000,
            shards: disks.iter().enumerate().map(shard).collect(),
            ..ChunkRow::default()
        }
    }

    fn targets(job: &ChunkJob) -> Vec<(u32, u64)> {
        job.targets.iter().map(|shard| (shard.index, shard.disk)).collect()
    }

    #[test]
    fn shard_on_a_drained_disk_goes_to_a_domain_that_holds_none() {
        let job = pool(7, &[3]).job_for(9, &chunk(EC, &[1, 2, 3, 4, 5, 6])).expect("a step");
        assert_eq!((job.why, job.chunk, job.bytes), (why::DRAIN, 9, 1000));
        assert_eq!((targets(&job), &job.sources[..]), (vec![(2, 7)], &[3][..]));
        assert_eq!(pool(7, &[7]).job_for(9, &chunk(EC, &[1, 2, 3, 4, 5, 6])), None);
    }

    #[test]
    fn without_a_spare_domain_a_drained_chunk_becomes_colocated_but_never_beyond_parity() {
        let job = pool(6, &[3]).job_for(9, &chunk(EC, &[1, 2, 3, 4, 5, 6])).expect("a step");
        assert_eq!(job.targets.len(), 1);
        // Three domains are left, and each may hold two.
        let job = pool(6, &[1, 2, 3]).job_for(9, &chunk(EC, &[1, 2, 3, 4, 5, 6])).expect("a step");
        let chosen: BTreeSet<u64> = job.targets.iter().map(|shard| shard.disk).collect();
        assert_eq!(chosen, BTreeSet::from([4, 5, 6]));
        // Two remaining domains cannot take all six shards. As many move as fit, and the last two stay where they are.
        let job = pool(6, &[1, 2, 3, 4]).job_for(9, &chunk(EC, &[1, 2, 3, 4, 5, 6])).expect("a step");
        assert_eq!((job.why, job.targets.len()), (why::DRAIN, 2));
        let job = pool(2, &[1, 2]).job_for(9, &chunk(Redundancy::Copies(2), &[1, 2])).expect("it wants to go");
        assert_eq!((job.why, job.targets.len(), job.bytes), (why::DRAIN, 0, 2000));
    }

    #[test]
    fn drained_chunk_that_fits_nowhere_is_transcoded_even_if_mostly_dead() {
        let full = ChunkRow { sealed_len: 64 << 20, live_bytes: 1000, released: true, ..ChunkRow::default() };
        let full = ChunkRow { shards: chunk(EC, &[1, 1, 2]).shards, redundancy: Redundancy::Copies(3).into(), ..full };
        let full = ChunkRow { state: ChunkState::Sealed.into(), capacity: 64 << 20, cell_size: 4096, ..full };
        let job = pool(2, &[2]).job_for(9, &full).expect("it wants to go");
        assert_eq!((job.why, job.targets.len()), (why::DRAIN, 0));
        let single = Pool { policy: Some(Redundancy::Copies(1)), ..pool(2, &[2]) };
        let job = single.job_for(9, &full).expect("a step");
        assert_eq!((job.why, targets(&job)), (why::TRANSCODE, vec![(0, 1)]));
    }

    #[test]
    fn repair_comes_before_drain_and_no_new_shard_goes_to_a_drained_disk() {
        let mut row = chunk(EC, &[1, 2, 3, 4, 5, 6]);
        row.shards.remove(0);
        let job = pool(7, &[3, 1]).job_for(9, &row).expect("a step");
        assert_eq!((job.why, targets(&job)), (why::REPAIR, vec![(0, 7)]));
        // Co-located shards are not spread to a draining disk either.
        let colocated = chunk(Redundancy::Copies(2), &[1, 1]);
        assert_eq!(pool(2, &[2]).job_for(9, &colocated), None);
        let job = pool(2, &[]).job_for(9, &colocated).expect("a step");
        assert_eq!((job.why, targets(&job)), (why::SPREAD, vec![(0, 2)]));
    }

    #[test]
    fn planned_job_is_kept_while_its_reason_holds_and_its_targets_are_free() {
        let row = chunk(EC, &[1, 2, 3, 4, 5, 6]);
        let planned = pool(8, &[3]).job_for(9, &row).expect("a step");
        assert_eq!(targets(&planned), [(2, 7)]);
        let mut later = pool(8, &[3]);
        later.candidates.retain(|at| at.disk != 1);
        assert!(later.still_fits(&planned, &later.job_for(9, &row).expect("a step")));
        let full = pool(8, &[3, 7]);
        let replanned = full.job_for(9, &row).expect("a step");
        assert!(!full.still_fits(&planned, &replanned));
        assert_eq!(targets(&replanned), [(2, 8)]);
        assert!(pool(8, &[]).job_for(9, &row).is_none(), "taken back into use");
    }

    #[test]
    fn steps_that_were_planned_weigh_on_those_after_them() {
        let mut pool = pool(8, &[3]);
        let mut chosen = Vec::new();
        for number in 0..4 {
            let job = pool.job_for(number, &chunk(EC, &[1, 2, 3, 4, 5, 6])).expect("a step");
            pool.note(&job);
            chosen.push(job.targets[0].disk);
        }
        assert_eq!(chosen, [7, 8, 7, 8]);
    }

    #[test]
    fn full_chunk_of_copies_is_turned_into_stripes_where_that_saves_space() {
        let full = ChunkRow {
            sealed_len: 1000,
            capacity: 1000,
            cell_size: 10,
            live_bytes: 900,
            released: true,
            target_redundancy: Some(RedundancyRow::from(EC)),
            ..chunk(Redundancy::Copies(3), &[1, 2, 3])
        };
        let job = pool(7, &[]).job_for(9, &full).expect("a step");
        assert_eq!((job.why, &job.sources[..], job.bytes), (why::TRANSCODE, &[1, 2, 3][..], 6 * 250));
        let chosen: BTreeSet<u64> = job.targets.iter().map(|shard| shard.disk).collect();
        assert_eq!((job.targets.len(), chosen.len()), (6, 6));
        let is_left = |row: ChunkRow| pool(7, &[]).job_for(9, &row).is_none();
        assert!(is_left(ChunkRow { released: false, ..full.clone() }));
        assert!(is_left(ChunkRow { target_redundancy: None, ..full.clone() }));
        assert!(is_left(ChunkRow { capacity: 9000, ..full.clone() }), "hardly filled");
        assert!(is_left(ChunkRow { cell_size: 1000, ..full.clone() }), "six cells are more than three copies");
        // A raised cluster redundancy is applied even if it costs space.
        let raised = Pool { policy: Some(EC), ..pool(7, &[]) };
        let single = ChunkRow { target_redundancy: None, ..chunk(Redundancy::Copies(1), &[3]) };
        let single = ChunkRow { capacity: 1000, cell_size: 10, live_bytes: 900, released: true, ..single };
        let of_volume = ChunkRow { of_volume: true, ..single.clone() };
        assert!(raised.job_for(9, &of_volume).is_none(), "a volume has a redundancy of its own");
        let job = raised.job_for(9, &single).expect("a step");
        assert_eq!(
            (job.why, job.target_redundancy, job.targets.len()),
            (why::TRANSCODE, Some(RedundancyRow::from(EC)), 6)
        );
        let job = raised.job_for(9, &ChunkRow { capacity: 90_000, ..single }).expect("a step");
        assert_eq!((job.target_redundancy, job.targets.len()), (Some(RedundancyRow::from(Redundancy::Copies(3))), 3));
        // A missing shard is repaired first.
        let mut lacking = full;
        lacking.shards.remove(0);
        assert_eq!(pool(7, &[]).job_for(9, &lacking).expect("a step").why, why::REPAIR);
    }

    #[test]
    fn reason_of_a_move_under_way_is_found_again() {
        let pending = |row: ChunkRow, index, disk| ChunkRow {
            pending_move: Some(MoveRow {
                id: 1,
                shards: vec![ShardRow { index, disk, ..ShardRow::default() }],
                ..MoveRow::default()
            }),
            ..row
        };
        let row = chunk(EC, &[1, 2, 3, 4, 5, 6]);
        let draining = BTreeSet::from([3]);
        assert_eq!(why_pending(&row, &draining), 0);
        assert_eq!(why_pending(&pending(row.clone(), 2, 7), &draining), why::DRAIN);
        assert_eq!(why_pending(&pending(row.clone(), 1, 7), &draining), why::BALANCE);
        let mut lacking = row;
        lacking.shards.remove(1);
        assert_eq!(why_pending(&pending(lacking, 1, 7), &draining), why::REPAIR);
        assert_eq!(why_pending(&pending(chunk(EC, &[1, 1, 3, 4, 5, 6]), 1, 7), &draining), why::SPREAD);
        assert!(pool(7, &[3]).job_for(1, &pending(chunk(EC, &[1, 2, 3, 4, 5, 6]), 2, 7)).is_none());
    }

    #[test]
    fn chunk_that_a_lost_zone_left_in_two_is_spread_when_it_is_back() {
        // Zones of three disks each: 1-3, 4-6, 7-9.
        let row = |disk: u64| DiskRow {
            domain: format!("zone-{}/host-{disk}", (disk - 1) / 3),
            state: DiskState::In.into(),
            ..DiskRow::default()
        };
        let disks: BTreeMap<u64, DiskRow> = (1..=9).map(|disk| (disk, row(disk))).collect();
        let candidate = |disk: u64| Candidate { disk, domain: row(disk).domain, weight: 0, draw: disk };
        let with = |live: &[u64]| {
            let space = live.iter().map(|disk| (*disk, (500, 1_000_000))).collect();
            Pool::new(&disks, live.iter().map(|disk| candidate(*disk)).collect(), space)
        };
        let mut chunk = chunk(EC, &[1, 2, 4, 5, 7, 8]);
        assert_eq!(with(&[1, 2, 3, 4, 5, 6, 7, 8, 9]).job_for(1, &chunk), None);
        // The third zone is declared lost: the missing shards go to the two that are left.
        chunk.shards.truncate(4);
        let job = with(&[1, 2, 3, 4, 5, 6]).job_for(1, &chunk).expect("repair");
        let mut chosen: Vec<u64> = job.targets.iter().map(|shard| shard.disk).collect();
        chosen.sort_unstable();
        assert_eq!((job.why, chosen), (why::REPAIR, vec![3, 6]));
        chunk.shards.extend(job.targets);
        assert_eq!(with(&[1, 2, 3, 4, 5, 6]).job_for(1, &chunk), None);
        // The third zone is back, with empty disks.
        let all = with(&[1, 2, 3, 4, 5, 6, 7, 8, 9]);
        for _ in 0..2 {
            let job = all.job_for(1, &chunk).expect("spread");
            assert_eq!((job.why, job.targets.len()), (why::SPREAD, 1));
            assert!(job.targets[0].disk >= 7, "{job:?}");
            let moved = chunk.shards.iter_mut().find(|shard| shard.index == job.targets[0].index).expect("shard");
            moved.disk = job.targets[0].disk;
        }
        assert_eq!(all.job_for(1, &chunk), None);
    }
}
