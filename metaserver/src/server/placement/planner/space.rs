//! Which chunks are worth compacting or compressing. `docs/decisions/space.md` has the reasons.

use std::collections::BTreeSet;
use std::sync::Arc;

use proto::level;
use proto::members::why;
use proto::rows::{ChunkRow, ChunkState, SPACE_MIN, ShardRow};
use proto::space::{AskToCompact, REWRITTEN_LEN_MIN, compaction_stripes};
use types::ids::ChunkId;
use types::redundancy::Redundancy;

use super::{ChunkJob, Pool, is_movable};
use crate::server::placement::capacity::{JobRoom, RoomPreference};
use crate::server::placement::moves;

/// From these fills of a disk on, in thousandths, its chunks are compacted sooner. From the second on they are compressed at once.
const TIGHT_FILL: u64 = 600;
pub(crate) const FULL_FILL: u64 = 900;
/// On a disk that takes no new chunks, a chunk is compacted if more than this part of it is dead.
const FULL_DISK_SHARE: u64 = 16;
/// `bixi reclaim` compacts a chunk of which more than this part is dead.
const RECLAIMED_SHARE: u64 = 32;
/// A writer is asked to release an open chunk for its dead bytes only if they are this part of its capacity.
const RELEASED_SHARE: u64 = 16;
/// A longer chunk is not compressed, because its table of frames would not fit into one read.
const COMPRESSED_LEN_MAX: u64 = 1 << 30;
/// A compression is tried if this part of the chunk fits.
const TRIED_SHARE: u64 = 32;

/// What the planner knows about space, beside the fill of the disks.
#[derive(Clone, Default)]
pub(crate) struct SpaceFacts {
    /// Without it every job fits.
    pub room: Option<Arc<JobRoom>>,
    pub preference: Arc<RoomPreference>,
    /// Chunks that were released up to this second of the cluster clock are due for compression. `None` while it cannot run.
    pub aged_clock_s: Option<u64>,
    /// After a recovery of the metadata no shard is deleted, so a rewrite would only take more room.
    pub keeps_shards: bool,
    /// Their programs release no chunk when they are asked to.
    pub older_sessions: Arc<BTreeSet<u64>>,
    /// These chunks are tried again only with room for the worst case.
    pub failed_compressions: Arc<BTreeSet<u64>>,
    pub reclaim: Option<Arc<Reclaimed>>,
}

/// The chunks that a run of `bixi reclaim` covers: for each partition, the last one. Without these limits it would go on for as long
/// as clients write.
pub(crate) struct Reclaimed {
    pub compacted: Vec<u64>,
    /// These are released by their writers, striped and compressed.
    pub finished: Vec<u64>,
}

impl Reclaimed {
    pub(crate) fn finishes(&self, chunk: u64) -> bool {
        is_among(&self.finished, chunk)
    }
}

fn is_among(last_chunks: &[u64], chunk: u64) -> bool {
    last_chunks.get(usize::from(ChunkId(chunk).partition().0)).is_some_and(|last| chunk <= *last)
}

impl Pool {
    /// Plans the compaction of a chunk. It needs only as many shards as a read does, so it can make room for a repair.
    pub(crate) fn compaction_for(&self, chunk: u64, row: &ChunkRow) -> Option<ChunkJob> {
        self.is_due_for_compaction(chunk, row).then(|| self.copying_of(chunk, row))?
    }

    /// Plans what the owner of a volume does to empty a chunk, unless that would take room for longer than a moment.
    pub(crate) fn volume_compaction_for(&self, ask: AskToCompact, row: &ChunkRow) -> Option<ChunkJob> {
        let is_noted = ask.notes_expansion && self.level >= level::BOUNDED_DAMAGE;
        let shrinks_again = self.facts.aged_clock_s.is_some() && row.live_bytes < row.logical_len() / 8 * 7;
        let is_useful = !row.grows_by_compaction() || shrinks_again && (is_noted || self.fullest(row) >= FULL_FILL);
        is_useful.then(|| self.copying_of(ask.chunk, row))?
    }

