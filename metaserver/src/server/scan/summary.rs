//! Counts chunks by health, and their shards by disk. Pure.

use std::collections::BTreeMap;

use proto::members::DiskLoad;
use proto::query::{DiskEntry, StatusView};
use proto::rows::{ChunkRow, ChunkState};
use types::redundancy::Redundancy;

use super::exposure::ExposureCount;
use super::sizes::ChunkSizes;
use crate::apply::disks::is_needed;
use crate::server::placement::liveness::Presence;
use crate::server::placement::topology::DomainLevels;

/// `StatusView::survives` of a cluster without chunks.
const NO_CHUNK: u32 = 255;

/// The disks whose shards count as readable.
pub(super) struct ReadableDisks {
    entries: BTreeMap<u64, DiskEntry>,
    levels: DomainLevels,
    /// Other disks, of which that is not known yet.
    undecided: BTreeMap<u64, Presence>,
}

impl ReadableDisks {
    pub(super) fn new(disks: impl Iterator<Item = DiskEntry>) -> ReadableDisks {
        let entries: BTreeMap<u64, DiskEntry> = disks.map(|entry| (entry.disk, entry)).collect();
        let for_shards = entries.values().filter(|entry| !entry.row.is_metadata_only);
        let levels = DomainLevels::of(for_shards.map(|entry| entry.row.domain.as_str()));
        ReadableDisks { entries, levels, undecided: BTreeMap::new() }
    }

    pub(super) fn with_undecided(self, undecided: BTreeMap<u64, Presence>) -> ReadableDisks {
        ReadableDisks { undecided, ..self }
    }

    /// Whether a domain holds two of these shards, or a rack or zone more than it needs to.
    fn are_colocated(&self, policy: Redundancy, disks: &[&DiskEntry]) -> bool {
        let shares_domain = |at: usize| disks[..at].iter().any(|other| other.row.domain == disks[at].row.domain);
        if (1..disks.len()).any(shares_domain) {
            return true;
        }
        let used: BTreeMap<String, usize> = disks.iter().map(|entry| (entry.row.domain.clone(), 1)).collect();
        let free_capacity = self.levels.free_capacity(policy, &used);
        used.keys().any(|domain| free_capacity.is_exceeded(domain))
    }
}

#[derive(Clone, Default)]
pub(super) struct ChunkSummary {
    healthy: u64,
    colocated: u64,
    degraded: u64,
    lost: u64,
    damaged: u64,
    /// Chunks whose health depends on what undecided disks turn out to be.
    unknown: u64,
    bad_shards: u64,
    live_bytes: u64,
    /// The fewest shards that a chunk has to spare.
    survives: Option<u32>,
    exposure: ExposureCount,
    loads: BTreeMap<u64, DiskLoad>,
    pub sizes: ChunkSizes,
}

impl ChunkSummary {
    pub(super) fn add(&mut self, row: &ChunkRow, readable: &ReadableDisks) {
        let policy = row.redundancy.policy();
        self.add_load(row);
        self.sizes.add(row);
        // An empty chunk is not counted; it may have been sealed before its first byte.
        let len = if row.state() == ChunkState::Open { row.committed_len } else { row.sealed_len };
        let Some(policy) = policy.filter(|_| len > 0) else { return };
        let sound = row.shards.iter().filter(|shard| !shard.bad);
        let disks: Vec<&DiskEntry> = sound.clone().filter_map(|shard| readable.entries.get(&shard.disk)).collect();
        let undecided = sound.filter_map(|shard| readable.undecided.get(&shard.disk));
        let pending = undecided.clone().filter(|presence| **presence != Presence::Stalled);
        let spare = disks.len().saturating_sub(policy.needed()) as u32;
        self.survives = Some(self.survives.unwrap_or(spare).min(spare));
        self.bad_shards += row.shards.iter().filter(|shard| shard.bad).count() as u64;
        // A volume keeps the whole capacity of its chunks alive, however little it has written there.
        let written_bytes = if row.state() == ChunkState::Open { len } else { row.logical_len() };
        self.live_bytes += if row.of_volume { row.live_bytes.min(written_bytes) } else { row.live_bytes };
        self.exposure.add(&disks, policy.needed());
        let needs_damaged = row.needs_damaged_shards(|disk| readable.entries.contains_key(&disk));
        if disks.len() + undecided.count() < policy.needed() && !needs_damaged {
            self.lost += 1;
        } else if row.has_harmful_loss() || needs_damaged && row.loss.is_none() {
            self.damaged += 1;
        } else if needs_damaged || disks.len() >= policy.needed() && disks.len() + pending.count() < policy.shards() {
            self.degraded += 1;
        } else if disks.len() < policy.shards() {
            self.unknown += 1;
        } else if readable.are_colocated(policy, &disks) {
            self.colocated += 1;
        } else {
            self.healthy += 1;
        }
    }

