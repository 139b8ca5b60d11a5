//! Which chunks get another redundancy, and on which disks.

use proto::level;
use proto::members::why;
use proto::rows::{ChunkRow, RedundancyRow, SPACE_MIN, ShardRow};
use types::redundancy::Redundancy;

use super::{ChunkJob, Pool};
use crate::server::placement::topology::{self, Candidate};

/// A chunk filled to less than 1/n of its capacity is not striped while the disks have room: it would save little.
const TRANSCODE_FILL: u64 = 8;

impl Pool {
    /// Plans a transcode of the chunk. A mostly dead chunk is left to compaction instead, unless it `leaves` a draining
    /// disk, because compaction would keep a redundancy that no longer fits on the remaining disks.
    pub(super) fn transcode_job(&self, chunk: u64, row: &ChunkRow, leaves: bool) -> Option<ChunkJob> {
        let is_due = row.released && row.live_bytes > 0 && (leaves || !self.is_due_for_compaction(chunk, row));
        let (then, targets, bytes) = is_due.then(|| self.plan_transcode(chunk, row))??;
        let frees_room = bytes < row.sealed_len.saturating_mul(row.shards.len() as u64);
        let job = ChunkJob {
            why: why::TRANSCODE,
            chunk,
            targets,
            sources: row.shards.iter().map(|shard| shard.disk).collect(),
            bytes,
            target_redundancy: Some(RedundancyRow::from(then)),
            reserved_as: frees_room.then_some(then),
            lacks_room: false,
        };
        Some(self.checked_for_room(job))
    }

    /// A chunk's new redundancy, target shards and their bytes. It becomes stripes if it is well filled and that saves
    /// space, or gets the cluster's current redundancy if that survives a different number of losses.
    fn plan_transcode(&self, chunk: u64, row: &ChunkRow) -> Option<(Redundancy, Vec<ShardRow>, u64)> {
        let now = row.redundancy.policy()?;
        if self.level < level::TRANSCODE {
            return None;
        }
        // A hole would cost stripes the bytes beside it.
        let may_stripe = row.loss.is_none();
        let is_full = may_stripe && row.logical_len() >= row.capacity / TRANSCODE_FILL;
        let bytes = |policy: Redundancy| {
            policy.shard_len(row.stored_len(), row.cell_size).saturating_mul(policy.shards() as u64)
        };
        let wanted = self.policy.filter(|wanted| !row.of_volume && row.class == 0 && wanted.parity() != now.parity());
        let then = match (wanted, row.target_redundancy.and_then(|target| target.policy())) {
            (Some(wanted), _) if is_full => wanted,
            (Some(wanted), _) => wanted.small().policy,
            (None, _) if !may_stripe => return None,
            (None, Some(then)) if (is_full || self.wants_every_byte(chunk, row)) && bytes(then) < bytes(now) => then,
            _ => return None,
        };
        let frees_room = bytes(then) < bytes(now);
        let bytes = bytes(then);
        let near = self.copysets_for(row).and_then(|by_copyset| by_copyset.for_transcode(row, then));
        let at_home = || {
            self.devices.as_ref()?;
            topology::plan_on_devices(|disk| self.is_at_home(row, disk), then, &self.candidates)
        };
        let disks = near
            .or_else(at_home)
            .or_else(|| topology::plan(then, &self.for_transcode(frees_room, bytes / then.shards() as u64)))?;
        // Copies stay copies while a machine is away, if their stripes would depend on each of the other machines.
        let domains = disks.iter().filter_map(|disk| self.domains.get(disk)).map(String::as_str);
        let is_any_silent = || self.domains.keys().any(|disk| !self.space.contains_key(disk));
        if wanted.is_none() && !self.levels.admits(then, domains) && is_any_silent() {
            return None;
        }
        let target = |(index, disk)| ShardRow { index: index as u32, disk, ..ShardRow::default() };
        Some((then, disks.into_iter().enumerate().map(target).collect(), bytes))
    }

    /// The candidates for a transcode. One that frees room may also use disks on which only the reserve takes a shard.
    fn for_transcode(&self, frees_room: bool, shard_len: u64) -> Vec<Candidate> {
        let mut candidates = self.candidates.clone();
        if let Some(room) = self.facts.room.as_ref().filter(|_| frees_room) {
            let is_full =
                |disk: u64| self.space.get(&disk).is_some_and(|(used, total)| total.saturating_sub(*used) < SPACE_MIN);
            let full =
                self.domains.iter().filter(|(disk, _)| is_full(**disk) && room.on_disk(**disk) >= shard_len.max(1));
            candidates.extend(full.map(|(disk, domain)| Candidate {
                disk: *disk,
                domain: domain.clone(),
                weight: 0,
                draw: *disk,
            }));
        }
        self.facts.preference.apply(&mut candidates);
        candidates
    }
}
