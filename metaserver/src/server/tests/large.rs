//! A leader with many more chunks than a page: what it reads on its reactor, and what it answers meanwhile.

use std::time::Duration;

use proto::chunk::{HeldShard, ShardName};
use proto::keys;
use proto::members::{AskSafety, DrainDisks, RaiseLevel, RemoveDisk, why};
use proto::meta::DiskShards;
use proto::operations::Body;
use proto::plans::{DiskReport, Heartbeat, LeaseJobRequest};
use proto::query::StatusView;
use proto::rows::{ChunkRow, ChunkState, DiskRow, DiskState, ShardRow};
use proto::service::{class, code};
use types::ids::{ChunkId, DiskId, Partition, SessionId};
use types::redundancy::Redundancy;

use super::{Fake, World, story};
use crate::server::placement::liveness::Liveness;
use crate::server::requests::heartbeat;

const CHUNKS: u64 = 15_000;
/// Made-up chunks and placements are numbered from here.
const FIRST: u64 = 1000;
/// The most rows that one request may read on the reactor.
const ROWS_MAX: u64 = 1500;

impl World {
    /// Adds disks, four to a node, that send heartbeats for as long as their fake stores exist. `used` is their fill in percent.
    pub(super) async fn add_disks(&self, disks: std::ops::Range<u64>, used: u64) {
        for disk in disks.clone() {
            self.fakes.borrow_mut().insert(disk, Fake::default());
            let node = node_of(disk);
            let path = format!("/{disk}");
            let domain = format!("disk{disk}");
            let row = DiskRow { store: disk, node, domain, address: "stores".into(), path, ..DiskRow::default() };
            self.server.context().propose_own(Body::RegisterDisk(row)).await.expect("disk");
        }
        let server = self.server.clone();
        let fakes = self.fakes.clone();
        self.server.context().platform.tasks().spawn(async move {
            loop {
                let total_bytes = 100 << 40;
                let available_bytes = (100 - used) << 40;
                let report = |disk| DiskReport { disk, total_bytes, available_bytes, ..DiskReport::default() };
                let disks = disks.clone().filter(|disk| fakes.borrow().contains_key(disk)).map(report).collect();
                heartbeat::receive(server.context(), Heartbeat { disks, ..Heartbeat::default() })
                    .await
                    .expect("heartbeat");
                server.context().platform.clock().sleep(Duration::from_secs(1)).await;
            }
        });
        self.wait(1).await;
    }

    /// Writes `count` sealed chunks of two copies into the state, each as `shape` changes it, on the disks that it returns.
    pub(super) fn add_chunks(&self, count: u64, shape: impl Fn(u64, &mut ChunkRow) -> Vec<u64>) {
        let mut batch = Vec::new();
        for index in 0..count {
            let chunk = FIRST + index;
            let mut row = ChunkRow {
                redundancy: Redundancy::Copies(2).into(),
                state: ChunkState::Sealed.into(),
                capacity: 100,
                cell_size: 1,
                sealed_len: 100,
                live_bytes: 100,
                released: true,
                ..ChunkRow::default()
            };
            for (shard, disk) in (0..).zip(shape(index, &mut row)) {
                let name = ShardName { placement: chunk * 8 + u64::from(shard), chunk, index: shard };
                row.shards.push(ShardRow {
                    index: shard,
                    placement: name.placement,
                    disk,
                    bad: false,
                    is_absent: false,
                });
                self.fakes.borrow_mut().entry(disk).or_default().held.push(HeldShard { name, len: 100 });
                batch.push((keys::disk_chunk(DiskId(disk), ChunkId(chunk)), Some(Vec::new())));
            }
            let lacks = row.redundancy.policy().is_some_and(|policy| row.shards.len() < policy.shards());
            batch.extend(lacks.then(|| (keys::missing(ChunkId(chunk)), Some(Vec::new()))));
            batch.push((keys::chunk(ChunkId(chunk)), Some(proto::encode(&row))));
        }
        self.server.replica().store().write(&batch).expect("write");
    }

    pub(super) async fn raise_level(&self) {
        for level in 2..=proto::level::CURRENT {
            self.server.context().propose_own(Body::RaiseLevel(RaiseLevel { level })).await.expect("raised");
        }
    }

    /// Disks 3 to 5, of which each has two thirds of the chunks.
    async fn enlarge(&self) {
        self.raise_level().await;
        self.add_disks(3..6, 0).await;
        self.add_chunks(CHUNKS, |index, _| vec![3 + index % 3, 3 + (index + 1) % 3]);
    }

    pub(super) async fn reading_little<T>(&self, request: impl Future<Output = T>) -> T {
        let before = self.server.replica().store().rows_read();
        let answer = request.await;
        let rows = self.server.replica().store().rows_read() - before;
        assert!(rows <= ROWS_MAX, "{rows} rows were read on the reactor");
        answer
    }

