//! Background jobs (moves, transcodes, compactions): chosen here, leased to executors, and committed when they report.
//!
//! Jobs come from three sources, in order of priority: `repairs`, `drains` and `routine`. `batch` takes those whose disks have
//! room, as `leases` counts it; nothing limits the work of the cluster as a whole. `placement::planner` picks the target disks,
//! unless `plan` has already published others.

mod batch;
mod drains;
mod leases;
mod plan;
mod rebuild_rate;
pub(crate) mod repairs;
mod routine;
mod volume_promises;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use platform::clock::Instant;
use platform::injected::InjectedBug;
use proto::background::{RebuildRate, RepairShare, Wait};
use proto::members::{PlanView, why};
use proto::meta::{FinishMove, StartMove};
use proto::operations::Body;
use proto::outcome::MoveStarted;
use proto::plans::{Job, LeaseJobRequest};
use proto::rows::ChunkRow;
use proto::space::AskToCompact;

use self::batch::{Batch, ChosenJob, Executor};
use self::drains::Drains;
use self::leases::{Lease, LeaseKey, Leases};
use self::plan::MaintenancePlan;
use self::rebuild_rate::{Participants, Rebuild, Rebuilds};
use self::repairs::Repairs;
use self::routine::RoutineJobs;
use self::volume_promises::Demand;
use super::allocator::Allocator;
use super::context::Context;
use super::error::MetaServerError;
use super::inventory::InventoryChecker;
use super::placement::copysets::SCATTER_WIDTH;
use super::placement::planner::damage::on_loss;
use super::placement::planner::why_pending;
use super::placement::repair_queue::Progress;
use super::scan::ChunkScan;
use super::scan::backlog::Backlog;

/// The most jobs that one executor runs.
const EXECUTOR_JOBS_MAX: usize = 256;
/// The most jobs for each of its own disks, if stores admit them. An older executor runs one.
const EXECUTOR_JOBS_PER_DISK: usize = 3;

pub(crate) struct Scheduler {
    context: Rc<Context>,
    allocator: Rc<Allocator>,
    scan: Rc<ChunkScan>,
    repairs: Rc<Repairs>,
    drains: Drains,
    routine: RoutineJobs,
    plan: MaintenancePlan,
    leases: RefCell<Leases>,
    inventory: Rc<InventoryChecker>,
    rebuilds: RefCell<Rebuilds>,
}

impl Scheduler {
    pub(crate) fn new(
        context: &Rc<Context>,
        allocator: &Rc<Allocator>,
        scan: &Rc<ChunkScan>,
        backlog: &Rc<Backlog>,
        repairs: &Rc<Repairs>,
        inventory: &Rc<InventoryChecker>,
    ) -> Scheduler {
        Scheduler {
            context: Rc::clone(context),
            allocator: Rc::clone(allocator),
            scan: Rc::clone(scan),
            repairs: Rc::clone(repairs),
            drains: Drains::new(context, repairs),
            routine: RoutineJobs::new(context, backlog, repairs),
            plan: MaintenancePlan::default(),
            leases: RefCell::default(),
            inventory: Rc::clone(inventory),
            rebuilds: RefCell::default(),
        }
    }

    /// Takes an executor's report, then leases it the most urgent jobs that it has room for. A mere poll needs no read barrier
    /// and so costs the other replicas nothing: a deposed leader either has no job or fails to start it.
    pub(crate) async fn lease_job(&self, ask: LeaseJobRequest) -> Result<Job, MetaServerError> {
        self.take_report(&ask).await?;
        let table = self.context.disk_table()?;
        // A node without disks in use, such as one that was removed and started again, gets no jobs. It would only fail
        // them and delay work that others can do.
        let disks = table.nodes.get(&ask.executor).map_or(&[][..], Vec::as_slice);
        // Nor does a slow machine or one at a sick link, because all bytes of a job pass through its executor.
        let now = self.context.platform.clock().now();
        let is_sick = |disk: &u64| table.rows.get(disk).is_some_and(|row| self.context.verdicts().affects(*disk, row));
        let is_fit = |disk: &u64| !is_sick(disk) && self.context.is_healthy(*disk, now);
        let disks = if disks.iter().all(is_sick) && table.nodes.values().flatten().any(is_fit) { &[] } else { disks };
        let per_disk = if ask.free_memory_bytes.is_some() { EXECUTOR_JOBS_PER_DISK } else { 1 };
        let most = (disks.len() * per_disk).min(if ask.is_parallel { EXECUTOR_JOBS_MAX } else { 1 });
        let executor = Executor {
            name: &ask.executor,
            disks,
            slots: most.saturating_sub(ask.running.len()),
            is_idle: ask.running.is_empty(),
            free_memory_bytes: ask.free_memory_bytes,
        };
        let chosen = self.choose(&executor).await?;
        let started =
            futures_util::future::join_all(chosen.into_iter().map(|job| self.start(job, &ask.executor))).await;
        let mut jobs = started.into_iter().collect::<Result<Vec<Option<Job>>, _>>()?.into_iter().flatten();
        let first = jobs.next().unwrap_or_default();
        let repair_share = self.context.cluster().ok().and_then(|cluster| cluster.repair_share);
        Ok(Job { more: jobs.collect(), is_parallel: true, repair_share, ..first })
    }

