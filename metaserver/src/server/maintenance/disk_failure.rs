//! Handles silent and failed disks.
//!
//! A disk is given up once every chunk can be read without it. Until then it is kept, and only shards that others can
//! rebuild are rebuilt elsewhere. A disk that refuses writes is read for as long as possible, and data that only it holds
//! is copied from it. The disks of a silent machine are kept while the others have no room for its data.
//!
//! A disk that was given up is taken back when it works again (docs/decisions/returning-disks.md). Below
//! [`level::RETURNING_DISKS`] it is lost for good, as a removed one is.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use proto::chunk::ShardName;
use proto::members::NamedDisk;
use proto::meta::{Deleted, DiskShards, DropShards, LoseDisk};
use proto::operations::Body;
use proto::outcome::Counted;
use proto::rows::{ChunkRow, ChunkState, DiskRow, DiskState};
use proto::{keys, level};
use types::ids::{ChunkId, DiskId, PlacementId};

use super::periodic::{CHUNKS_PER_COMMAND, Periodic, RunsOn, yield_to_clients};
use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::placement::absence::can_rebuild_machines;
use crate::server::scan::ChunkScan;
use crate::server::scan::walk::{ChunkSet, PAUSE_FACTOR, Priority, Visitor, Walk};
use crate::server::scheduler::repairs::Repairs;
use crate::store::{FrozenState, StoreFault};

/// Pause between two checks whether a silent disk is still needed. It grows with the time that the checks take.
const RECHECK_PAUSE: Duration = Duration::from_secs(30);
const RECHECK_PAUSE_MAX: Duration = Duration::from_secs(600);

pub(super) struct DiskFailure {
    repairs: Rc<Repairs>,
    scan: Rc<ChunkScan>,
    /// Silent or failed disks that are still needed, and when that is checked again.
    kept_disks: BTreeMap<u64, Instant>,
    /// Lost disks that no chunk references any more.
    emptied_disks: BTreeSet<u64>,
    /// Disks that were given up, and the term in which all their shards were marked absent.
    marked_disks: BTreeMap<u64, u64>,
}

impl Periodic for DiskFailure {
    const NAME: &str = "disk-failure";
    const RUNS_ON: RunsOn = RunsOn::ConfirmedLeader;

    fn state(&self) -> String {
        format!("{} silent or failed disks are still needed", self.kept_disks.len())
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        self.take_back_disks(context).await?;
        self.lose_disks(context).await?;
        self.mark_absent_shards(context).await?;
        self.drop_lost_shards(context).await
    }
}

impl DiskFailure {
    pub(super) fn new(repairs: &Rc<Repairs>, scan: &Rc<ChunkScan>) -> DiskFailure {
        DiskFailure {
            repairs: Rc::clone(repairs),
            scan: Rc::clone(scan),
            kept_disks: BTreeMap::new(),
            emptied_disks: BTreeSet::new(),
            marked_disks: BTreeMap::new(),
        }
    }

    async fn take_back_disks(&mut self, context: &Context) -> Result<(), MetaServerError> {
        for (disk, _) in context.disks()?.iter().filter(|(_, row)| row.may_return) {
            if context.is_healthy(*disk, context.platform.clock().now()) {
                tracing::warn!(disk = %DiskId(*disk), "a disk that was given up works again, and is taken back");
                self.marked_disks.remove(disk);
                context.propose_own(Body::TakeBackDisk(NamedDisk { disk: *disk })).await?;
                context.platform.cover("disk that was given up is taken back");
                self.repairs.retry_all();
            }
        }
        Ok(())
    }

    /// Declares failed or long-silent disks lost, unless a chunk needs them.
    async fn lose_disks(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let clock = context.platform.clock();
        for (disk, _) in context.disks()?.iter().filter(|(_, row)| row.state() == DiskState::In) {
            context.liveness.borrow_mut().see_disk(*disk, clock.now());
            let is_due = self.kept_disks.get(disk).is_none_or(|next_check| clock.now() >= *next_check);
            if !is_due {
                continue;
            }
            let Some(state) = failure_of(context, *disk)? else { continue };
            if !self.waits_for_room(context, *disk).await? {
                self.check(context, *disk, state).await?;
            } else if self.kept_disks.insert(*disk, clock.now() + RECHECK_PAUSE).is_none() {
                tracing::warn!(disk = %DiskId(*disk), "its machine is silent, and the others have no room for its data");
            }
        }
        // Forget disks that are healthy again.
        self.kept_disks.retain(|disk, _| !context.is_healthy(*disk, clock.now()));
        Ok(())
    }