    fn copying_of(&self, chunk: u64, row: &ChunkRow) -> Option<ChunkJob> {
        let policy = row.redundancy.policy()?;
        let sound = row.shards.iter().filter(|shard| !shard.bad && self.space.contains_key(&shard.disk)).count();
        let is_damage_dead = row.loss.as_ref().is_some_and(|loss| loss.is_harmless);
        if sound < policy.needed()
            && !(is_damage_dead && row.needs_damaged_shards(|disk| self.space.contains_key(&disk)))
        {
            return None;
        }
        let may_pad = row.of_volume || self.level >= level::COMPRESSION;
        let stripes = compaction_stripes(row, row.live_bytes).filter(|_| may_pad);
        let can_be_placed = |stripes: &Redundancy| self.facts.room.as_ref().is_none_or(|room| room.fits(*stripes, 1));
        let written_as = stripes.filter(can_be_placed).unwrap_or(policy.small().policy);
        let raw = |len: u64| len.saturating_mul(written_as.shards() as u64) / written_as.needed() as u64;
        // A job that frees less than it takes, on some disk or on all, must leave room for the next one.
        let left_over = match sound < policy.shards() {
            true if raw(row.live_bytes) >= row.sealed_len * sound as u64 => row.logical_len(),
            true if !self.frees_scarcest_room(row, written_as) => row.logical_len(),
            true => row.live_bytes,
            false if row.grows_by_compaction() => row.capacity / TRIED_SHARE,
            false => 0,
        };
        let bytes = raw(row.live_bytes + left_over);
        let job =
            ChunkJob { bytes, reserved_as: Some(written_as), ..self.made(why::COMPACT, chunk, row, Vec::new(), &[]) };
        Some(self.checked_for_room(job))
    }

    /// Whether the chunk has a shard on a disk whose room limits the jobs. A degraded one without would only use that room up.
    fn frees_scarcest_room(&self, row: &ChunkRow, policy: Redundancy) -> bool {
        let Some(room) = &self.facts.room else { return true };
        let mut sound = row.shards.iter().filter(|shard| !shard.bad && self.space.contains_key(&shard.disk));
        sound.any(|shard| room.on_disk(shard.disk).saturating_sub(row.sealed_len / 2) <= room.limiting(policy))
    }

    /// How many more shards of this length a disk takes without its reserve. One that is too small to keep any has no limit.
    pub(crate) fn shards_fitting(&self, disk: u64, shard_len: u64) -> usize {
        let space = self.space.get(&disk).filter(|(_, total)| *total > SPACE_MIN);
        space.map_or(usize::MAX, |(used, total)| (total.saturating_sub(*used) / shard_len.max(1)) as usize)
    }

    pub(super) fn is_due_for_compaction(&self, chunk: u64, row: &ChunkRow) -> bool {
        let is_reclaimed = self.facts.reclaim.as_ref().is_some_and(|reclaim| is_among(&reclaim.compacted, chunk));
        self.has_dead_share(row, if is_reclaimed { RECLAIMED_SHARE } else { self.dead_share_max(row) })
            && (!takes_room(row) || self.facts.aged_clock_s.is_some() && (is_reclaimed || self.is_worth_expanding(row)))
    }

    /// Whether the room of a compressed chunk's dead bytes is needed, and its copy would be compressed at once.
    fn is_worth_expanding(&self, row: &ChunkRow) -> bool {
        let marks_copy = self.level >= level::BOUNDED_DAMAGE && row.grows_by_compaction();
        self.fullest(row) >= if marks_copy { TIGHT_FILL } else { FULL_FILL }
    }

