//! What becomes of damaged shards. `docs/decisions/damage.md` has the reasons.

use proto::damage::OnLoss;
use proto::level;
use proto::members::why;
use proto::rows::{ChunkRow, ShardRow};
use types::redundancy::Redundancy;

use super::{ChunkJob, Pool};

impl Pool {
    /// Whether a repair would gain nothing, and only delete shards from which needed bytes might still be recovered.
    pub(crate) fn keeps_damaged_shards(&self, row: &ChunkRow) -> bool {
        let Some(policy) = row.redundancy.policy().filter(|_| row.has_harmful_loss()) else { return false };
        let follows_cluster = !row.of_volume && row.class == 0;
        let stays_single =
            policy.shards() == 1 && self.policy.is_none_or(|wanted| wanted.parity() == 0 || !follows_cluster);
        let leaves = row.shards.iter().any(|shard| self.draining.contains(&shard.disk));
        !leaves && (stays_single || row.lost().covers(0..row.logical_len()))
    }

    /// Plans to write each damaged shard again on its own disk, from the reserve. The disk gets the room back with the old shard.
    pub(super) fn repair_in_place(&self, chunk: u64, row: &ChunkRow, policy: Redundancy) -> Option<ChunkJob> {
        let room = self.facts.room.as_ref().filter(|_| !self.facts.keeps_shards)?;
        let stays = |disk: u64| self.domains.contains_key(&disk) && !self.draining.contains(&disk);
        let is_due = |shard: &&ShardRow| shard.bad && !shard.is_absent && stays(shard.disk);
        let damaged = row.shards.iter().filter(is_due).filter(|shard| room.on_disk(shard.disk) >= row.sealed_len);
        let target = |shard: &ShardRow| ShardRow { index: shard.index, disk: shard.disk, ..ShardRow::default() };
        let targets = Vec::from_iter(damaged.map(target));
        let indexes = Vec::from_iter(targets.iter().map(|shard| shard.index));
        let job = ChunkJob { reserved_as: Some(policy), ..self.made(why::REPAIR, chunk, row, targets, &indexes) };
        Some(self.checked_for_room(job)).filter(|job| !job.is_blocked())
    }
}

/// What a move of this chunk does about bytes that no shard has.
pub(crate) fn on_loss(row: &ChunkRow, level: u64) -> OnLoss {
    match row.loss {
        _ if level < level::BOUNDED_DAMAGE => OnLoss::Fail,
        Some(_) => OnLoss::GiveUp,
        None => OnLoss::Record,
    }
}
