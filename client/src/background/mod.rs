//! The background executor: runs the jobs that the metaserver plans and leases.
//!
//! It runs beside every chunkserver, with as many jobs at once as the leader gives it. A repair (`rebuild`) reads what is
//! left (`sources`), writes the missing shards to their new placements, seals them, reads them back (`targets`) and
//! reports. The move is committed in Raft or it never happened, and a crash in the middle leaves placements that the
//! metaserver deletes. A transcode (`transcode`) does the same with all shards of a chunk, and so does a compression (`compress`).
//! A compaction (`compact`) moves the live bytes out of a chunk. These three read it as `content`. Bytes that no shard has become `holes`.
//! Bytes flow as fast as the stores admit them (`pieces`) and the network
//! carries them (`window`). On a machine with many reactors, moves also run on others than the executor's (`runner`).

mod compact;
mod compress;
mod content;
mod holes;
mod losses;
mod pieces;
mod rebuild;
pub mod runner;
mod sources;
mod targets;
mod transcode;
mod window;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use platform::reactor::remote::Remote;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::background::{Rank, job_memory};
use proto::damage::OnLoss;
use proto::meta::{ChunkEntry, FinishMove};
use proto::plans::{Job, LeaseJobRequest, LiveExtent, RunningJob};
use proto::rows::{ChunkRow, MoveRow};
use tokio::sync::Notify;
use types::ids::ChunkId;

use self::compact::Compactor;
use self::compress::CompressError;
use self::holes::Holes;
use self::pieces::{Pacing, Pieces};
use self::runner::{Runner, Runners};
use self::window::Window;
use crate::chunk::parity::Parity;
use crate::chunk::shards::Shards;
use crate::chunk::writer::ChunkWriter;
use crate::meta::MetaClient;
use crate::redundancy;

/// Pause between two requests to the leader while no job ends, and after one has failed.
const IDLE: Duration = Duration::from_secs(1);
/// A leader that runs no parallel jobs renews no leases either, so its jobs yield to clients for this long only.
const UNRENEWED_YIELDS_FOR: Duration = Duration::from_secs(35);
/// In a pool that is short of room, an executor releases its open chunks when it has had no job for this long.
const RELEASE_AFTER: Duration = Duration::from_secs(3);
/// Until then it asks this often, because the next job may only wait for the room that the last one has freed.
const ROOM_PAUSE: Duration = Duration::from_millis(200);
/// The memory that an executor takes for its jobs, unless its machine is very small or large.
pub const MEMORY_BYTES: u64 = 1 << 30;

/// Starts the executor as a worker, with the same memory on every machine.
pub fn start(meta: &MetaClient, shards: Shards) {
    start_within(meta, shards, MEMORY_BYTES, Vec::new());
}

/// Starts an executor whose jobs together hold at most `memory_bytes`. A job that needs more runs alone. The executor
/// shares its moves with the `runners`, which are on other reactors.
pub fn start_within(meta: &MetaClient, shards: Shards, memory_bytes: u64, runners: Vec<Remote<Runner>>) {
    let shards = shards.in_background();
    let writer = ChunkWriter::from_reserve(meta.clone(), shards.clone());
    follow_policy(meta, writer.clone());
    let executor = Executor {
        meta: meta.clone(),
        pacing: Rc::new(Pacing::new(meta.peers().clone(), shards, Window::default())),
        runners: Runners::new(runners),
        memory_bytes,
        writer,
        jobs: Vec::new(),
        one_ended: Rc::default(),
        is_parallel: false,
        worked: meta.platform().clock().now(),
        succeeded: 0,
        failed: 0,
    };
    meta.platform().spawn_worker(executor).detach();
}

/// Runs the leased jobs. In each step it reports one finished job and the progress of the others to the leader, and
/// starts the jobs that the leader hands out.
struct Executor {
    meta: MetaClient,
    pacing: Rc<Pacing>,
    runners: Runners,
    memory_bytes: u64,
    writer: ChunkWriter,
    /// The jobs that are not reported yet, the oldest first.
    jobs: Vec<Rc<StartedJob>>,
    one_ended: Rc<Notify>,
    /// Whether the leader may be asked for work while jobs are running. A leader of an older version would abort the
    /// running jobs.
    is_parallel: bool,
    /// When it last had a job.
    worked: Instant,
    succeeded: u64,
    failed: u64,
}

struct StartedJob {
    /// For a job of a runner, they only hold the progress that it has reported.
    pieces: Pieces,
    /// The index of its runner. None on the executor's own reactor.
    runner: Option<usize>,
    /// None for a compaction.
    move_id: Option<u64>,
    memory_bytes: u64,
    outcome: Cell<Option<JobOutcome>>,
}