    /// The first status that is not waiting for a count.
    async fn counted_status(&self) -> StatusView {
        for _ in 0..100 {
            let status = self.reading_little(self.status()).await;
            if !status.is_counting {
                return status;
            }
            self.server.context().platform.clock().sleep(Duration::from_millis(10)).await;
        }
        panic!("the chunks are never counted");
    }
}

pub(super) fn node_of(disk: u64) -> String {
    format!("node{}", (disk - 3) / 4)
}

#[test]
fn status_answers_at_once_and_says_while_its_counts_are_incomplete() {
    story(|world| async move {
        world.enlarge().await;
        assert!(world.reading_little(world.status()).await.is_counting);
        let status = world.counted_status().await;
        assert_eq!((status.healthy, status.degraded, status.survives), (CHUNKS + 1, 0, 1));

        let gone = world.fakes.borrow_mut().remove(&4).expect("a disk");
        world.wait(5).await;
        assert!(world.reading_little(world.status()).await.is_counting, "it must not pass for healthy");
        let status = world.counted_status().await;
        assert_eq!((status.healthy, status.degraded, status.survives), (CHUNKS / 3 + 1, CHUNKS / 3 * 2, 0));

        world.fakes.borrow_mut().insert(4, gone);
        world.wait(2).await;
        let status = world.reading_little(world.status()).await;
        assert_eq!((status.healthy, status.degraded, status.survives, status.is_counting), (CHUNKS + 1, 0, 1, false));
        assert!(status.counted_age_ms >= 1000, "the totals are those of the last scan");
    });
}

#[test]
fn count_of_lost_chunks_is_withdrawn_when_a_disk_returns_and_kept_when_another_goes() {
    story(|world| async move {
        world.enlarge().await;
        let gone = [3, 4].map(|disk| world.fakes.borrow_mut().remove(&disk).expect("a disk"));
        world.wait(5).await;
        assert_eq!(world.counted_status().await.lost, CHUNKS / 3);

        world.fakes.borrow_mut().remove(&5);
        world.wait(5).await;
        let status = world.status().await;
        assert_eq!((status.lost, status.is_counting), (CHUNKS / 3, true));
        assert_eq!(world.counted_status().await.lost, CHUNKS);

        world.fakes.borrow_mut().extend([3, 4].into_iter().zip(gone));
        world.wait(2).await;
        let status = world.status().await;
        assert_eq!((status.lost, status.unknown, status.is_counting), (0, Some(CHUNKS), true));
        let status = world.counted_status().await;
        assert_eq!((status.lost, status.degraded, status.unknown), (0, CHUNKS / 3 * 2, Some(0)));
    });
}

#[test]
fn new_leader_calls_chunks_lost_only_once_their_disks_have_had_their_time() {
    story(|world| async move {
        world.enlarge().await;
        world.counted_status().await;
        world.fakes.borrow_mut().retain(|disk, _| ![3, 4].contains(disk));
        *world.server.context().liveness.borrow_mut() = Liveness::default();
        for _ in 0..3 {
            let status = world.status().await;
            assert_eq!((status.lost, status.degraded, status.is_counting), (0, 0, true));
            let plan = world.server.parts.scheduler.plan().await.expect("plan");
            assert!(plan.is_counting && plan.waits.is_empty());
            world.wait(1).await;
        }
        world.wait(1).await;
        assert_eq!(world.counted_status().await.lost, CHUNKS / 3);
    });
}

#[test]
fn chunks_on_starting_stores_are_unknown_for_as_long_as_that_takes() {
    story(|world| async move {
        world.enlarge().await;
        world.fakes.borrow_mut().retain(|disk, _| ![3, 4].contains(disk));
        let mut last = StatusView::default();
        for _ in 0..30 {
            let beat = Heartbeat { starting_disks: vec![3, 4], ..Heartbeat::default() };
            heartbeat::receive(world.server.context(), beat).await.expect("heartbeat");
            last = world.status().await;
            assert_eq!((last.lost, last.degraded), (0, 0));
            world.wait(1).await;
        }
        assert_eq!((last.healthy, last.unknown, last.is_counting), (1, Some(CHUNKS), true));
    });
}

