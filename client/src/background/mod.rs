//! The background executor: runs the jobs that the metaserver plans and leases.
//!
//! It runs beside every chunkserver, with as many jobs at once as the leader gives it. A repair (`rebuild`) reads what is left, rebuilds the missing shards on their new placements,
//! seals them there, reads them back and reports; the move is committed in Raft or it never happened, and a crash in
//! the middle leaves placements that the metaserver deletes. A transcode (`transcode`) does the same with all shards of
//! a chunk. A compaction (`compact`) moves the live bytes out of a mostly dead chunk. Bytes flow as fast as the disks
//! allow, but yield to client traffic (`throttle`).

mod compact;
mod rebuild;
mod throttle;
mod transcode;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use platform::worker::{Next, Problem, StepResult, Worker};
use proto::meta::{ChunkEntry, FinishMove};
use proto::plans::{LeaseJobRequest, LiveExtent, RunningJob};
use tokio::sync::Notify;
use types::ids::ChunkId;

use self::compact::Compactor;
use self::throttle::Throttle;
use self::transcode::Transcoder;
use crate::chunk::reader::ChunkReader;
use crate::chunk::shards::Shards;
use crate::chunk::writer::ChunkWriter;
use crate::meta::MetaClient;
use crate::redundancy;

/// Pause between two requests to the leader while no job ends, and after one has failed.
const IDLE: Duration = Duration::from_secs(1);

/// Starts the executor as a worker of this process.
pub fn start(meta: &MetaClient, shards: Shards) {
    let shards = shards.in_background();
    let writer = ChunkWriter::from_reserve(meta.clone(), shards.clone());
    let reader = ChunkReader::new(meta.clone(), shards.clone(), writer.clone(), 0);
    follow_policy(meta, writer.clone());
    let executor = Executor {
        meta: meta.clone(),
        shards,
        reader,
        writer,
        jobs: Vec::new(),
        one_ended: Rc::default(),
        is_parallel: false,
        succeeded: 0,
        failed: 0,
    };
    meta.platform().spawn_worker(executor).detach();
}

/// Runs the leased jobs. In each step it reports one finished job and the progress of the others to the leader, and
/// starts the jobs that the leader hands out.
struct Executor {
    meta: MetaClient,
    shards: Shards,
    reader: ChunkReader,
    writer: ChunkWriter,
    /// The jobs that are not reported yet, the oldest first.
    jobs: Vec<Rc<StartedJob>>,
    one_ended: Rc<Notify>,
    /// Whether the leader may be asked for work while jobs are running. A leader of an older version would abort the
    /// running jobs.
    is_parallel: bool,
    succeeded: u64,
    failed: u64,
}

struct StartedJob {
    chunk: u64,
    /// None for a compaction.
    move_id: Option<u64>,
    steps: Rc<Cell<u64>>,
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
        matches!(self, JobOutcome::Move(FinishMove { commit: true, .. }) | JobOutcome::Compacted { .. })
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
        let more = std::mem::take(&mut first.more);
        for job in std::iter::once(*first).chain(more) {
            if let Some(entry) = job.chunk {
                self.start_job(entry, job.live);
            }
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
                JobOutcome::Compacted { extents: 1.. } => request.compacted = job.chunk,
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
        let progress =
            |job: &Rc<StartedJob>| RunningJob { chunk: job.chunk, move_id: job.move_id, steps: job.steps.get() };
        LeaseJobRequest {
            running: self.jobs.iter().map(progress).collect(),
            serves_clients: self.shards.is_busy(),
            ..request
        }
    }

    fn start_job(&mut self, entry: ChunkEntry, live: Vec<LiveExtent>) {
        let move_id = entry.row.pending_move.as_ref().map(|pending| pending.id);
        let job = Rc::new(StartedJob { chunk: entry.chunk, move_id, steps: Rc::default(), outcome: Cell::default() });
        self.jobs.push(Rc::clone(&job));
        let clock = self.meta.platform().clock().clone();
        let throttle = Throttle { clock, shards: self.shards.clone(), steps: Rc::clone(&job.steps) };
        let meta = self.meta.clone();
        let reader = self.reader.clone();
        let writer = self.writer.clone();
        let one_ended = Rc::clone(&self.one_ended);
        self.meta.platform().tasks().spawn(async move {
            let outcome = match move_id {
                Some(_) => {
                    JobOutcome::Move(rebuild::execute_move(&Transcoder { meta, throttle, reader, writer }, entry).await)
                }
                None => compact(&Compactor { meta, reader, writer, throttle }, &entry, &live).await,
            };
            job.outcome.set(Some(outcome));
            one_ended.notify_one();
        });
    }
}

async fn compact(compactor: &Compactor, entry: &ChunkEntry, live: &[LiveExtent]) -> JobOutcome {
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