#[derive(Clone, Copy)]
enum JobOutcome {
    Move(FinishMove),
    Compacted { extents: u64 },
    CompactionFailed,
}

impl JobOutcome {
    fn is_success(self) -> bool {
        match self {
            JobOutcome::Move(finish) => finish.commit || finish.is_incompressible,
            JobOutcome::Compacted { .. } => true,
            JobOutcome::CompactionFailed => false,
        }
    }
}

impl Worker for Executor {
    fn name(&self) -> String {
        "chunk-jobs".into()
    }

    fn state(&self) -> String {
        format!("{} jobs done, {} failed, {} running", self.succeeded, self.failed, self.jobs.len())
    }

    async fn step(&mut self) -> StepResult {
        self.wait_for_jobs().await;
        let request = self.take_report().await;
        let leased = self.meta.lease_job(request).await;
        let mut first =
            leased.map_err(|error| Problem::new("no job could be leased", error, IDLE).without_backoff())?;
        self.is_parallel = first.is_parallel;
        if self.pacing.repair_share.replace(first.repair_share) != first.repair_share {
            self.runners.set_repair_share(first.repair_share);
        }
        let more = std::mem::take(&mut first.more);
        for job in std::iter::once(*first).chain(more) {
            self.start_job(job);
        }
        let clock = self.meta.platform().clock();
        if !self.jobs.is_empty() {
            self.worked = clock.now();
        } else if self.meta.advice().is_short_of_room {
            if clock.now() < self.worked + RELEASE_AFTER {
                return Ok(Next::After(ROOM_PAUSE));
            }
            // Nothing more fits or is due. Only released chunks are striped and compressed, which makes room again.
            self.writer.release_chunks(|_| true);
        }
        Ok(if self.jobs.is_empty() { Next::After(IDLE) } else { Next::Now })
    }
}

impl Executor {
    /// Returns when it is time to ask the leader again.
    async fn wait_for_jobs(&self) {
        let running = || self.jobs.iter().filter(|job| job.outcome.get().is_none()).count();
        if !self.is_parallel {
            while running() > 0 {
                self.one_ended.notified().await;
            }
        } else if running() > 0 && running() == self.jobs.len() {
            // The timeout is no failure: it is the time to renew the leases.
            let _ = self.meta.platform().clock().timeout(IDLE, self.one_ended.notified()).await;
        }
    }

    /// Builds the next request to the leader. It reports the oldest finished job, so that jobs that fail quickly cannot
    /// keep it waiting. A leader of an older version expects the job that it handed out last.
    async fn take_report(&mut self) -> LeaseJobRequest {
        let mut request = LeaseJobRequest { is_parallel: true, ..LeaseJobRequest::default() };
        let ended = {
            let mut ended = self.jobs.iter().enumerate().filter_map(|(index, job)| Some((index, job.outcome.get()?)));
            if self.is_parallel { ended.next() } else { ended.next_back() }
        };
        if let Some((index, outcome)) = ended {
            let job = self.jobs.remove(index);
            match outcome {
                JobOutcome::Move(finish) => request.done = Some(finish),
                JobOutcome::Compacted { extents: 1.. } => request.compacted = job.pieces.chunk.0,
                // A compaction that failed or moved nothing is not reported, because the same job would be leased again
                // at once.
                JobOutcome::Compacted { .. } | JobOutcome::CompactionFailed => {}
            }
            if outcome.is_success() {
                self.succeeded += 1;
            } else {
                self.failed += 1;
                // The next job may well fail for the same reason.
                self.meta.platform().clock().sleep(IDLE).await;
            }
        }
        let progress = |job: &Rc<StartedJob>| RunningJob {
            chunk: job.pieces.chunk.0,
            move_id: job.move_id,
            steps: job.pieces.steps.get(),
            yields_to_clients: job.pieces.yields_to_clients.get(),
        };
        let held_bytes = self.jobs.iter().map(|job| job.memory_bytes).sum();
        LeaseJobRequest {
            running: self.jobs.iter().map(progress).collect(),
            serves_clients: self.pacing.has_paused.take(),
            free_memory_bytes: Some(self.memory_bytes.saturating_sub(held_bytes)),
            ..request
        }
    }

