//! A disk is drained: what the leader plans, leases and reports.

use futures_util::future::join_all;
use proto::members::{AskSafety, DrainDisks, RemoveDisk, why};
use proto::meta::{FinishMove, GrantChunks};
use proto::operations::{Body, Command};
use proto::plans::{DiskReport, Heartbeat, LeaseJobRequest};
use proto::refusal::Refusal;
use proto::rows::DiskRow;
use proto::service::{class, code};

use super::{Fake, World, grant_of, story};
use crate::server::placement::liveness::Liveness;
use crate::server::requests::heartbeat;
use crate::server::requests::preconditions::can_drain;

impl World {
    /// Registers a disk that sends no heartbeats, on a node with the same number.
    pub(super) async fn silent_disk(&self, number: u64) {
        self.fakes.borrow_mut().insert(number, Fake::default());
        let row = DiskRow {
            store: number,
            node: format!("n{number}"),
            domain: format!("n{number}"),
            address: "stores".into(),
            path: "/d".into(),
            ..DiskRow::default()
        };
        self.server.context().propose_own(Body::RegisterDisk(row)).await.expect("disk");
    }

    async fn third_disk(&self) {
        self.heard_disk(3).await;
        self.wait(1).await;
    }

    /// Registers a disk that sends a heartbeat every second.
    pub(super) async fn heard_disk(&self, disk: u64) {
        self.reported_disk(disk, false).await;
    }

    /// Like `heard_disk`, with the given `failed` flag in its reports.
    pub(super) async fn reported_disk(&self, disk: u64, failed: bool) {
        self.silent_disk(disk).await;
        let alive = self.server.clone();
        let clock = self.server.context().platform.clock().clone();
        self.server.context().platform.tasks().spawn(async move {
            loop {
                let report = DiskReport {
                    disk,
                    total_bytes: 1 << 40,
                    available_bytes: 1 << 40,
                    failed,
                    level: 0,
                    filesystem: 0,
                    free_slot_bytes: 0,
                    reserve: None,
                };
                heartbeat::receive(alive.context(), Heartbeat { disks: vec![report], ..Heartbeat::default() })
                    .await
                    .expect("heartbeat");
                clock.sleep(std::time::Duration::from_secs(1)).await;
            }
        });
    }

    pub(super) async fn asked(&self, sequence: u64, body: Body) -> Result<Option<Refusal>, u32> {
        let command = Command { session: 1, sequence, body: Some(body), ..Command::default() };
        let outcome = self.server.requests.commands.propose(command.into()).await;
        outcome.map(|outcome| outcome.refusal()).map_err(|error| error.failure().code)
    }

    async fn lease(&self, done: Option<FinishMove>) -> proto::plans::Job {
        self.lease_by("n2", done).await
    }

    async fn lease_by(&self, executor: &str, done: Option<FinishMove>) -> proto::plans::Job {
        let ask = LeaseJobRequest { executor: executor.into(), done, ..LeaseJobRequest::default() };
        self.server.parts.scheduler.lease_job(ask).await.expect("lease")
    }

    /// Waits until an executor is given a move; returns its id, and after how many seconds that was.
    async fn lease_soon(&self, executor: &str) -> (u64, u64) {
        for seconds in 0..60 {
            if let Some(entry) = self.lease_by(executor, None).await.chunk {
                return (entry.row.pending_move.expect("a move").id, seconds);
            }
            self.wait(1).await;
        }
        panic!("no move was leased");
    }
}

#[test]
fn move_of_an_executor_that_died_is_soon_carried_out_by_another() {
    story(|world| async move {
        world.third_disk().await;
        let drain = Body::DrainDisks(DrainDisks { disks: vec![1], draining: true });
        assert_eq!(world.asked(4, drain).await, Ok(None));
        let (first, _) = world.lease_soon("n2").await;
        assert_eq!(world.lease_by("n3", None).await.chunk, None, "it is under way");
        // n2 was started again, or did not get the answer; a failed move backs off for some seconds.
        let (second, seconds) = world.lease_soon("n2").await;
        assert!(second > first && seconds <= 6, "after {seconds} s");
        let late = FinishMove { chunk: world.chunk, id: first, commit: true, frames: None, is_incompressible: false };
        assert_eq!(world.lease_by("n3", Some(late)).await.chunk, None);
        assert!(world.row().pending_move.is_some_and(|pending| pending.id == second), "a late report changes nothing");

        let again =
            FinishMove { chunk: world.chunk, id: second, commit: false, frames: None, is_incompressible: false };
        assert_eq!(world.lease_by("n2", Some(again)).await.chunk, None);
        world.silent_disk(4).await;
        let (third, _) = world.lease_soon("n4").await;
        let (fourth, seconds) = world.lease_soon("n3").await;
        assert!(fourth > third && seconds < 60, "after {seconds} s");
    });
}