    async fn take_report(&self, ask: &LeaseJobRequest) -> Result<(), MetaServerError> {
        let now = self.context.platform.clock().now();
        let running: BTreeSet<LeaseKey> = ask.running.iter().take(EXECUTOR_JOBS_MAX).map(LeaseKey::from).collect();
        let given = self.leases.borrow().of_executor(&ask.executor);
        if ask.serves_clients {
            given.iter().for_each(|key| self.leases.borrow_mut().note_clients(*key, now));
        }
        let has_news = ask.compacted != 0 || ask.done.is_some() || given.iter().any(|key| !running.contains(key));
        if has_news || !self.context.replica.has_read() {
            self.context.replica.read_barrier().await?;
        }
        if let Some(done) = ask.done {
            self.finish(done).await?;
        }
        if ask.compacted != 0 {
            self.routine.compaction_succeeded(ask.compacted)?;
        }
        for key in &running {
            self.claim(*key, &ask.executor, now)?;
        }
        ask.running.iter().for_each(|job| self.leases.borrow_mut().renew(job, now));
        // An executor that does not run a job that it was given has restarted, or never got the reply.
        self.give_up(given.into_iter().filter(|key| !running.contains(key)).collect()).await
    }

    /// Records who runs a move that an earlier leader has leased.
    fn claim(&self, key: LeaseKey, executor: &str, now: Instant) -> Result<(), MetaServerError> {
        let LeaseKey::Move { chunk, id } = key else { return Ok(()) };
        if self.leases.borrow().has_executor(key) {
            return Ok(());
        }
        if let Some(row) = self.context.chunk(chunk)?
            && let Some(pending) = row.pending_move.as_ref().filter(|pending| pending.id == id)
        {
            let reason = why_pending(&row, &self.allocator.pool()?.draining);
            let disks = batch::disks_of(&row, &pending.shards, pending.target_redundancy.is_some());
            self.leases.borrow_mut().insert(key, Lease::new(reason, Some(executor), disks, now));
        }
        Ok(())
    }

    async fn choose<'a>(&'a self, executor: &Executor<'a>) -> Result<Vec<ChosenJob<'a>>, MetaServerError> {
        // No jobs are chosen while a new leader still awaits heartbeats, because planning with only some of the disks
        // would co-locate shards.
        if executor.slots == 0 || self.allocator.awaits_heartbeats()? {
            return Ok(Vec::new());
        }
        self.scan.keep_going().await?;
        self.repairs.refresh(&*self.allocator.pool()?).await?;
        let now = self.context.platform.clock().now();
        let slow_disks = self.context.verdicts().slow_disks().clone();
        let mut batch = Batch::new(executor, &self.allocator.pool()?, &self.plan, &self.leases, slow_disks, now);
        self.repairs.offer(&mut batch).await?;
        batch.next_source();
        self.drains.offer(&mut batch).await?;
        batch.begin_routine();
        self.routine.offer(&mut batch)?;
        Ok(batch.into_jobs())
    }

