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

use super::periodic::{CHUNKS_PER_COMMAND, Periodic, RunsOn, yield_to_clients};
use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::scan::walk::{ChunkSet, PAUSE_FACTOR, Priority, Visitor, Walk};
use crate::server::scheduler::repairs::Repairs;
use crate::store::{FrozenState, StoreFault};

/// Pause between two checks whether a silent disk is still needed. It grows with the time that the checks take.
const RECHECK_PAUSE: Duration = Duration::from_secs(30);
const RECHECK_PAUSE_MAX: Duration = Duration::from_secs(600);

pub(super) struct DiskFailure {
    repairs: Rc<Repairs>,
    /// Silent or failed disks that are still needed, and when that is checked again.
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
        let clock = context.platform.clock();
        for (disk, _) in context.disks()?.iter().filter(|(_, row)| row.state() == DiskState::In) {
            context.liveness.borrow_mut().see_disk(*disk, clock.now());
            let is_due = self.kept_disks.get(disk).is_none_or(|next_check| clock.now() >= *next_check);
            if is_due && let Some(state) = failure_of(context, *disk)? {
                self.check(context, *disk, state).await?;
            }
        }
        // Forget disks that are healthy again.
        self.kept_disks.retain(|disk, _| !context.is_healthy(*disk, clock.now()));
        Ok(())
    }

    async fn check(&mut self, context: &Context, disk: u64, state: &str) -> Result<(), MetaServerError> {
        let (clock, term) = (context.platform.clock(), context.replica.term());
        let (began, working) = (clock.now(), context.disk_states()?.working);
        let bad_marks = context.replica.bad_marks().count();
        let mut walk = Walk::new(context, ChunkSet::on_disks([disk]), DiskContents::new(disk, working));
        while !walk.is_done() {
            walk = walk.page(context, Priority::Urgent).await?;
            // The walk takes seconds on a full disk, and its result holds only while this one stays away and the others stay.
            context.liveness.borrow_mut().begin(context.replica.term(), clock.now());
            let others_stay = walk.visitor.working.is_subset(&context.disk_states()?.working);
            if context.replica.term() != term || !others_stay || failure_of(context, disk)?.is_none() {
                return Ok(());
            }
            // Once the disk is known to be kept, its other shards are rebuilt elsewhere.
            if walk.visitor.needed > 0 {
                self.mark_bad(context, disk, std::mem::take(&mut walk.visitor.spare)).await?;
            }
        }
        let needed = walk.visitor.needed;
        if needed == 0 && context.replica.bad_marks().count() != bad_marks {
            // A chunk that was counted may need the disk by now. Its repair need not wait for the next check.
            return self.mark_bad(context, disk, walk.visitor.spare).await;
        }
        if needed == 0 {
            return self.declare_lost(context, disk, &format!("it {state} and nothing needs it")).await;
        }
        let share = PAUSE_FACTOR.saturating_mul(self.kept_disks.len() as u32 + 1);
        let pause = RECHECK_PAUSE.max(clock.now().saturating_since(began).saturating_mul(share)).min(RECHECK_PAUSE_MAX);
        if self.kept_disks.insert(disk, clock.now() + pause).is_none() {
            tracing::error!(
                disk = %DiskId(disk), chunks = needed,
                "this disk {state} and holds what cannot be read without it; bring it back, or give it up with \
                 `bixi disk remove --lost`"
            );
        }
        Ok(())
    }

    async fn mark_bad(&self, context: &Context, disk: u64, shards: Vec<ShardName>) -> Result<(), MetaServerError> {
        for shards in shards.chunks(CHUNKS_PER_COMMAND) {
            // Marking a full disk takes many seconds, and it may be back by now.
            if failure_of(context, disk)?.is_none() {
                break;
            }
            let began = context.platform.clock().now();
            context.propose_own(Body::MarkBad(DiskShards { disk, shards: shards.to_vec() })).await?;
            self.repairs.invalidate();
            yield_to_clients(context, began).await;
        }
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
            let mut body = DropShards { disk: *disk, most: CHUNKS_PER_COMMAND as u32, from_chunk: 0 };
            loop {
                let began = context.platform.clock().now();
                // Older replicas do not know this field.
                if context.level() >= level::BOUNDED_DELETES {
                    body.from_chunk = first_chunk(context, DiskId(*disk), ChunkId(body.from_chunk)).await?;
                }
                if context.propose_own(Body::DropShards(body)).await?.read::<Counted>().count == 0 {
                    break;
                }
                context.platform.cover("shards of a lost disk are dropped");
                yield_to_clients(context, began).await;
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

/// The lowest chunk of a lost disk that is not below `from`; `u64::MAX` if none is left. Such a disk gets no new ones.
async fn first_chunk(context: &Context, disk: DiskId, from: ChunkId) -> Result<u64, StoreFault> {
    let (prefix, from) = (keys::disk_chunks(disk), keys::disk_chunk(disk, from));
    let read = move |state: &dyn FrozenState| Txn::new(state).scan_prefix_from(&prefix, &from, 1);
    let rows = context.replica.store().look_up(&context.platform, read).await?;
    Ok(rows.first().and_then(|(key, _)| keys::last_u64(key)).unwrap_or(u64::MAX))
}

/// Says how a disk has failed, if it is time to do without it.
fn failure_of(context: &Context, disk: u64) -> Result<Option<&'static str>, MetaServerError> {
    let (now, disks, silent) = (context.platform.clock().now(), context.disks()?, context.times.disk_silent);
    let liveness = context.liveness.borrow();
    if liveness.disk(disk, now, silent).is_some_and(|heard| heard.failed) {
        return Ok(Some("has failed"));
    }
    let silence = liveness.disk_silence(disk, now).unwrap_or_default();
    let is_replaced = |row: &DiskRow| {
        disks.iter().any(|(other, its)| *other != disk && is_at_same_path(row, its) && context.is_healthy(*other, now))
    };
    let is_gone =
        silence > context.times.disk_lost || silence > silent * 2 && disks.get(&disk).is_some_and(is_replaced);
    Ok(is_gone.then_some("is silent"))
}

/// What a silent disk holds.
struct DiskContents {
    disk: u64,
    working: BTreeSet<u64>,
    /// Chunks that cannot be read without it.
    needed: u64,
    /// Shards that can be rebuilt from other disks and are not marked bad yet.
    spare: Vec<ShardName>,
}

impl DiskContents {
    fn new(disk: u64, working: BTreeSet<u64>) -> DiskContents {
        DiskContents { disk, working, needed: 0, spare: Vec::new() }
    }
}

impl Visitor for DiskContents {
    fn visit(&mut self, chunk: u64, row: &ChunkRow) {
        let Some(policy) = row.redundancy.policy() else { return };
        let own = row.shards.iter().find(|shard| shard.disk == self.disk);
        let is_open = row.state() == ChunkState::Open;
        let Some(own) = own.filter(|_| is_open || row.sealed_len > 0) else { return };
        let others = row
            .shards
            .iter()
            .filter(|shard| shard.disk != self.disk && !shard.bad && self.working.contains(&shard.disk));
        if others.count() < policy.needed() {
            self.needed += 1;
        } else if !own.bad && !is_open {
            self.spare.push(ShardName { placement: own.placement, chunk, index: own.index });
        }
    }
}

/// Whether `other` has taken this disk's node and path: the disk was replaced, or its file system is not mounted.
fn is_at_same_path(row: &DiskRow, other: &DiskRow) -> bool {
    other.state() == DiskState::In && (&other.node, &other.path) == (&row.node, &row.path)
}
