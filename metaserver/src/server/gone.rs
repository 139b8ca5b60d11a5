//! Disks that are gone, or have failed. One is declared lost when every chunk can do without it; from then on it cannot come
//! back with what it holds. Until then the disk is kept, and only what others can rebuild is rebuilt elsewhere: machines that
//! are switched off together, or file systems that are not mounted, are whole when they come back. A disk that takes no
//! more writes is read as long as it can be, and what only it holds is copied from there.

use std::time::Duration;

use proto::chunk::ShardName;
use proto::keys;
use proto::level;
use proto::meta::{Body, DiskShards, DropShards, LoseDisk};
use proto::rows::{ChunkRow, ChunkState, DiskRow, DiskState};
use types::ids::{ChunkId, DiskId};

use super::upkeep::PAGE;
use super::{MetaServer, Trouble};
use crate::apply::txn::Txn;

/// How often it is looked at again what a silent disk holds.
const AGAIN: Duration = Duration::from_secs(30);
/// Shards that one command marks.
const MARK_MAX: usize = 1000;

/// What a silent disk holds.
#[derive(Default)]
struct Holding {
    /// Chunks that cannot be read without it.
    needed: u64,
    /// Shards that others can rebuild and nobody has marked yet.
    spare: Vec<ShardName>,
}

impl Holding {
    /// Counts a chunk. `answers`: the disk is in use and heard of.
    fn add(&mut self, chunk: u64, row: &ChunkRow, disk: u64, answers: impl Fn(u64) -> bool) {
        let Some(policy) = row.redundancy.policy() else { return };
        let own = row.shards.iter().find(|shard| shard.disk == disk);
        let is_open = row.state() == ChunkState::Open;
        let Some(own) = own.filter(|_| is_open || row.sealed_len > 0) else { return };
        let others = row.shards.iter().filter(|shard| shard.disk != disk && !shard.bad && answers(shard.disk)).count();
        if others < policy.needed() {
            self.needed += 1;
        } else if !own.bad && !is_open {
            self.spare.push(ShardName { placement: own.placement, chunk, index: own.index });
        }
    }
}

impl MetaServer {
    /// Declares disks lost that have failed, or are gone and not needed.
    pub(super) async fn lose_disks(&self) -> Result<(), Trouble> {
        let now = self.0.platform.clock().now();
        let disks = self.disks()?;
        for (disk, row) in disks.iter().filter(|(_, row)| row.state() == DiskState::In) {
            let (disk, silent) = (*disk, self.0.times.disk_silent);
            let answers = |disk: u64| {
                let in_use = disks.get(&disk).is_some_and(|row| row.state() == DiskState::In);
                let liveness = self.0.liveness.borrow();
                in_use && liveness.disk(disk, now, silent).is_some_and(|heard| !heard.failed)
            };
            self.0.liveness.borrow_mut().see_disk(disk, now);
            let failed = self.0.liveness.borrow().disk(disk, now, silent).is_some_and(|heard| heard.failed);
            let silence = self.0.liveness.borrow().disk_silence(disk, now).unwrap_or_default();
            let taken = || disks.iter().any(|(other, its)| *other != disk && is_place(row, its) && answers(*other));
            if !failed && silence <= self.0.times.disk_lost && (silence <= silent * 2 || !taken()) {
                continue;
            }
            let state = if failed { "has failed" } else { "is silent" };
            if self.0.kept_disks.borrow().get(&disk).is_some_and(|looked| now.saturating_since(*looked) < AGAIN) {
                continue;
            }
            let holding = self.holding(disk, answers)?;
            if holding.needed == 0 {
                self.declare_lost(disk, &format!("it {state} and nothing needs it")).await?;
                continue;
            }
            if self.0.kept_disks.borrow_mut().insert(disk, now).is_none() {
                tracing::error!(
                    disk = %Self::disk_name(disk), chunks = holding.needed,
                    "this disk {state} and holds what cannot be read without it; bring it back, or give it up with \
                     `bixi disk remove --lost`"
                );
            }
            for shards in holding.spare.chunks(MARK_MAX) {
                self.propose_own(Body::MarkBad(DiskShards { disk, shards: shards.to_vec() })).await?;
                self.0.repairs.borrow_mut().forget_order();
            }
        }
        // One that is heard of again, and well, begins anew.
        let liveness = self.0.liveness.borrow();
        let is_well = |disk: u64| liveness.disk(disk, now, self.0.times.disk_silent).is_some_and(|heard| !heard.failed);
        self.0.kept_disks.borrow_mut().retain(|disk, _| !is_well(*disk));
        Ok(())
    }

    /// Has chunks drop what lost disks held, page by page: others have their turn between them.
    pub(super) async fn drop_lost_shards(&self) -> Result<(), Trouble> {
        if self.level() < level::PAGES {
            return Ok(());
        }
        for (disk, _) in self.disks()?.iter().filter(|(_, row)| row.state() == DiskState::Lost) {
            if self.0.emptied_disks.borrow().contains(disk) {
                continue;
            }
            let body = DropShards { disk: *disk, most: PAGE as u32 };
            while self.propose_own(Body::DropShards(body)).await?.number > 0 {
                self.0.platform.cover("shards of a lost disk are dropped");
            }
            self.0.emptied_disks.borrow_mut().insert(*disk);
            self.0.repairs.borrow_mut().forget_order();
        }
        Ok(())
    }

    async fn declare_lost(&self, disk: u64, why: &str) -> Result<(), Trouble> {
        tracing::warn!(disk = %Self::disk_name(disk), why, "disk is declared lost, its shards are repaired elsewhere");
        self.propose_own(Body::LoseDisk(LoseDisk { disk })).await?;
        self.0.repairs.borrow_mut().forget_order();
        Ok(())
    }

    fn holding(&self, disk: u64, answers: impl Fn(u64) -> bool) -> Result<Holding, Trouble> {
        let txn = Txn::new(self.0.replica.store());
        let mut holding = Holding::default();
        for (key, _) in txn.scan_prefix(&keys::disk_chunks(DiskId(disk)), usize::MAX)? {
            let Some(chunk) = keys::last_u64(&key) else { continue };
            if let Some(row) = txn.get::<ChunkRow>(&keys::chunk(ChunkId(chunk)))? {
                let before = holding.needed;
                holding.add(chunk, &row, disk, &answers);
                if holding.needed > before {
                    tracing::debug!(disk = %Self::disk_name(disk), chunk = %ChunkId(chunk), ?row, "needed");
                }
            }
        }
        Ok(holding)
    }
}

/// Whether a disk lies where the other one did: it was exchanged, or something is not mounted.
fn is_place(row: &DiskRow, other: &DiskRow) -> bool {
    other.state() == DiskState::In && (&other.node, &other.path) == (&row.node, &row.path)
}