    /// Whether the chunk is not due for compaction yet, but will be when one of its disks takes no more, or when it is released.
    pub(crate) fn is_due_soon(&self, row: &ChunkRow) -> bool {
        let fill = self.fullest(row);
        let awaits_release = !row.released && !self.facts.older_sessions.contains(&row.session);
        match awaits_release {
            _ if fill < TIGHT_FILL => false,
            true => self.has_dead_share(&ChunkRow { released: true, ..row.clone() }, FULL_DISK_SHARE),
            false => fill < 1000 && self.has_dead_share(row, FULL_DISK_SHARE),
        }
    }

    fn has_dead_share(&self, row: &ChunkRow, share: u64) -> bool {
        // The live bytes of a compressed chunk are written uncompressed, and stay so while compression cannot run.
        let len = if self.facts.aged_clock_s.is_some() { row.logical_len() } else { row.stored_len() };
        !self.facts.keeps_shards && is_movable(row) && is_compactable(row, len, share)
    }

    /// A chunk is compacted when more than this part of it is dead. On a disk that takes no new chunks it is the most that
    /// compaction's own padding never exceeds.
    fn dead_share_max(&self, row: &ChunkRow) -> u64 {
        match self.fullest(row) {
            1000.. => FULL_DISK_SHARE,
            FULL_FILL.. => 8,
            TIGHT_FILL.. => 4,
            _ => 2,
        }
    }

    /// The fill of the chunk's fullest disk, in thousandths; 1000 if that takes no new chunks, or no repair of a chunk like this.
    pub(crate) fn fullest(&self, row: &ChunkRow) -> u64 {
        let fill = |shard: &ShardRow| {
            let is_full = self.shards_fitting(shard.disk, row.sealed_len.max(SPACE_MIN)) == 0;
            if is_full { Some(1000) } else { Some((*self.fill.get(&shard.disk)?).min(999)) }
        };
        row.shards.iter().filter_map(fill).max().unwrap_or(0)
    }

    /// Whether a chunk is compressed at once, and becomes stripes even if it is hardly filled.
    pub(super) fn wants_every_byte(&self, chunk: u64, row: &ChunkRow) -> bool {
        !self.facts.keeps_shards
            && (row.is_expanded || self.is_finished_by_reclaim(chunk) || self.fullest(row) >= FULL_FILL)
    }

    fn is_finished_by_reclaim(&self, chunk: u64) -> bool {
        self.facts.reclaim.as_ref().is_some_and(|reclaim| reclaim.finishes(chunk))
    }

    /// Plans the compression of a chunk onto its own disks, which keeps its placement and frees room where it takes some.
    pub(super) fn compression_for(&self, chunk: u64, row: &ChunkRow) -> Option<ChunkJob> {
        let aged_clock_s = self.facts.aged_clock_s.filter(|_| !self.facts.keeps_shards)?;
        let policy = row.redundancy.policy().filter(|_| row.released && is_untried(row))?;
        let is_due = row.released_clock_s <= aged_clock_s || self.wants_every_byte(chunk, row);
        let is_healthy = || {
            let is_well =
                |shard: &ShardRow| self.space.contains_key(&shard.disk) && self.domains.contains_key(&shard.disk);
            moves::missing_indexes(row).is_empty()
                && row.shards.len() == policy.shards()
                && row.shards.iter().all(is_well)
        };
        if !is_due || !is_healthy() || self.is_due_for_compaction(chunk, row) {
            return None;
        }
        let target = |shard: &ShardRow| ShardRow { index: shard.index, disk: shard.disk, ..ShardRow::default() };
        let job = ChunkJob {
            why: why::COMPRESS,
            chunk,
            targets: row.shards.iter().map(target).collect(),
            sources: row.shards.iter().map(|shard| shard.disk).collect(),
            bytes: self.compressed_shard_len(chunk, row) * row.shards.len() as u64,
            target_redundancy: Some(policy.into()),
            reserved_as: Some(policy),
            lacks_room: false,
        };
        Some(self.checked_for_room(job))
    }