    /// Returns nothing if the state has changed since the job was planned.
    async fn start(&self, chosen: ChosenJob<'_>, executor: &str) -> Result<Option<Job>, MetaServerError> {
        let planned = &chosen.job;
        let chunk = chosen.job.chunk;
        let rank = Some(chosen.rank.into());
        let pinned = self.plan.pin(planned.clone());
        if planned.why == why::COMPACT {
            let job = self.routine.begin_compaction(chunk, chosen.lease.began).await?;
            self.leases.borrow_mut().insert(LeaseKey::Compaction { chunk }, chosen.lease.clone());
            tracing::info!(chunk, executor, "compaction leased");
            let may_pad = self.context.level() >= proto::level::COMPRESSION;
            return Ok(job.map(|job| Job { rank, may_pad, ..job }));
        }
        self.allocator.note_chosen(planned.targets.iter().map(|shard| shard.disk));
        let compresses = planned.why == why::COMPRESS;
        let start = StartMove {
            chunk,
            shards: planned.targets.clone(),
            target_redundancy: planned.target_redundancy,
            compresses,
        };
        let outcome = self.context.propose_own(Body::StartMove(start)).await?;
        drop(pinned);
        if outcome.refusal().is_some() {
            self.repairs.requeue(chunk)?;
            return Ok(None);
        }
        tracing::info!(chunk, why = planned.why, executor, "move leased");
        let MoveStarted { id, chunks } = outcome.read();
        self.leases.borrow_mut().insert(LeaseKey::Move { chunk, id }, chosen.lease.clone());
        let spares_reserve = compresses && self.context.platform.injected(InjectedBug::CompressionSparesReserve);
        let frees_room = planned.reserved_as.is_some() && !spares_reserve;
        let on_loss = chunks.first().map_or(0, |entry| on_loss(&entry.row, self.context.level()).into());
        Ok(Some(Job { chunk: chunks.into_iter().next(), rank, frees_room, on_loss, ..Job::default() }))
    }

    /// Answers the owner of a volume that wants to empty a chunk, or has done so.
    pub(crate) fn admit_volume_compaction(&self, ask: AskToCompact) -> Result<bool, MetaServerError> {
        let AskToCompact { chunk, live_bytes, .. } = ask;
        let now = self.context.platform.clock().now();
        let pool = self.allocator.pool()?;
        let mut leases = self.leases.borrow_mut();
        leases.end_volume_compaction(chunk, now);
        let promised = leases.promised_bytes(now);
        let Some(mut row) = self.context.chunk(chunk)?.filter(|row| row.of_volume && live_bytes > 0) else {
            return Ok(false);
        };
        row.live_bytes = live_bytes.min(row.logical_len());
        let Some(job) = pool.volume_compaction_for(ask, &row).filter(|job| !job.lacks_room) else { return Ok(false) };
        let fits_beside = |more: u64| pool.has_room_for(&job, promised + more, |_| 0);
        Ok(leases.volumes.admit(chunk, Demand::new(job.bytes, &row, now), fits_beside))
    }

    async fn finish(&self, done: FinishMove) -> Result<(), MetaServerError> {
        let now = self.context.platform.clock().now();
        let before = self.context.chunk(done.chunk)?;
        let pending =
            before.as_ref().and_then(|row| row.pending_move.as_ref()).map_or(0, |pending| pending.shards.len());
        let bytes = before.as_ref().map_or(0, |row| row.sealed_len) * pending as u64;
        if !done.commit && !done.is_incompressible {
            self.repairs.failed(done.chunk, now);
            if before.as_ref().and_then(|row| row.pending_move.as_ref()).is_some_and(|pending| pending.compresses) {
                self.context.space.note_failed_compression(done.chunk, now);
            }
        }
        let lease = self.leases.borrow_mut().remove(LeaseKey::Move { chunk: done.chunk, id: done.id });
        let outcome = self.context.propose_own(Body::FinishMove(done)).await?;
        if outcome.refusal().is_some() || !done.commit {
            self.repairs.note_aborted(done.chunk)?;
            return self.repairs.requeue(done.chunk);
        }
        match lease {
            Some(Lease { why: why::DRAIN, began, .. }) => self.drains.finished(bytes, began, now),
            Some(Lease { why: why::REPAIR, began, .. }) => {
                self.repairs.finished(done.chunk, bytes, began, now);
                let share = RepairShare::stated(self.context.cluster()?.repair_share);
                let disks = self.allocator.pool()?.space.len() as u64;
                self.rebuilds.borrow_mut().note(Rebuild { share, began, ended: now, repairs: 1, bytes }, disks);
            }
            _ => {}
        }
        self.repairs.clear_backoff(done.chunk);
        Ok(())
    }