#[test]
fn repair_begins_at_once_when_a_disk_is_given_up() {
    story(|world| async move {
        world.third_disk().await;
        let asks = world.server.clone();
        let clock = world.server.context().platform.clock().clone();
        let leased = std::rc::Rc::new(std::cell::Cell::new(None));
        let began = clock.now();
        let seen = std::rc::Rc::clone(&leased);
        // Work is asked for all the time, also in the middle of the command.
        world.server.context().platform.tasks().spawn(async move {
            while seen.get().is_none() {
                let ask = LeaseJobRequest { executor: "n3".into(), done: None, ..LeaseJobRequest::default() };
                let job = asks.parts.scheduler.lease_job(ask).await.expect("lease");
                seen.set(job.chunk.map(|_| clock.now().saturating_since(began)));
                clock.sleep(std::time::Duration::from_micros(20)).await;
            }
        });
        world.fakes.borrow_mut().remove(&1);
        assert_eq!(world.asked(4, Body::RemoveDisk(RemoveDisk { disk: 1, lost: true })).await, Ok(None));
        world.wait(15).await;
        let after = leased.get().expect("a repair");
        assert!(after < std::time::Duration::from_secs(4), "after {after:?}");
    });
}

#[test]
fn executor_is_given_what_is_built_beside_it() {
    story(|world| async move {
        for disk in 3..6 {
            world.heard_disk(disk).await;
        }
        world.wait(1).await;
        let redundancy = world.row().redundancy.for_older_programs();
        for sequence in 4..24 {
            let grant = GrantChunks { redundancy, ..grant_of(1, &[1, 2]) };
            let chunk = world.command(sequence, Body::GrantChunks(grant)).await.chunks[0].clone();
            for shard in &chunk.row.shards {
                world.hold(shard.disk, shard.placement, chunk.chunk, 100);
            }
            world.server.parts.sealer.seal_chunk(chunk.chunk, false).await.map(|_| ()).map_err(|_| ()).expect("sealed");
        }
        assert_eq!(world.asked(24, Body::RemoveDisk(RemoveDisk { disk: 1, lost: true })).await, Ok(None));
        assert_eq!(world.lease_by("n1", None).await.chunk, None, "none of its disks is in use");
        for disk in [5, 3, 4] {
            let job = world.lease_by(&format!("n{disk}"), None).await.chunk.expect("a job");
            let targets = job.row.pending_move.expect("a move").shards;
            assert_eq!(targets.iter().map(|shard| shard.disk).collect::<Vec<u64>>(), [disk]);
            // Each repair reads disk 2, which takes part in two jobs at most.
            let now = world.server.context().platform.clock().now();
            world.server.parts.scheduler.expire_leases(&[format!("n{disk}")].into(), now).await.expect("aborted");
        }
    });
}

#[test]
fn plan_shows_the_same_targets_while_a_move_is_starting() {
    story(|world| async move {
        for disk in 3..12 {
            world.heard_disk(disk).await;
        }
        world.wait(1).await;
        let drain = Body::DrainDisks(DrainDisks { disks: vec![1], draining: true });
        assert_eq!(world.asked(4, drain).await, Ok(None));
        let reported = async || {
            let plan = world.server.parts.scheduler.plan().await.expect("plan");
            plan.moves.into_iter().find(|one| one.chunk == world.chunk).map(|one| one.targets)
        };
        let targets = reported().await;
        assert!(targets.is_some());
        for _ in 0..60 {
            let asks = world.server.clone();
            world.server.context().platform.tasks().spawn(async move {
                let ask = LeaseJobRequest { executor: "n2".into(), done: None, ..LeaseJobRequest::default() };
                asks.parts.scheduler.lease_job(ask).await.expect("lease");
            });
            for _ in 0..20_000 {
                assert_eq!(reported().await, targets);
                world.server.context().platform.clock().sleep(std::time::Duration::from_micros(50)).await;
            }
            if let Some(pending) = world.row().pending_move {
                assert_eq!(
                    Some(pending.shards.iter().map(|shard| shard.disk).collect()),
                    targets,
                    "that is what is done"
                );
                return;
            }
        }
        panic!("no move was leased");
    });
}