    /// The room that a compression is given for each shard. It never needs more than seven eighths. With less it is tried all
    /// the same, because a compaction that has expanded these bytes may have left only what they took before.
    fn compressed_shard_len(&self, chunk: u64, row: &ChunkRow) -> u64 {
        let most = row.sealed_len / 8 * 7;
        let Some(room) = self.facts.room.as_ref().filter(|_| !self.facts.failed_compressions.contains(&chunk)) else {
            return most;
        };
        let least_room =
            row.shards.iter().map(|shard| room.on_disk(shard.disk) / count_on(&row.shards, shard.disk)).min();
        least_room.unwrap_or(0).clamp(row.sealed_len / TRIED_SHARE, most)
    }

    pub(super) fn checked_for_room(&self, job: ChunkJob) -> ChunkJob {
        ChunkJob { lacks_room: !self.has_room_for(&job, 0, |_| 0), ..job }
    }

    /// Whether what a job writes from the reserve fits beside the bytes that are `promised` to running jobs, in the whole pool and
    /// on each of its disks.
    pub(crate) fn has_room_for(&self, job: &ChunkJob, promised: u64, promised_on: impl Fn(u64) -> u64) -> bool {
        let (Some(policy), Some(room)) = (job.reserved_as, &self.facts.room) else { return true };
        let has_room = |shard: &ShardRow| {
            let needed = job.bytes / job.targets.len() as u64 * count_on(&job.targets, shard.disk);
            room.on_disk(shard.disk) >= needed + promised_on(shard.disk)
        };
        let fits_into_pool = || match promised {
            0 => !job.targets.is_empty() || room.fits(policy, job.bytes),
            _ => room.fits_surely(policy, job.bytes.saturating_add(promised)),
        };
        job.targets.iter().all(has_room) && fits_into_pool()
    }

    /// Whether a writer should release this open chunk, so that it can be rewritten.
    pub(crate) fn wants_release(&self, chunk: u64, row: &ChunkRow) -> bool {
        let dead = row.committed_len.saturating_sub(row.live_bytes);
        let is_wasteful = || {
            let is_much = dead > (row.capacity / RELEASED_SHARE).max(row.committed_len / self.dead_share_max(row));
            is_much && self.fullest(row) >= TIGHT_FILL
        };
        let holds_blobs = row.state() == ChunkState::Open && !row.of_volume && row.committed_len > 0;
        let is_heeded = !self.facts.older_sessions.contains(&row.session);
        let awaits_compression = row.is_expanded && !row.released && self.facts.aged_clock_s.is_some();
        is_heeded && (awaits_compression || holds_blobs && (self.is_finished_by_reclaim(chunk) || is_wasteful()))
    }
}

fn count_on(shards: &[ShardRow], disk: u64) -> u64 {
    shards.iter().filter(|shard| shard.disk == disk).count() as u64
}

/// Whether the uncompressed copy of a compressed chunk's live bytes, with its padding, takes more raw bytes than the chunk.
fn takes_room(row: &ChunkRow) -> bool {
    row.frames.and(row.redundancy.policy()).is_some_and(|policy| {
        let written_as = compaction_stripes(row, row.live_bytes).unwrap_or(policy.small().policy);
        let raw = row.live_bytes.saturating_mul(written_as.shards() as u64) / written_as.needed() as u64;
        raw.saturating_add(raw / FULL_DISK_SHARE) > row.sealed_len.saturating_mul(policy.shards() as u64)
    })
}

/// Whether more than one `share`th of `len` bytes would be freed by compacting the chunk, and more than its padding takes.
fn is_compactable(row: &ChunkRow, len: u64, share: u64) -> bool {
    let stripe = match row.redundancy.policy() {
        Some(Redundancy::Erasure { data, .. }) => row.cell_size.saturating_mul(data.into()),
        _ => 0,
    };
    let dead = len.saturating_sub(row.live_bytes);
    let is_closed = row.state() == ChunkState::Sealed && row.released && !row.of_volume;
    let has_size = row.live_bytes > 0 && row.logical_len() >= REWRITTEN_LEN_MIN;
    is_closed && has_size && !row.has_harmful_loss() && dead > (len / share).max(stripe)
}

