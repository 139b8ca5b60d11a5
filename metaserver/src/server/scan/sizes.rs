//! Sums up the sizes of chunks, and divides them among what holds them. Pure.

use proto::rows::{ChunkRow, ChunkState};
use proto::space::{DataSize, SpaceView};

use super::holders::Holders;
use crate::server::placement::planner::space::{is_reclaimable, is_untried};

#[derive(Clone, Copy, Default)]
pub(super) struct ChunkSizes {
    /// The bytes that blobs refer to, and the raw bytes of those in open chunks.
    blobs: DataSize,
    blobs_in_open_bytes: u64,
    /// The rest of the sealed chunks of blobs.
    dead_bytes: u64,
    reclaimable_bytes: u64,
    saved_bytes: u64,
    untried_bytes: u64,
}

impl ChunkSizes {
    pub(super) fn add(&mut self, row: &ChunkRow) {
        let size = DataSize::of(row);
        if row.frames.is_some() {
            let plain = u128::from(size.raw) * u128::from(size.logical) / u128::from(size.stored.max(1));
            self.saved_bytes += (plain as u64).saturating_sub(size.raw);
        }
        self.untried_bytes += if is_untried(row) { size.logical } else { 0 };
        if row.of_volume {
            return;
        }
        let live = size.part(row.live_bytes);
        self.blobs = self.blobs.plus(live);
        if row.state() == ChunkState::Open {
            self.blobs_in_open_bytes += live.raw;
        } else {
            self.dead_bytes += size.raw - live.raw;
            self.reclaimable_bytes += if is_reclaimable(row) { size.raw - live.raw } else { 0 };
        }
    }

    /// Buckets know only their logical bytes, so snapshots and trash get the average ratios of all blobs.
    pub(super) fn view(&self, holders: &Holders) -> SpaceView {
        let trash = self.blobs.part(holders.bucket_trash_bytes);
        let snapshots = self.blobs.minus(trash).part(holders.bucket_snapshot_bytes);
        let live = self.blobs.minus(trash).minus(snapshots);
        SpaceView {
            live: live.plus(holders.volumes_live).plus(holders.volumes_live_in_open),
            live_in_open_bytes: self.blobs_in_open_bytes + holders.volumes_live_in_open.raw,
            snapshot_bytes: snapshots.raw + holders.volume_snapshot_bytes,
            trash_bytes: trash.raw + holders.volume_trash_bytes,
            dead_bytes: self.dead_bytes + holders.volume_dead_bytes,
            reclaimable_bytes: self.reclaimable_bytes,
            saved_bytes: self.saved_bytes,
            untried_bytes: self.untried_bytes,
            older_programs: Vec::new(),
        }
    }
}
