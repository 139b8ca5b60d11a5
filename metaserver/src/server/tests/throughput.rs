//! The leader's scheduler with executors whose jobs take a fixed time: how much runs at once, and when a lease ends.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use proto::background::{Rank, job_memory};
use proto::chunk::{HeldShard, ShardName};
use proto::meta::{ChunkEntry, FinishMove};
use proto::plans::{Job, LeaseJobRequest, RunningJob};
use proto::rows::ChunkRow;
use types::redundancy::Redundancy;

use super::large::node_of;
use super::{Fakes, World, story};
use crate::server::MetaServer;

const JOB_TAKES: Duration = Duration::from_secs(2);
const RUN_SECONDS: u64 = 20;

#[derive(Default)]
struct Observed {
    done: Cell<u64>,
    /// Jobs that write to each disk now, and the most there were.
    writing: RefCell<BTreeMap<u64, usize>>,
    most_on_a_disk: Cell<usize>,
}

impl Observed {
    fn count(&self, entry: &ChunkEntry, change: isize) {
        let pending = entry.row.pending_move.iter().flat_map(|pending| &pending.shards);
        for disk in pending.map(|shard| shard.disk).collect::<BTreeSet<u64>>() {
            let mut writing = self.writing.borrow_mut();
            let jobs = writing.entry(disk).or_default();
            *jobs = jobs.strict_add_signed(change);
            self.most_on_a_disk.set(self.most_on_a_disk.get().max(*jobs));
        }
    }
}

fn entries(mut first: Job) -> Vec<ChunkEntry> {
    let more = std::mem::take(&mut first.more);
    std::iter::once(first).chain(more).filter_map(|job| job.chunk).collect()
}

fn running(entry: &ChunkEntry, steps: u64) -> RunningJob {
    RunningJob {
        chunk: entry.chunk,
        move_id: entry.row.pending_move.as_ref().map(|pending| pending.id),
        steps,
        yields_to_clients: false,
    }
}

/// Puts the new shards on their disks. Otherwise the inventory check would have them repaired, which goes before all else.
fn build_shards(fakes: &Fakes, ChunkEntry { chunk, row }: &ChunkEntry) {
    let Some(pending) = &row.pending_move else { return };
    let len = if pending.target_redundancy.is_some() { pending.sealed_len } else { row.sealed_len };
    for shard in &pending.shards {
        let name = ShardName { placement: shard.placement, chunk: *chunk, index: shard.index };
        fakes.borrow_mut().entry(shard.disk).or_default().held.push(HeldShard { name, len });
    }
}

async fn execute(server: MetaServer, fakes: Fakes, executor: String, observed: Rc<Observed>) {
    let clock = server.context().platform.clock().clone();
    let mut jobs: Vec<(ChunkEntry, Instant)> = Vec::new();
    loop {
        let ended = jobs.iter().position(|(_, ends)| *ends <= clock.now()).map(|index| jobs.remove(index).0);
        let done = ended.map(|entry| {
            observed.count(&entry, -1);
            observed.done.update(|done| done + 1);
            FinishMove {
                chunk: entry.chunk,
                id: running(&entry, 0).move_id.expect("a move"),
                commit: true,
                frames: None,
                is_incompressible: false,
            }
        });
        let running = jobs.iter().map(|(entry, _)| running(entry, 0)).collect();
        let ask =
            LeaseJobRequest { executor: executor.clone(), is_parallel: true, done, running, ..Default::default() };
        for entry in entries(server.parts.scheduler.lease_job(ask).await.expect("lease")) {
            observed.count(&entry, 1);
            build_shards(&fakes, &entry);
            jobs.push((entry, clock.now() + JOB_TAKES));
        }
        let next_end = jobs.iter().map(|(_, ends)| ends.saturating_since(clock.now())).min();
        clock.sleep(next_end.unwrap_or(Duration::MAX).min(Duration::from_secs(1))).await;
    }
}

/// A pseudo-random one of `count` disks for a chunk's first shard, and others near it.
fn spread(index: u64, count: u64, shards: u64) -> Vec<u64> {
    let first = index.wrapping_mul(2_654_435_761) >> 7;
    let step = 1 + index % 3;
    (0..shards).map(|shard| 3 + (first + shard * step) % count).collect()
}