/// Whether `bixi reclaim` would compact the chunk, while compression can run.
pub(crate) fn is_reclaimable(row: &ChunkRow) -> bool {
    is_compactable(row, row.logical_len(), RECLAIMED_SHARE)
}

/// Whether a sealed chunk is still to be compressed some day.
pub(crate) fn is_untried(row: &ChunkRow) -> bool {
    let has_size = (REWRITTEN_LEN_MIN..=COMPRESSED_LEN_MAX).contains(&row.logical_len());
    row.state() == ChunkState::Sealed && row.frames.is_none() && !row.stays_plain && row.live_bytes > 0 && has_size
}

#[cfg(test)]
mod tests {
    use proto::rows::{DiskRow, Frames};

    use super::*;
    use crate::server::placement::topology::Candidate;

    const EC: Redundancy = Redundancy::Erasure { data: 4, parity: 2 };
    const LEN: u64 = 64 << 20;
    const DISK_BYTES: u64 = 1000 << 30;

    /// Six disks that are filled to so many thousandths.
    fn pool(fill: u64, aged_clock_s: Option<u64>) -> Pool {
        let disks = (1..=6).map(|disk| (disk, DiskRow { domain: format!("d{disk}"), ..DiskRow::default() })).collect();
        let space = (1..=6).map(|disk| (disk, (DISK_BYTES / 1000 * fill, DISK_BYTES))).collect();
        Pool { facts: SpaceFacts { aged_clock_s, ..SpaceFacts::default() }, ..Pool::new(&disks, Vec::new(), space) }
    }

    fn chunk(live_percent: u64) -> ChunkRow {
        let shard = |index: u32| ShardRow { index, disk: u64::from(index) + 1, ..ShardRow::default() };
        ChunkRow {
            redundancy: EC.into(),
            cell_size: 64 << 10,
            capacity: LEN,
            state: ChunkState::Sealed.into(),
            sealed_len: LEN / 4,
            released: true,
            released_clock_s: 100,
            live_bytes: LEN * live_percent / 100,
            shards: (0..6).map(shard).collect(),
            ..ChunkRow::default()
        }
    }

    fn reason(pool: &Pool, row: &ChunkRow) -> Option<u32> {
        pool.job_for(9, row).map(|job| job.why)
    }

    #[test]
    fn the_fuller_a_disk_the_sooner_its_chunks_are_compacted() {
        let fullest_compacted = |pool: &Pool| (1..=100).rfind(|live| reason(pool, &chunk(*live)) == Some(why::COMPACT));
        let found = [0, 599, 600, 899, 900, 1000].map(|fill| fullest_compacted(&pool(fill, None)));
        assert_eq!(found, [49, 49, 74, 74, 87, 93].map(Some));
        let mut reclaiming = pool(0, None);
        reclaiming.facts.reclaim = Some(Arc::new(Reclaimed { compacted: vec![9], finished: vec![9] }));
        assert_eq!(fullest_compacted(&reclaiming), Some(96));
        assert_eq!(reclaiming.job_for(10, &chunk(96)), None, "it is newer than the run");
    }

    #[test]
    fn only_released_chunks_of_blobs_with_live_bytes_are_compacted() {
        let unfit = [
            ChunkRow { live_bytes: 0, ..chunk(1) },
            ChunkRow { released: false, ..chunk(1) },
            ChunkRow { of_volume: true, ..chunk(1) },
            ChunkRow { sealed_len: 4096, cell_size: 4096, live_bytes: 1, ..chunk(1) },
        ];
        assert!(unfit.iter().all(|row| reason(&pool(0, None), row).is_none()));
    }

    #[test]
    fn chunk_whose_repair_has_no_room_can_be_compacted_while_it_can_be_read() {
        let mut row = chunk(50);
        row.shards.truncate(4);
        assert!(pool(1000, None).job_for(9, &row).is_some_and(|job| job.why == why::REPAIR && job.is_blocked()));
        assert!(pool(1000, None).compaction_for(9, &row).is_some());
        row.shards.truncate(3);
        assert_eq!(pool(1000, None).compaction_for(9, &row), None);
    }

