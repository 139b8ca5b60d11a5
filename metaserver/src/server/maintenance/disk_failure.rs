//! Handles silent and failed disks.
//!
//! A disk is declared lost once every chunk can be read without it; after that it cannot return with its data. Until
//! then it is kept, and only shards that others can rebuild are rebuilt elsewhere. So machines that were switched off
//! together, or file systems that were not mounted, come back intact. A disk that refuses writes is read for as long as
//! possible, and data that only it holds is copied from it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use proto::chunk::ShardName;
use proto::meta::{DiskShards, DropShards, LoseDisk};
use proto::operations::Body;
use proto::outcome::Counted;
use proto::rows::{ChunkRow, ChunkState, DiskRow, DiskState};
use proto::{keys, level};
use types::ids::{ChunkId, DiskId};

use super::periodic::{CHUNKS_PER_COMMAND, Periodic, RunsOn};
use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::scheduler::repairs::Repairs;

/// Pause between two checks whether a silent disk is still needed.
const RECHECK_PAUSE: Duration = Duration::from_secs(30);
/// Shards that one command marks.
const MARK_MAX: usize = 1000;

pub(super) struct DiskFailure {
    repairs: Rc<Repairs>,
    /// Silent or failed disks that are still needed, and when that was last checked.
    kept_disks: BTreeMap<u64, Instant>,
    /// Lost disks that no chunk references any more.
    emptied_disks: BTreeSet<u64>,
}

impl Periodic for DiskFailure {
    const NAME: &str = "disk-failure";
    const RUNS_ON: RunsOn = RunsOn::ConfirmedLeader;

    fn state(&self) -> String {
        format!("{} silent or failed disks are still needed", self.kept_disks.len())
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        self.lose_disks(context).await?;
        self.drop_lost_shards(context).await
    }
}

impl DiskFailure {
    pub(super) fn new(repairs: &Rc<Repairs>) -> DiskFailure {
        DiskFailure { repairs: Rc::clone(repairs), kept_disks: BTreeMap::new(), emptied_disks: BTreeSet::new() }
    }

    /// Declares failed or long-silent disks lost, unless a chunk needs them.
    async fn lose_disks(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let now = context.platform.clock().now();
        let disks = context.disks()?;
        for (disk, row) in disks.iter().filter(|(_, row)| row.state() == DiskState::In) {
            let (disk, silent) = (*disk, context.times.disk_silent);
            let answers = |disk: u64| {
                let in_use = disks.get(&disk).is_some_and(|row| row.state() == DiskState::In);
                in_use && context.is_healthy(disk, now)
            };
            context.liveness.borrow_mut().see_disk(disk, now);
            let failed = context.liveness.borrow().disk(disk, now, silent).is_some_and(|heard| heard.failed);
            let silence = context.liveness.borrow().disk_silence(disk, now).unwrap_or_default();
            let taken =
                || disks.iter().any(|(other, its)| *other != disk && is_at_same_path(row, its) && answers(*other));
            if !failed && silence <= context.times.disk_lost && (silence <= silent * 2 || !taken()) {
                continue;
            }
            let state = if failed { "has failed" } else { "is silent" };
            if self.kept_disks.get(&disk).is_some_and(|looked| now.saturating_since(*looked) < RECHECK_PAUSE) {
                continue;
            }
            let contents = contents_of(context, disk, answers)?;
            if contents.needed == 0 {
                self.declare_lost(context, disk, &format!("it {state} and nothing needs it")).await?;
                continue;
            }
            if self.kept_disks.insert(disk, now).is_none() {
                tracing::error!(
                    disk = %DiskId(disk), chunks = contents.needed,
                    "this disk {state} and holds what cannot be read without it; bring it back, or give it up with \
                     `bixi disk remove --lost`"
                );
            }
            for shards in contents.spare.chunks(MARK_MAX) {
                context.propose_own(Body::MarkBad(DiskShards { disk, shards: shards.to_vec() })).await?;
                self.repairs.invalidate();
            }
        }
        // Forget disks that are healthy again.
        self.kept_disks.retain(|disk, _| !context.is_healthy(*disk, now));
        Ok(())
    }

    /// Removes the shards of lost disks from their chunks, in pages, so that other commands can run in between.
    async fn drop_lost_shards(&mut self, context: &Context) -> Result<(), MetaServerError> {
        if context.level() < level::PAGES {
            return Ok(());
        }
        for (disk, _) in context.disks()?.iter().filter(|(_, row)| row.state() == DiskState::Lost) {
            if self.emptied_disks.contains(disk) {
                continue;
            }
            let body = DropShards { disk: *disk, most: CHUNKS_PER_COMMAND as u32 };
            while context.propose_own(Body::DropShards(body)).await?.read::<Counted>().count > 0 {
                context.platform.cover("shards of a lost disk are dropped");
            }
            self.emptied_disks.insert(*disk);
            self.repairs.invalidate();
        }
        Ok(())
    }

    async fn declare_lost(&self, context: &Context, disk: u64, why: &str) -> Result<(), MetaServerError> {
        tracing::warn!(disk = %DiskId(disk), why, "disk is declared lost, its shards are repaired elsewhere");
        context.propose_own(Body::LoseDisk(LoseDisk { disk })).await?;
        self.repairs.invalidate();
        Ok(())
    }
}

/// What a silent disk holds.
#[derive(Default)]
struct DiskContents {
    /// Chunks that cannot be read without it.
    needed: u64,
    /// Shards that can be rebuilt from other disks and are not marked bad yet.
    spare: Vec<ShardName>,
}

impl DiskContents {
    /// Counts a chunk. `answers` returns whether a disk is in use and healthy.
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

fn contents_of(context: &Context, disk: u64, answers: impl Fn(u64) -> bool) -> Result<DiskContents, MetaServerError> {
    let txn = Txn::new(context.replica.store());
    let mut contents = DiskContents::default();
    for (key, _) in txn.scan_prefix(&keys::disk_chunks(DiskId(disk)), usize::MAX)? {
        let Some(chunk) = keys::last_u64(&key) else { continue };
        if let Some(row) = txn.get::<ChunkRow>(&keys::chunk(ChunkId(chunk)))? {
            let before = contents.needed;
            contents.add(chunk, &row, disk, &answers);
            if contents.needed > before {
                tracing::debug!(disk = %DiskId(disk), chunk = %ChunkId(chunk), ?row, "needed");
            }
        }
    }
    Ok(contents)
}

/// Whether `other` has taken this disk's node and path: the disk was replaced, or its file system is not mounted.
fn is_at_same_path(row: &DiskRow, other: &DiskRow) -> bool {
    other.state() == DiskState::In && (&other.node, &other.path) == (&row.node, &row.path)
}