/// The jobs that end in a fixed time. Half of the disks are `other_fill` percent full, and the others 60.
fn jobs_done(disks: u64, other_fill: u64, shape: fn(u64, u64, &mut ChunkRow) -> Vec<u64>) -> u64 {
    let observed = Rc::new(Observed::default());
    let seen = Rc::clone(&observed);
    story(move |world: World| async move {
        world.raise_level().await;
        world.add_disks(3..3 + disks / 2, 60).await;
        world.add_disks(3 + disks / 2..3 + disks, other_fill).await;
        world.add_chunks(disks * 12, |index, row| shape(index, disks, row));
        for executor in (3..3 + disks).map(node_of).collect::<BTreeSet<String>>() {
            world.server.context().platform.tasks().spawn(execute(
                world.server.clone(),
                world.fakes.clone(),
                executor,
                Rc::clone(&seen),
            ));
        }
        world.wait(RUN_SECONDS).await;
    });
    assert!(observed.most_on_a_disk.get() <= 2, "{} jobs wrote to one disk", observed.most_on_a_disk.get());
    assert!(observed.done.get() < disks * 12, "the work must not run out");
    observed.done.get()
}

fn assert_grows_with_the_disks(other_fill: u64, shape: fn(u64, u64, &mut ChunkRow) -> Vec<u64>) {
    let few = jobs_done(16, other_fill, shape);
    let many = jobs_done(64, other_fill, shape);
    assert!(few >= RUN_SECONDS && many >= 3 * few, "16 disks did {few} jobs, and 64 did {many}");
}

#[test]
fn four_times_the_disks_repair_three_times_as_fast() {
    assert_grows_with_the_disks(60, |index, disks, row| {
        row.redundancy = Redundancy::Erasure { data: 2, parity: 1 }.into();
        spread(index, disks, 2)
    });
}

#[test]
fn four_times_the_disks_stripe_three_times_as_fast() {
    assert_grows_with_the_disks(60, |index, disks, row| {
        row.target_redundancy = Some(Redundancy::Erasure { data: 2, parity: 1 }.into());
        spread(index, disks, 2)
    });
}

#[test]
fn four_times_the_disks_rebalance_three_times_as_fast() {
    assert_grows_with_the_disks(0, |index, disks, _| spread(index, disks / 2, 2));
}

#[test]
fn lease_lasts_while_its_job_makes_progress_and_a_busy_disk_gets_one_job() {
    story(|world| async move {
        world.add_disks(3..7, 0).await;
        // Each repair has to read disk 3.
        world.add_chunks(9, |_, _| vec![3]);
        let ask = async |running: Vec<RunningJob>, done, serves_clients| {
            let ask = LeaseJobRequest {
                executor: node_of(3),
                is_parallel: true,
                running,
                done,
                serves_clients,
                ..LeaseJobRequest::default()
            };
            entries(world.server.parts.scheduler.lease_job(ask).await.expect("lease"))
        };
        let jobs = ask(Vec::new(), None, false).await;
        let [first, second] = &jobs[..] else { panic!("{} jobs for an idle disk", jobs.len()) };
        let done = FinishMove {
            chunk: second.chunk,
            id: running(second, 0).move_id.expect("a move"),
            commit: false,
            frames: None,
            is_incompressible: false,
        };
        assert_eq!(ask(vec![running(first, 0)], Some(done), true).await, []);
        let is_pending =
            || world.server.context().chunk(first.chunk).expect("state").expect("row").pending_move.is_some();
        for steps in 1..200 {
            world.wait(1).await;
            assert_eq!(ask(vec![running(first, steps)], None, true).await, []);
        }
        assert!(is_pending(), "it outlasts the 120 s of a lease");
        world.wait(125).await;
        assert!(!is_pending());
    });
}

#[test]
fn executor_gets_as_many_jobs_as_its_memory_holds_and_one_at_least() {
    story(|world| async move {
        world.add_disks(3..7, 0).await;
        // Each chunk has no shard to spare, and each repair has to read disk 3.
        world.add_chunks(20, |_, _| vec![3]);
        let ask = async |jobs: &[ChunkEntry], free_bytes| {
            let ask = LeaseJobRequest {
                executor: node_of(3),
                is_parallel: true,
                running: jobs.iter().map(|job| running(job, 0)).collect(),
                free_memory_bytes: Some(free_bytes),
                ..LeaseJobRequest::default()
            };
            world.server.parts.scheduler.lease_job(ask).await.expect("lease")
        };
        let first = ask(&[], 1).await;
        assert_eq!((first.rank(), first.more.len()), (Rank::Urgent, 0));
        let jobs = entries(first);
        let each = job_memory(&jobs[0].row, 1, None);
        assert_eq!(entries(ask(&jobs, each - 1).await).len(), 0);
        assert_eq!(entries(ask(&jobs, 3 * each).await).len(), 3);
    });
}