    #[test]
    fn chunk_is_compressed_once_when_it_has_aged_or_its_disk_is_full() {
        let due = |pool: Pool| reason(&pool, &chunk(100)) == Some(why::COMPRESS);
        let pools = [pool(0, Some(99)), pool(0, Some(100)), pool(900, Some(99)), pool(900, None)];
        assert_eq!(pools.map(due), [false, true, true, false]);
        let pool = pool(0, Some(100));
        assert_eq!(reason(&pool, &chunk(40)), Some(why::COMPACT));
        assert_eq!(reason(&pool, &ChunkRow { stays_plain: true, ..chunk(100) }), None);
        assert_eq!(reason(&pool, &ChunkRow { released: false, ..chunk(100) }), None);
        assert_eq!(reason(&pool, &compressed(100)), None);
    }

    fn full_pool(room_of_each_disk: u64) -> Pool {
        let mut pool = pool(1000, Some(100));
        pool.facts.room = Some(Arc::new(JobRoom::of_six_disks([room_of_each_disk; 6])));
        pool
    }

    #[test]
    fn compression_is_tried_alone_with_little_room_until_that_has_failed() {
        let mut pool = full_pool(LEN / 32);
        let job = pool.job_for(9, &chunk(100)).expect("a compression");
        assert!(!job.lacks_room && !pool.has_room_for(&job, 0, |disk| u64::from(disk == 3)));
        pool.facts.failed_compressions = Arc::new([9].into());
        assert!(pool.job_for(9, &chunk(100)).is_some_and(|job| job.lacks_room));
    }

    #[test]
    fn compaction_needs_room_for_copies_until_it_may_pad() {
        let fits = |level| {
            Pool { level, ..full_pool(LEN / 8) }.compaction_for(9, &chunk(50)).is_some_and(|job| !job.lacks_room)
        };
        assert_eq!([level::COMPRESSION - 1, level::COMPRESSION].map(fits), [false, true]);
    }

    #[test]
    fn compaction_of_a_degraded_chunk_leaves_room_for_the_next_one() {
        let fits = |live_percent, shards| {
            let mut row = chunk(live_percent);
            row.shards.truncate(shards);
            full_pool(LEN / 4).compaction_for(9, &row).is_some_and(|job| !job.lacks_room)
        };
        assert_eq!([fits(90, 6), fits(90, 5), fits(60, 5), fits(40, 5)], [true, false, false, true]);
    }

    #[test]
    fn degraded_chunk_is_not_compacted_into_the_last_room_of_a_disk_that_it_does_not_free() {
        let fits = |scarce_disk: usize| {
            let mut rooms = [LEN, LEN, 0, 0, 0, 0];
            rooms[scarce_disk - 1] = LEN / 4;
            let mut pool = pool(1000, None);
            pool.facts.room = Some(Arc::new(JobRoom::of_six_disks(rooms)));
            let mut row = ChunkRow { redundancy: Redundancy::Copies(2).into(), live_bytes: LEN / 10, ..chunk(0) };
            row.shards.truncate(1);
            pool.compaction_for(9, &row).is_some_and(|job| !job.lacks_room)
        };
        assert_eq!([fits(1), fits(2)], [true, false]);
    }

    #[test]
    fn repair_is_planned_only_onto_a_disk_that_takes_the_whole_shard() {
        let is_blocked = |available: u64| {
            let mut pool = pool(950, None);
            pool.space.insert(6, (DISK_BYTES - available, DISK_BYTES));
            pool.candidates.push(Candidate { disk: 6, domain: "d6".to_owned(), weight: 0, draw: 0 });
            let mut row = ChunkRow { sealed_len: LEN, ..chunk(100) };
            row.shards.truncate(5);
            pool.job_for(9, &row).expect("a repair").is_blocked()
        };
        assert_eq!([LEN - 1, LEN].map(is_blocked), [true, false]);
    }