    fn start_job(&mut self, leased: Job) {
        let stated_rank = leased.rank.map(|_| leased.rank());
        let on_loss = leased.on_loss();
        let Job { chunk: Some(entry), live, frees_room, may_pad, .. } = leased else { return };
        let pending = entry.row.pending_move.as_ref();
        let target_redundancy = pending.and_then(|pending| pending.target_redundancy);
        // An older leader does not say why shards move, so any of its moves may be a repair or a drain.
        let may_repair = pending.is_some() && target_redundancy.is_none();
        let pieces = Pieces {
            pacing: Rc::clone(&self.pacing),
            chunk: ChunkId(entry.chunk),
            rank: stated_rank.unwrap_or(if may_repair { Rank::Repair } else { Rank::Routine }),
            frees_room,
            hurries_from: (!self.is_parallel).then(|| self.meta.platform().clock().now() + UNRENEWED_YIELDS_FOR),
            steps: Cell::default(),
            yields_to_clients: Cell::default(),
        };
        // Compactions stay here, where they fill the open chunks of one writer. So do the jobs of an older leader, which come one by one.
        let may_leave = pending.is_some() && self.is_parallel;
        let running = self.jobs.iter().filter(|job| job.outcome.get().is_none()).map(|job| job.runner);
        let job = Rc::new(StartedJob {
            pieces,
            runner: if may_leave { self.runners.least_busy(running) } else { None },
            move_id: pending.map(|pending| pending.id),
            memory_bytes: job_memory(&entry.row, pending.map_or(0, |pending| pending.shards.len()), target_redundancy),
            outcome: Cell::default(),
        });
        self.jobs.push(Rc::clone(&job));
        let meta = self.meta.clone();
        let writer = self.writer.clone();
        let one_ended = Rc::clone(&self.one_ended);
        let runner = job.runner.map(|index| self.runners.get(index));
        self.meta.platform().tasks().spawn(async move {
            let pieces = &job.pieces;
            let outcome = match (&entry.row.pending_move, runner) {
                (Some(pending), Some(runner)) => runner::execute_on(&runner, &job, &entry.row, pending, on_loss).await,
                (Some(pending), None) => {
                    execute_move(&meta, pieces, writer.parity(), &entry.row, pending, on_loss).await
                }
                (None, _) => compact(&Compactor { meta, writer, pieces, may_pad }, &entry, &live).await,
            };
            job.outcome.set(Some(outcome));
            one_ended.notify_one();
        });
    }
}

async fn execute_move(
    meta: &MetaClient,
    pieces: &Pieces,
    parity: &Parity,
    row: &ChunkRow,
    pending: &MoveRow,
    on_loss: OnLoss,
) -> JobOutcome {
    let chunk = pieces.chunk;
    let aborted = FinishMove { chunk: chunk.0, id: pending.id, ..FinishMove::default() };
    if pending.compresses {
        return JobOutcome::Move(match compress::compress(pieces, parity, row, pending).await {
            Ok(frames) => FinishMove { commit: true, frames: Some(frames), ..aborted },
            Err(CompressError::Incompressible) => FinishMove { is_incompressible: true, ..aborted },
            Err(CompressError::Failed(why)) => {
                tracing::warn!(%chunk, %why, "chunk could not be compressed");
                aborted
            }
        });
    }
    let holes = Holes::default();
    let allowed_holes = (on_loss != OnLoss::Fail).then_some(&holes);
    let record = async |built: Result<(), String>| {
        built?;
        losses::record(&holes, meta, pieces, parity, row, on_loss).await
    };
    let built = if pending.target_redundancy.is_some() {
        let built = record(transcode::transcode(pieces, parity, row, pending, allowed_holes).await).await;
        built.inspect_err(|why| tracing::warn!(%chunk, %why, "chunk could not be transcoded"))
    } else {
        let built = record(rebuild::rebuild(pieces, parity, row, pending, allowed_holes).await).await;
        built.inspect_err(|why| tracing::warn!(%chunk, %why, "shard could not be rebuilt"))
    };
    JobOutcome::Move(FinishMove { commit: built.is_ok(), ..aborted })
}

async fn compact(compactor: &Compactor<'_>, entry: &ChunkEntry, live: &[LiveExtent]) -> JobOutcome {
    match compactor.compact(entry, live).await {
        Ok(moved) => {
            tracing::info!(chunk = %ChunkId(entry.chunk), moved, "live bytes of a chunk were moved");
            JobOutcome::Compacted { extents: moved }
        }
        Err(why) => {
            tracing::warn!(chunk = %ChunkId(entry.chunk), %why, "chunk could not be compacted");
            JobOutcome::CompactionFailed
        }
    }
}

/// Compaction writes chunks of any policy, so those of other policies are released only when the cluster's changes.
fn follow_policy(meta: &MetaClient, writer: ChunkWriter) {
    let mut known = None;
    redundancy::follow(meta, "compaction-redundancy", move |policy| {
        if known.replace(policy) != Some(policy) {
            writer.keep_only(policy);
        }
    });
}