    /// Whether the disk's whole machine is silent, and rebuilding it would crowd or fill the others.
    async fn waits_for_room(&self, context: &Context, disk: u64) -> Result<bool, MetaServerError> {
        let disks = context.disk_entries()?;
        let node = disks.iter().find(|entry| entry.disk == disk).map(|entry| &entry.row.node);
        let is_silent = !disks.iter().any(|entry| Some(&entry.row.node) == node && entry.alive);
        let Some(policy) = context.cluster()?.redundancy.policy().filter(|_| is_silent) else { return Ok(false) };
        let counts = self.scan.counts(RECHECK_PAUSE).await?;
        let is_uncounted = counts.is_counting && counts.loads.is_empty();
        Ok(is_uncounted || !can_rebuild_machines(policy, &disks, &counts.loads))
    }

    /// Marks the shards on given-up disks as absent, so that they are rebuilt elsewhere. Each leader does this once for
    /// each such disk.
    async fn mark_absent_shards(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let term = context.replica.term();
        for (disk, _) in context.disks()?.iter().filter(|(_, row)| row.may_return) {
            if self.marked_disks.get(disk) == Some(&term) {
                continue;
            }
            let unmarked = UnmarkedShards { disk: *disk, shards: Vec::new() };
            let mut walk = Walk::new(context, ChunkSet::on_disks([*disk]), unmarked);
            let mut is_away = true;
            while is_away && !walk.is_done() {
                walk = walk.page(context, Priority::Urgent).await?;
                is_away = self.mark(context, *disk, std::mem::take(&mut walk.visitor.shards)).await?;
            }
            self.marked_disks.extend(is_away.then_some((*disk, term)));
        }
        Ok(())
    }