    #[test]
    fn nothing_is_rewritten_while_no_shard_is_deleted() {
        let mut pool = pool(950, Some(100));
        pool.facts.keeps_shards = true;
        assert_eq!([reason(&pool, &chunk(10)), reason(&pool, &chunk(100))], [None, None]);
    }

    #[test]
    fn older_program_is_not_expected_to_release_its_chunk() {
        let row = ChunkRow { state: ChunkState::Open.into(), committed_len: LEN, session: 5, ..chunk(10) };
        let mut pool = pool(950, None);
        assert!(pool.wants_release(9, &row));
        pool.facts.older_sessions = Arc::new([5].into());
        assert!(!pool.wants_release(9, &row));
    }

    /// It is a quarter of its logical size.
    fn compressed(live_percent: u64) -> ChunkRow {
        let mut row = ChunkRow { sealed_len: LEN / 16, ..chunk(live_percent) };
        row.set_layout(EC.into(), Some(Frames { logical_len: LEN, stored_len: LEN / 4, ..Frames::default() }));
        row
    }

    #[test]
    fn compressed_chunk_is_compacted_only_if_that_frees_room_or_its_copy_is_compressed_at_once() {
        const NOW: u64 = level::BOUNDED_DAMAGE;
        // The feature level, the fill, whether compression runs, and the most live percent at which it is compacted.
        let cases = [
            (NOW, 0, true, 23),
            (NOW, 600, true, 74),
            (NOW - 1, 600, true, 23),
            (NOW - 1, 900, true, 87),
            (NOW, 0, false, 12),
        ];
        for (level, fill, compresses, live_max) in cases {
            let pool = Pool { level, ..pool(fill, compresses.then_some(0)) };
            let found = (1..=100).rfind(|live| reason(&pool, &compressed(*live)) == Some(why::COMPACT));
            assert_eq!(found, Some(live_max), "level {level}, fill {fill}");
        }
        let mut reclaiming = pool(0, Some(0));
        reclaiming.facts.reclaim = Some(Arc::new(Reclaimed { compacted: vec![9], finished: vec![9] }));
        assert_eq!(reason(&reclaiming, &compressed(96)), Some(why::COMPACT));
    }

    #[test]
    fn few_live_bytes_of_compressed_stripes_are_not_made_larger_copies() {
        let mut row = ChunkRow { sealed_len: 1 << 20, live_bytes: 3 << 20, ..compressed(0) };
        row.frames = row.frames.map(|frames| Frames { stored_len: 4 << 20, ..frames });
        assert_eq!([0, 600].map(|fill| reason(&pool(fill, Some(0)), &row)), [None, None]);
    }

    #[test]
    fn copy_of_compressed_bytes_is_released_and_compressed_before_it_has_aged() {
        let pool = pool(0, Some(0));
        for of_volume in [false, true] {
            let copy = ChunkRow { is_expanded: true, of_volume, ..chunk(100) };
            assert_eq!(reason(&pool, &copy), Some(why::COMPRESS));
            assert!(!pool.wants_release(9, &copy));
            assert!(pool.wants_release(9, &ChunkRow { state: ChunkState::Open.into(), released: false, ..copy }));
        }
    }

    #[test]
    fn volume_expands_a_compressed_chunk_only_if_its_copy_is_compressed_at_once() {
        let admits = |level, aged_clock_s, notes_expansion, live| {
            let ask = AskToCompact { chunk: 9, live_bytes: 1, notes_expansion };
            Pool { level, ..pool(0, aged_clock_s) }.volume_compaction_for(ask, &compressed(live)).is_some()
        };
        let level = level::BOUNDED_DAMAGE;
        assert!(admits(level, Some(0), true, 40) && admits(level - 1, None, false, 20));
        assert!(
            !admits(level - 1, Some(0), true, 40)
                && !admits(level, Some(0), false, 40)
                && !admits(level, None, true, 40)
        );
    }
}