#[test]
fn plan_counts_all_moves_of_a_drain_and_lists_the_first() {
    story(|world| async move {
        world.enlarge().await;
        world.counted_status().await;
        assert_eq!(world.asked(4, Body::DrainDisks(DrainDisks { disks: vec![3], draining: true })).await, Ok(None));
        assert!(world.reading_little(world.server.parts.scheduler.plan()).await.expect("plan").is_counting);
        world.wait(1).await;
        let plan = world.reading_little(world.server.parts.scheduler.plan()).await.expect("plan");
        let totals: Vec<(u32, u64)> = plan.totals.iter().map(|total| (total.why, total.moves)).collect();
        assert_eq!((totals, plan.moves.len(), plan.is_counting), (vec![(why::DRAIN, CHUNKS / 3 * 2)], 1000, false));
        assert_eq!(world.asked(5, Body::RemoveDisk(RemoveDisk { disk: 3, lost: false })).await, Err(code::CONFLICT));
        // The leader's own workers commit too, so the applied index would not tell.
        let was_applied = |sequence| {
            let outcome = keys::outcome(Partition(0), SessionId(1), sequence);
            world.server.replica().store().get(&outcome).expect("store is sound").is_some()
        };
        assert!(was_applied(4) && !was_applied(5), "no replica has to count its chunks");
    });
}

#[test]
fn removal_is_judged_by_a_count_that_goes_on_between_questions() {
    story(|world| async move {
        world.enlarge().await;
        for (disks, degraded, lost) in [(vec![3], CHUNKS / 3 * 2, 0), (vec![3, 4], CHUNKS / 3 * 2, CHUNKS / 3)] {
            let ask = || world.reading_little(world.safety(AskSafety { disks: disks.clone(), nodes: Vec::new() }));
            assert_eq!(ask().await.map_err(|error| error.failure().class), Err(class::RETRY));
            world.wait(1).await;
            let safety = ask().await.expect("an answer");
            assert_eq!((safety.safe, safety.chunks_degraded, safety.chunks_lost), (lost == 0, degraded, lost));
        }
        // The result that was kept does not hold once another disk is silent.
        world.fakes.borrow_mut().remove(&4);
        let ask = || world.safety(AskSafety { disks: vec![3], nodes: Vec::new() });
        assert!(ask().await.is_err());
        world.wait(1).await;
        assert!(!ask().await.expect("an answer").safe);
    });
}

#[test]
fn count_outlasts_the_removal_of_a_dead_disk_unless_chunks_would_be_unreadable() {
    for (leaving, is_reused) in [(vec![3], true), (vec![3, 4], false)] {
        story(move |world| async move {
            world.enlarge().await;
            world.add_disks(6..7, 0).await;
            world.fakes.borrow_mut().remove(&6);
            world.wait(5).await;
            let ask = || world.safety(AskSafety { disks: leaving.clone(), nodes: Vec::new() });
            assert!(ask().await.is_err());
            world.wait(1).await;
            let before = ask().await.expect("an answer");
            assert_eq!(world.asked(4, Body::RemoveDisk(RemoveDisk { disk: 6, lost: true })).await, Ok(None));
            assert_eq!(ask().await.ok(), is_reused.then(|| before.clone()));
            world.wait(1).await;
            assert_eq!(ask().await.expect("an answer"), before);
        });
    }
}

#[test]
fn a_shard_that_goes_bad_changes_the_answer_without_a_new_count() {
    story(|world| async move {
        world.enlarge().await;
        let ask = || world.safety(AskSafety { disks: vec![3], nodes: Vec::new() });
        assert!(ask().await.is_err());
        world.wait(1).await;
        // Marks one copy as bad: first of a chunk on disks 4 and 5, then of a chunk on disks 3 and 4.
        for (disk, chunk, lost) in [(5, FIRST + 1, 0), (4, FIRST, 1)] {
            let shards = vec![ShardName { placement: chunk * 8 + 1, chunk, index: 1 }];
            world.server.context().propose_own(Body::MarkBad(DiskShards { disk, shards })).await.expect("marked");
            let safety = ask().await.expect("an answer at once");
            assert_eq!((safety.safe, safety.chunks_lost), (lost == 0, lost));
        }
    });
}

#[test]
fn full_disk_is_declared_lost_and_its_repairs_begin() {
    story(|world| async move {
        world.enlarge().await;
        world.reported_disk(5, true).await;
        world.fakes.borrow_mut().remove(&5);
        world.wait(20).await;
        assert!(world.server.context().disks().expect("disks").values().any(|row| row.state() == DiskState::Lost));
        world.counted_status().await;
        world.wait(1).await;
        let status = world.counted_status().await;
        assert_eq!((status.degraded, status.repair_chunks), (CHUNKS / 3 * 2, CHUNKS / 3 * 2));
        let ask = LeaseJobRequest { executor: node_of(3), is_parallel: true, ..LeaseJobRequest::default() };
        let job = world.reading_little(world.server.parts.scheduler.lease_job(ask)).await.expect("a job");
        assert!(job.chunk.is_some() && job.more.len() == 1, "one for each disk of the node");
    });
}