    fn add_load(&mut self, row: &ChunkRow) {
        let pending = row.pending_move.iter().flat_map(|pending| &pending.shards);
        let bytes = row.shard_len();
        for shard in row.shards.iter().chain(pending).filter(|shard| is_needed(row, shard.disk)) {
            let load = self.loads.entry(shard.disk).or_insert(DiskLoad { disk: shard.disk, shards: 0, bytes: 0 });
            load.shards += 1;
            load.bytes += bytes;
        }
    }

    /// Updates this summary of all chunks by a newer one, which covers every damaged chunk and all those of some `disks`.
    pub(super) fn correct(&mut self, newer: &ChunkSummary, disks: &[u64]) {
        let all = self.healthy + self.colocated + self.unwell();
        let whole = all.saturating_sub(newer.unwell());
        // Chunks that were repaired meanwhile are taken to be placed like most of the others.
        self.healthy =
            if self.colocated > self.healthy { self.healthy.min(whole) } else { whole.saturating_sub(self.colocated) };
        self.colocated = whole - self.healthy;
        (self.degraded, self.lost, self.bad_shards) = (newer.degraded, newer.lost, newer.bad_shards);
        self.damaged = newer.damaged;
        self.unknown = newer.unknown;
        self.survives = self.survives.into_iter().chain(newer.survives).min();
        self.exposure.merge(&newer.exposure);
        for disk in disks {
            self.loads.remove(disk);
            self.loads.extend(newer.loads.get(disk).map(|load| (*disk, *load)));
        }
    }

    /// Takes back the damage that was counted, because it may have ended since.
    pub(super) fn withdraw_damage(&mut self) {
        self.unknown += std::mem::take(&mut self.degraded) + std::mem::take(&mut self.lost);
    }

    pub(super) fn has_damage(&self) -> bool {
        self.unwell() > 0
    }

    fn unwell(&self) -> u64 {
        self.degraded + self.lost + self.damaged + self.unknown
    }