#[test]
fn status_of_a_drained_disk_is_not_stale() {
    story(|world| async move {
        world.third_disk().await;
        let shards_on = async |disk: u64| {
            let status = world.status().await;
            status.loads.iter().find(|load| load.disk == disk).map_or(0, |load| load.shards)
        };
        assert_eq!(shards_on(3).await, 0);
        let redundancy = world.row().redundancy.for_older_programs();
        let grant = GrantChunks { redundancy, ..grant_of(1, &[1, 3]) };
        assert_eq!(world.asked(4, Body::GrantChunks(grant)).await, Ok(None));
        let drain = Body::DrainDisks(DrainDisks { disks: vec![3], draining: true });
        assert_eq!(world.asked(5, drain).await, Ok(None));
        assert_eq!(shards_on(3).await, 1, "the cached status is dropped");
    });
}

#[test]
fn seal_that_leaves_nothing_to_spare_waits_for_the_other_shards_a_while() {
    story(|world| async move {
        let redundancy = world.row().redundancy.for_older_programs();
        let mut open = Vec::new();
        for sequence in [4, 5] {
            let grant = GrantChunks { redundancy, ..grant_of(1, &[1, 2]) };
            open.push(world.command(sequence, Body::GrantChunks(grant)).await.chunks[0].chunk);
        }
        let shards = |entry: proto::meta::ChunkEntry| entry.row.shards.len();
        let gone = world.fakes.borrow_mut().remove(&2).expect("disk");
        for chunk in &open {
            let refused = world.server.parts.sealer.seal_chunk(*chunk, false).await.map(shards);
            assert_eq!(refused.map_err(|error| error.failure().class), Err(class::RETRY));
        }
        world.fakes.borrow_mut().insert(2, gone);
        assert_eq!(world.server.parts.sealer.seal_chunk(open[0], false).await.map(shards).ok(), Some(2), "it is back");
        let _gone = world.fakes.borrow_mut().remove(&2);
        world.wait(13).await;
        assert_eq!(world.server.parts.sealer.seal_chunk(open[1], false).await.map(shards).ok(), Some(1), "long enough");
    });
}

#[test]
fn new_leader_does_not_say_which_disks_are_enough_before_it_has_heard_them() {
    story(|world| async move {
        world.third_disk().await;
        world.wait(10).await;
        let drain = || Body::DrainDisks(DrainDisks { disks: vec![1], draining: true });
        *world.server.context().liveness.borrow_mut() = Liveness::default();
        assert_eq!(world.asked(4, drain()).await, Err(code::OTHER), "ask again");
        let safety = || AskSafety { disks: vec![1], nodes: Vec::new() };
        let reported = world.safety(safety()).await.map_err(|error| error.failure().class);
        assert_eq!(reported.map(|_| ()), Err(class::RETRY));
        world.wait(2).await;
        assert_eq!(world.asked(5, drain()).await, Ok(None));
        // A disk that is still silent after a while is not waited for.
        world.silent_disk(4).await;
        *world.server.context().liveness.borrow_mut() = Liveness::default();
        world.wait(7).await;
        let drain = Body::DrainDisks(DrainDisks { disks: vec![1, 4], draining: false });
        assert_eq!(world.asked(6, drain).await, Ok(None));
    });
}

#[test]
fn drains_that_are_asked_for_together_leave_disks_to_write_on() {
    story(|world| async move {
        world.third_disk().await;
        let drain = |disk| world.asked(3 + disk, Body::DrainDisks(DrainDisks { disks: vec![disk], draining: true }));
        let outcomes = join_all([1, 2, 3].map(drain)).await;
        assert_eq!((&outcomes[0], &outcomes[2]), (&Ok(None), &Err(code::CONFLICT)));
    });
}