    async fn check(&mut self, context: &Context, disk: u64, state: &str) -> Result<(), MetaServerError> {
        let clock = context.platform.clock();
        let term = context.replica.term();
        let began = clock.now();
        let working = context.disk_states()?.working;
        let bad_marks = context.replica.bad_marks().count();
        let mut walk = Walk::new(context, ChunkSet::on_disks([disk]), DiskContents::new(disk, working));
        while !walk.is_done() {
            walk = walk.page(context, Priority::Urgent).await?;
            // The walk takes seconds on a full disk. Its result is valid only if this disk stays silent and the other
            // disks keep working, so that is checked after each page.
            context.liveness.borrow_mut().begin(context.replica.term(), clock.now());
            let others_stay = walk.visitor.working.is_subset(&context.disk_states()?.working);
            if context.replica.term() != term || !others_stay || failure_of(context, disk)?.is_none() {
                return Ok(());
            }
            // Once the disk is known to be kept, its other shards are rebuilt elsewhere.
            if walk.visitor.needed > 0 {
                self.mark(context, disk, std::mem::take(&mut walk.visitor.spare)).await?;
            }
        }
        let needed = walk.visitor.needed;
        if needed == 0 && context.replica.bad_marks().count() != bad_marks {
            // Shards were marked bad during the walk, so a chunk that was already counted may need this disk by now.
            // The disk is kept, but repairs begin without waiting for the next check.
            return self.mark(context, disk, walk.visitor.spare).await.map(drop);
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

    /// Marks shards of a disk that is away. Returns false if it came back before all were marked.
    async fn mark(&self, context: &Context, disk: u64, shards: Vec<ShardName>) -> Result<bool, MetaServerError> {
        for shards in shards.chunks(CHUNKS_PER_COMMAND) {
            let began = context.platform.clock().now();
            // Marking all shards of a full disk takes many seconds, so the loop stops if the disk comes back.
            if context.is_healthy(disk, began) {
                return Ok(false);
            }
            let body = DiskShards { disk, shards: shards.to_vec() };
            let may_return = context.level() >= level::RETURNING_DISKS;
            context.propose_own(if may_return { Body::MarkAbsent(body) } else { Body::MarkBad(body) }).await?;
            self.repairs.invalidate();
            yield_to_clients(context, began).await;
        }
        Ok(true)
    }

    /// Removes the shards of disks that are lost for good from their chunks, in pages, so that other commands can run in between.
    async fn drop_lost_shards(&mut self, context: &Context) -> Result<(), MetaServerError> {
        if context.level() < level::PAGES {
            return Ok(());
        }
        for (disk, _) in context.disks()?.iter().filter(|(_, row)| !row.holds_shards()) {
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
                if body.from_chunk == u64::MAX {
                    break forget_deletions(context, DiskId(*disk)).await?;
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
        let body = match context.level() >= level::RETURNING_DISKS {
            true => Body::GiveUpDisk(NamedDisk { disk }),
            false => Body::LoseDisk(LoseDisk { disk }),
        };
        context.propose_own(body).await?;
        self.repairs.invalidate();
        Ok(())
    }
}

/// The lowest chunk of a lost disk that is not below `from`; `u64::MAX` if none is left. Such a disk gets no new ones.
async fn first_chunk(context: &Context, disk: DiskId, from: ChunkId) -> Result<u64, StoreFault> {
    let prefix = keys::disk_chunks(disk);
    let from = keys::disk_chunk(disk, from);
    let read = move |state: &dyn FrozenState| Txn::new(state).scan_prefix_from(&prefix, &from, 1);
    let rows = context.replica.store().look_up(&context.platform, read).await?;
    Ok(rows.first().and_then(|(key, _)| keys::last_u64(key)).unwrap_or(u64::MAX))
}

/// Drops the deletions that were queued for a lost disk: one for each shard that was rebuilt while it was given up.
/// They are listed off the Raft thread, because apply would step over the rows of all earlier pages.
async fn forget_deletions(context: &Context, disk: DiskId) -> Result<(), MetaServerError> {
    let mut from = 0;
    loop {
        let began = context.platform.clock().now();
        let first = keys::delete(disk, PlacementId(from));
        let read = move |state: &dyn FrozenState| {
            Txn::new(state).scan_prefix_from(&keys::deletes(disk), &first, CHUNKS_PER_COMMAND)
        };
        let rows = context.replica.store().look_up(&context.platform, read).await?;
        let placements: Vec<u64> = rows.iter().filter_map(|(key, _)| keys::last_u64(key)).collect();
        let Some(last) = placements.last() else { return Ok(()) };
        from = *last;
        context.propose_own(Body::Deleted(Deleted { disk: disk.0, placements })).await?;
        yield_to_clients(context, began).await;
    }
}

/// Describes how a disk has failed, or returns `None` if it is not yet time to give it up.
fn failure_of(context: &Context, disk: u64) -> Result<Option<&'static str>, MetaServerError> {
    let now = context.platform.clock().now();
    let disks = context.disks()?;
    let silent = context.times.disk_silent;
    let liveness = context.liveness.borrow();
    if liveness.disk(disk, now, silent).is_some_and(|heard| heard.failed) {
        return Ok(Some("has failed"));
    }
    let silence = liveness.disk_silence(disk, now).unwrap_or_default();
    let is_replaced = |row: &DiskRow| {
        disks.iter().any(|(other, its)| *other != disk && is_at_same_path(row, its) && context.is_healthy(*other, now))
    };
    let patience = context.patience()?;
    let is_gone = disks
        .get(&disk)
        .is_some_and(|row| patience.has_ended(row, silence) || silence > silent * 2 && is_replaced(row));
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

/// The shards of sealed chunks that still count on a disk. An open chunk drops its shard there when it is sealed.
struct UnmarkedShards {
    disk: u64,
    shards: Vec<ShardName>,
}

impl Visitor for UnmarkedShards {
    fn visit(&mut self, chunk: u64, row: &ChunkRow) {
        let has_bytes = row.state() == ChunkState::Sealed && row.sealed_len > 0;
        let own = row.shards.iter().filter(|shard| has_bytes && shard.disk == self.disk && !shard.bad);
        self.shards.extend(own.map(|shard| ShardName { placement: shard.placement, chunk, index: shard.index }));
    }
}

/// Whether `other` has taken this disk's node and path: the disk was replaced, or its file system is not mounted.
fn is_at_same_path(row: &DiskRow, other: &DiskRow) -> bool {
    other.state() == DiskState::In && (&other.node, &other.path) == (&row.node, &row.path)
}