    /// The fields of a status that count chunks.
    pub(super) fn status(&self) -> StatusView {
        StatusView {
            healthy: self.healthy,
            crowded: self.colocated,
            degraded: self.degraded,
            lost: self.lost,
            damaged: self.damaged,
            unknown: Some(self.unknown),
            bad_shards: self.bad_shards,
            live_bytes: self.live_bytes,
            survives: self.survives.unwrap_or(NO_CHUNK),
            exposure: self.exposure.finish().map(Box::new),
            loads: self.loads.values().copied().collect(),
            ..StatusView::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::rows::{DiskRow, ShardRow};

    use super::*;

    /// Each of these disks is a domain of its own.
    fn readable(disks: &[u64]) -> ReadableDisks {
        let row = |disk| DiskRow { domain: format!("d{disk}"), ..DiskRow::default() };
        ReadableDisks::new(disks.iter().map(|disk| DiskEntry { disk: *disk, row: row(*disk), ..DiskEntry::default() }))
    }

    fn two_copies(state: ChunkState, committed_len: u64, sealed_len: u64, disks: &[u64]) -> ChunkRow {
        let shards = disks.iter().map(|disk| ShardRow { disk: *disk, ..ShardRow::default() }).collect();
        let redundancy = Redundancy::Copies(2).into();
        ChunkRow { redundancy, state: state.into(), committed_len, sealed_len, shards, ..ChunkRow::default() }
    }

    #[test]
    fn compressed_chunk_loads_its_disks_with_its_stored_bytes() {
        let mut row = two_copies(ChunkState::Sealed, 900, 100, &[1, 2]);
        let frames = proto::rows::Frames { logical_len: 900, stored_len: 100, ..Default::default() };
        row.set_layout(Redundancy::Copies(2).into(), Some(frames));
        let mut summary = ChunkSummary::default();
        summary.add(&row, &readable(&[1, 2]));
        assert_eq!(summary.loads[&1].bytes, 100);
    }

    #[test]
    fn chunk_without_a_byte_lacks_nothing() {
        let of = |state, committed_len, sealed_len, disks: &[u64]| {
            let mut summary = ChunkSummary::default();
            summary.add(&two_copies(state, committed_len, sealed_len, disks), &readable(&[1, 2]));
            (summary.healthy, summary.degraded, summary.lost, summary.status().survives)
        };
        let open = ChunkState::Open;
        let sealed = ChunkState::Sealed;
        for disks in [&[1, 2][..], &[1, 3], &[1], &[3], &[]] {
            assert_eq!(of(sealed, 0, 0, disks), (0, 0, 0, NO_CHUNK), "{disks:?}");
            assert_eq!(of(open, 0, 0, disks), (0, 0, 0, NO_CHUNK), "{disks:?}");
        }
        assert_eq!(of(sealed, 9, 9, &[1, 2]), (1, 0, 0, 1));
        assert_eq!(of(open, 9, 0, &[1, 3]), (0, 1, 0, 0));
        assert_eq!(of(sealed, 0, 9, &[1]), (0, 1, 0, 0));
        assert_eq!(of(sealed, 9, 9, &[3]), (0, 0, 1, 0));
    }

    #[test]
    fn chunk_is_lost_or_degraded_only_if_that_holds_whatever_undecided_disks_turn_out_to_be() {
        // Disk 1 works, 2 is awaited, 3 is starting, 4 is stalled, and the others are silent.
        let undecided = [(2, Presence::Awaited), (3, Presence::Starting), (4, Presence::Stalled)];
        let readable = readable(&[1]).with_undecided(undecided.into());
        let of = |disks: [u64; 2]| {
            let mut summary = ChunkSummary::default();
            summary.add(&two_copies(ChunkState::Sealed, 9, 9, &disks), &readable);
            (summary.healthy, summary.degraded, summary.lost, summary.unknown)
        };
        assert_eq!([[1, 2], [1, 3], [2, 3], [2, 5], [4, 5]].map(of), [(0, 0, 0, 1); 5]);
        assert_eq!([[1, 4], [1, 5]].map(of), [(0, 1, 0, 0); 2]);
        assert_eq!(of([5, 6]), (0, 0, 1, 0));
    }

    #[test]
    fn old_totals_with_a_newer_count_of_a_silent_disk_equal_a_count_of_everything() {
        let rows = [[1, 2], [1, 3], [2, 3], [1, 2]].map(|disks| two_copies(ChunkState::Sealed, 9, 9, &disks));
        let count = |rows: &[ChunkRow], disks: &[u64]| {
            let mut summary = ChunkSummary::default();
            rows.iter().for_each(|row| summary.add(row, &readable(disks)));
            summary
        };
        let mut totals = count(&rows, &[1, 2, 3]);
        totals.correct(&count(&rows[1..3], &[1, 2]), &[3]);
        assert_eq!(totals.status(), count(&rows, &[1, 2]).status());
        assert_eq!((totals.healthy, totals.degraded), (2, 2));
    }
}