#[test]
fn disks_that_fail_now_are_counted_when_others_are_drained() {
    story(|world| async move {
        world.third_disk().await;
        let now = world.server.context().platform.clock().now();
        let disks = world.server.context().disks().expect("disks");
        let fails = |disk: u64| DiskReport {
            disk,
            total_bytes: 1,
            available_bytes: 1,
            failed: true,
            level: 0,
            filesystem: 0,
            free_slot_bytes: 0,
            reserve: None,
        };
        world.server.context().liveness.borrow_mut().record_disks(vec![fails(2), fails(3)], &disks, now);
        let can = |disks: &[u64]| {
            can_drain(
                world.server.context(),
                &world.server.parts.allocator,
                &DrainDisks { disks: disks.to_vec(), draining: true },
            )
            .is_ok()
        };
        assert!(!can(&[2, 3]), "nothing can be written now, and nothing could be when they are well again");
        assert!(can(&[2]));
    });
}

#[test]
fn drained_disk_is_emptied_as_it_was_planned_and_then_removed() {
    story(|world| async move {
        world.third_disk().await;
        let drain = |disks: &[u64]| Body::DrainDisks(DrainDisks { disks: disks.to_vec(), draining: true });
        assert_eq!(world.asked(4, drain(&[1, 2])).await, Err(code::CONFLICT), "two copies need two domains");
        assert_eq!(world.server.parts.scheduler.plan().await.expect("plan").moves, []);
        assert_eq!(world.asked(5, drain(&[1])).await, Ok(None));
        let plan = world.server.parts.scheduler.plan().await.expect("plan");
        let planned = &plan.moves[0];
        assert_eq!((plan.moves.len(), planned.why, planned.chunk), (1, why::DRAIN, world.chunk));
        assert_eq!((&planned.sources[..], &planned.targets[..]), (&[1][..], &[3][..]));

        let job = world.lease(None).await.chunk.expect("a job");
        let pending = job.row.pending_move.expect("a move");
        assert_eq!(pending.shards.iter().map(|shard| shard.disk).collect::<Vec<u64>>(), planned.targets);
        world.hold(3, pending.shards[0].placement, world.chunk, 100);
        assert!(world.server.parts.scheduler.plan().await.expect("plan").moves[0].under_way);
        assert_ne!(world.asked(6, Body::RemoveDisk(RemoveDisk { disk: 1, lost: false })).await, Ok(None));
        let done =
            FinishMove { chunk: world.chunk, id: pending.id, commit: true, frames: None, is_incompressible: false };
        assert_eq!(world.lease(Some(done)).await.chunk, None);
        assert_eq!(world.server.parts.scheduler.plan().await.expect("plan").moves, []);

        let safety = |disks: Vec<u64>| world.safety(AskSafety { disks, nodes: Vec::new() });
        assert!(safety(vec![1]).await.expect("answer").safe);
        let without_second = safety(vec![2]).await.expect("answer");
        assert_eq!(without_second.chunks_lost, 0, "the other copy is left");
        assert!(!without_second.safe && without_second.reason.contains("writes"), "but one disk takes no two new ones");
        assert!(!safety(vec![2, 3]).await.expect("answer").safe);
        assert_eq!(safety(vec![9]).await.expect("answer").unknown, "disk 9");
        assert_eq!(world.asked(7, Body::RemoveDisk(RemoveDisk { disk: 1, lost: false })).await, Ok(None));
        let report = DiskReport {
            disk: 1,
            total_bytes: 1,
            available_bytes: 1,
            failed: false,
            level: 0,
            filesystem: 0,
            free_slot_bytes: 0,
            reserve: None,
        };
        let ack = heartbeat::receive(world.server.context(), Heartbeat { disks: vec![report], ..Heartbeat::default() })
            .await
            .expect("heartbeat");
        assert_eq!(ack.removed, [1], "its process gives it up");
        assert!(world.row().shards.iter().all(|shard| shard.disk != 1 && !shard.bad));
    });
}