    /// Answers `bixi plan`.
    pub(crate) async fn plan(&self) -> Result<PlanView, MetaServerError> {
        let work = self.scan.work().await?;
        let now = self.context.platform.clock().now();
        let awaits_heartbeats = self.allocator.awaits_heartbeats()?;
        let wait_of = |chunk, row: &ChunkRow| match &row.pending_move {
            _ if self.leases.borrow().contains(LeaseKey::Starting { chunk }) => Some(Wait::Turn),
            Some(pending) => self.leases.borrow().wait_of(LeaseKey::Move { chunk, id: pending.id }, now),
            None if awaits_heartbeats => Some(Wait::Heartbeats),
            None if self.repairs.is_backing_off(chunk, now) => Some(Wait::Retry),
            None => Some(Wait::Turn),
        };
        let repairs = self.repairs.progress(self.leases.borrow().repairs() as u64);
        let bytes_per_s = match repairs.bytes_per_s + self.drains.bytes_per_s(now) {
            0 => self.rebuild_rate()?.map(|rate| rate.bytes_per_s),
            current => Some(current),
        };
        self.plan.publish(&self.context, self.allocator.pool_now()?, &work, bytes_per_s, wait_of).await
    }

    /// How fast a disk would be rebuilt, if anything has been measured.
    pub(crate) fn rebuild_rate(&self) -> Result<Option<RebuildRate>, MetaServerError> {
        let Ok(cluster) = self.context.cluster() else { return Ok(None) };
        let share = RepairShare::stated(cluster.repair_share);
        if let Some(rate) = self.rebuilds.borrow().last_rate(share) {
            return Ok(Some(rate));
        }
        let table = self.context.disk_table()?;
        let mut disks = self.context.disk_states()?.working;
        disks.retain(|disk| table.rows.get(disk).is_some_and(|row| !row.gives_up_shards()));
        let speeds = disks.iter().filter_map(|disk| self.inventory.findings(*disk).piece_bytes_per_s).collect();
        // Only the nodes that share chunks with the lost disk take part.
        let sharing = disks.len() * SCATTER_WIDTH / table.nodes.len().max(SCATTER_WIDTH);
        let participants =
            Participants { disks: sharing as u64, machines: table.nodes.len().min(SCATTER_WIDTH) as u64 };
        Ok(cluster.redundancy.policy().and_then(|policy| rebuild_rate::by_speed(speeds, participants, policy, share)))
    }

    pub(crate) async fn repair_progress(&self) -> Result<Progress, MetaServerError> {
        self.repairs.refresh(&*self.allocator.pool()?).await?;
        Ok(self.repairs.progress(self.leases.borrow().repairs() as u64))
    }

    pub(crate) fn drain_bytes_per_s(&self, now: Instant) -> u64 {
        self.drains.bytes_per_s(now)
    }

    /// The set of disks has changed: ends the back-off of repairs and drains.
    pub(crate) fn retry_all(&self) {
        self.repairs.retry_all();
        self.drains.unblock();
    }

    pub(crate) fn lease_count(&self) -> usize {
        self.leases.borrow().moves()
    }

    /// Records a pending move that an earlier leader leased, so that it can expire. A known lease stays as it is.
    pub(crate) fn adopt_move(&self, id: u64, chunk: u64, why: u32, now: Instant) {
        let key = LeaseKey::Move { chunk, id };
        let mut leases = self.leases.borrow_mut();
        if !leases.contains(key) {
            leases.insert(key, Lease::new(why, None, BTreeSet::new(), now));
        }
    }

    /// Aborts the jobs whose lease has run out or whose executor is among the `dead` nodes.
    pub(crate) async fn expire_leases(&self, dead: &BTreeSet<String>, now: Instant) -> Result<(), MetaServerError> {
        let expired = self.leases.borrow().expired(dead, self.context.times.job_lease, now);
        self.give_up(expired).await
    }

    async fn give_up(&self, keys: Vec<LeaseKey>) -> Result<(), MetaServerError> {
        for key in keys {
            let is_leased = self.leases.borrow_mut().remove(key).is_some();
            if let (LeaseKey::Move { chunk, id }, true) = (key, is_leased) {
                tracing::info!(chunk, id, "a move without an executor is aborted");
                self.finish(FinishMove { chunk, id, ..FinishMove::default() }).await?;
            }
        }
        Ok(())
    }
}
