//! Scripted scenarios, each with one kind of damage to a metaserver.

use std::rc::Rc;
use std::time::Duration;

use client::object::api::WriteConditions;
use futures_util::future::{Either, select};
use metaserver::consensus::replica::CatchUpConfig;
use platform::fault::DiskFault;
use platform::sim::{DiskImage, SimOptions, Simulation};
use proto::plans::LogEndRequest;
use simulator::cluster::Cluster;
use simulator::faults::metadata::PLACES;
use simulator::history::objects::Ask;
use simulator::layout::{CHUNKS, METAS, Node};
use simulator::nodes::meta::{DIR, VOTE_STATE};
use simulator::shape::{Rates, Shape};
use simulator::workloads::layers::Layers;
use simulator::workloads::objects::{Actor, bucket_name};
use simulator::{founding, settle};

/// The coverage marks in `PLACES` that only a leader reaches.
const LEADER_PLACES: [&str; 2] = ["log segment archived", "old log entries are read"];

/// An initialised cluster without random faults, and a client.
struct Scene {
    cluster: Rc<Cluster>,
    actor: Actor,
}

fn happens<F: Future<Output = ()> + 'static>(seed: u64, story: impl FnOnce(Rc<Scene>) -> F + 'static) -> Rc<Cluster> {
    happens_with(seed, 20, story)
}

/// `flush_entries`: entries after which the state is flushed; with many, a restart replays them all.
fn happens_with<F: Future<Output = ()> + 'static>(
    seed: u64,
    flush_entries: u64,
    story: impl FnOnce(Rc<Scene>) -> F + 'static,
) -> Rc<Cluster> {
    happens_in(seed, |shape| shape.flush_entries = flush_entries, story)
}

fn happens_in<F: Future<Output = ()> + 'static>(
    seed: u64,
    adjust: impl FnOnce(&mut Shape),
    story: impl FnOnce(Rc<Scene>) -> F + 'static,
) -> Rc<Cluster> {
    let mut shape = Shape::draw(seed, &[], None, 0);
    shape.rates = Rates::default();
    shape.machine = SimOptions::default();
    (shape.segment_size, shape.flush_entries, shape.keep_entries) = (16 << 10, 20, 2);
    shape.catch_up = CatchUpConfig { page_bytes: 1 << 10, log_bytes_min: 0 };
    adjust(&mut shape);
    let simulation = Simulation::new(seed, shape.machine.clone());
    simulation.set_faults(false);
    let cluster = Rc::new(Cluster::new(shape, simulation.clone(), simulator::nodes::start));
    let inside = cluster.clone();
    let run = async move {
        for node in (0..METAS).map(Node::Meta).chain((0..CHUNKS).map(Node::Chunk)) {
            inside.boot(node);
        }
        let Layers { objects, .. } = founding::found(&inside).await.expect("founded");
        let platform = inside.simulation.platform();
        let actor = Actor { cluster: inside.clone(), platform, objects, worker: 0 };
        story(Rc::new(Scene { cluster: inside, actor })).await;
    };
    simulation.run(run, Duration::from_secs(600)).expect("the story ends");
    assert!(cluster.violations().is_empty(), "seed {seed}: {:?}", cluster.violations());
    cluster.close();
    cluster
}

impl Scene {
    async fn wait(&self, seconds: u64) {
        self.actor.platform.clock().sleep(Duration::from_secs(seconds)).await;
    }

    /// Puts an object under each of the keys.
    async fn put(&self, keys: std::ops::Range<u32>) {
        let bucket = self.actor.objects.bucket(&bucket_name()).await.expect("bucket");
        for key in keys {
            self.actor.put(&bucket, key, WriteConditions::default(), |value| Ask::Put { value }).await.expect("put");
        }
    }

    /// Every object put before is there.
    async fn check(&self, keys: std::ops::Range<u32>) {
        let bucket = self.actor.objects.bucket(&bucket_name()).await.expect("bucket");
        for key in keys {
            assert!(self.actor.get(&bucket, key).await.expect("get").is_some(), "key {key} is gone");
        }
    }

    fn leader(&self) -> Option<usize> {
        let metas = self.cluster.metas();
        metas.iter().position(|meta| meta.as_ref().is_some_and(|meta| meta.replica().is_leader()))
    }

    /// The leader and two others.
    fn roles(&self) -> [usize; 3] {
        let leader = self.leader().expect("a leader");
        [leader, (leader + 1) % 3, (leader + 2) % 3]
    }

    fn name(index: usize) -> String {
        Node::Meta(index).name()
    }

    /// Waits until all replicas vote and have the same state.
    async fn wait_until_healthy(&self) {
        let clock = self.actor.platform.clock();
        settle::all_vote(&self.cluster, clock).await;
        settle::agree(&self.cluster, clock).await;
    }

    /// Flips a bit in the header at the start of the given block of the log, counted from its end if negative.
    fn rot(&self, index: usize, block: i64) {
        let mut blocks = simulator::damage::log_blocks(&self.cluster.simulation, &Self::name(index), DIR);
        // A start does not read archived segments, whose names are longer.
        blocks.retain(|(file, _)| file.matches('-').count() == 1);
        let at = if block < 0 { blocks.len() as i64 + block } else { block };
        let (file, block) = blocks[at as usize].clone();
        let rot = DiskFault::RotBit { file, offset: block * 4096 + 60, bit: 3 };
        self.cluster.simulation.disk_fault(&Self::name(index), DIR, rot);
    }

    fn reached(&self, what: &str) -> u64 {
        self.cluster.simulation.coverage().get(what).copied().unwrap_or(0)
    }
}

#[test]
fn replica_whose_log_rotted_is_filled_by_the_others_and_votes_again() {
    happens(1, |scene| async move {
        scene.put(0..12).await;
        let [leader, one, _] = scene.roles();
        for victim in [one, leader] {
            let before = scene.cluster.metas()[victim].as_ref().map(|meta| meta.replica().raft_id());
            scene.cluster.crash(Node::Meta(victim));
            scene.rot(victim, 1);
            scene.cluster.boot(Node::Meta(victim));
            scene.wait_until_healthy().await;
            let after = scene.cluster.metas()[victim].as_ref().map(|meta| meta.replica().raft_id());
            assert_ne!(before, after, "an incarnation that forgot its votes must not go on");
            scene.put(12..14).await;
        }
        scene.check(0..14).await;
        scene.wait(2).await;
        assert_eq!(scene.reached("joined replica votes"), 2);
    });
}

#[test]
fn emptied_replica_does_not_vote_before_it_is_let_in() {
    happens(2, |scene| async move {
        scene.put(0..5).await;
        let [leader, one, two] = scene.roles();
        scene.cluster.crash(Node::Meta(leader));
        scene.cluster.crash(Node::Meta(one));
        scene.cluster.simulation.wipe_disk(&Scene::name(one), DIR);
        scene.cluster.state(one).wipe();
        scene.cluster.boot(Node::Meta(one));
        scene.wait(20).await;
        assert_eq!(scene.leader(), None, "{two} alone is no majority, and an emptied replica has no say");
        scene.cluster.boot(Node::Meta(leader));
        scene.wait_until_healthy().await;
        scene.check(0..5).await;
    });
}

#[test]
fn replica_with_damaged_state_or_vote_state_is_rebuilt() {
    happens(3, |scene| async move {
        scene.put(0..5).await;
        let [_, one, two] = scene.roles();
        scene.cluster.crash(Node::Meta(one));
        scene.cluster.state(one).rot();
        scene.cluster.boot(Node::Meta(one));
        scene.wait_until_healthy().await;
        scene.cluster.crash(Node::Meta(two));
        let rot = DiskFault::RotBit { file: VOTE_STATE.into(), offset: 10, bit: 0 };
        scene.cluster.simulation.disk_fault(&Scene::name(two), DIR, rot);
        scene.cluster.boot(Node::Meta(two));
        scene.wait_until_healthy().await;
        scene.check(0..5).await;
        scene.wait(2).await;
        assert_eq!(scene.reached("joined replica votes"), 2);
    });
}

#[test]
fn voter_that_lost_acknowledged_entries_votes_only_after_all_have_answered() {
    happens(4, |scene| async move {
        scene.put(0..3).await;
        let [leader, victim, late] = scene.roles();
        scene.cluster.crash(Node::Meta(late));
        // Acknowledged by the leader and the victim alone.
        scene.put(3..6).await;
        scene.cluster.crash(Node::Meta(leader));
        scene.cluster.crash(Node::Meta(victim));
        scene.rot(victim, -1);
        scene.rot(victim, -2);
        scene.cluster.boot(Node::Meta(victim));
        scene.cluster.boot(Node::Meta(late));
        scene.wait(20).await;
        assert_eq!(scene.leader(), None, "the two do not know of everything that was acknowledged");
        assert!(scene.cluster.metas()[victim].as_ref().is_some_and(|meta| meta.replica().is_recovering()));
        scene.cluster.boot(Node::Meta(leader));
        scene.wait_until_healthy().await;
        scene.check(0..6).await;
    });
}

#[test]
fn older_copy_of_the_log_is_detected_by_the_vote_state() {
    happens(5, |scene| async move {
        scene.put(0..3).await;
        let [leader, victim, late] = scene.roles();
        let image = scene.cluster.simulation.disk_image(&Scene::name(victim), DIR);
        scene.cluster.crash(Node::Meta(late));
        scene.put(3..6).await;
        scene.wait(12).await;
        scene.cluster.crash(Node::Meta(leader));
        scene.cluster.crash(Node::Meta(victim));
        let simulation = &scene.cluster.simulation;
        simulation.restore_files(&Scene::name(victim), DIR, &image, |file| file.starts_with("log-"));
        scene.cluster.boot(Node::Meta(victim));
        scene.cluster.boot(Node::Meta(late));
        scene.wait(20).await;
        assert_eq!(scene.leader(), None, "an older log must not count as the whole one");
        scene.cluster.boot(Node::Meta(leader));
        scene.wait_until_healthy().await;
        scene.check(0..6).await;
    });
}

#[test]
fn leader_does_not_count_on_what_a_follower_has_lost_without_a_trace() {
    happens(6, |scene| async move {
        scene.put(0..3).await;
        let [_, victim, _] = scene.roles();
        scene.wait(6).await;
        let image = scene.cluster.simulation.disk_image(&Scene::name(victim), DIR);
        scene.put(3..5).await;
        scene.cluster.crash(Node::Meta(victim));
        let simulation = &scene.cluster.simulation;
        // Both log and vote state are rolled back, so the directory looks consistent.
        simulation.restore_files(&Scene::name(victim), DIR, &image, |_| true);
        scene.cluster.boot(Node::Meta(victim));
        scene.put(5..8).await;
        scene.wait_until_healthy().await;
        scene.check(0..8).await;
    });
}

#[test]
fn older_directory_elects_no_replica_that_lacks_what_it_acknowledged() {
    for (seed, delay) in (30..).zip([0, 1, 2].repeat(4)) {
        happens_with(seed, 10_000, move |scene| async move {
            scene.put(0..3).await;
            let [leader, victim, late] = scene.roles();
            let image = scene.cluster.simulation.disk_image(&Scene::name(victim), DIR);
            scene.cluster.crash(Node::Meta(late));
            // Acknowledged by the leader and the victim alone.
            scene.put(3..6).await;
            scene.cluster.crash(Node::Meta(leader));
            scene.cluster.crash(Node::Meta(victim));
            scene.cluster.simulation.restore_files(&Scene::name(victim), DIR, &image, |_| true);
            // The victim first runs alone, and that time must not count as waiting for the leader.
            scene.cluster.boot(Node::Meta(victim));
            scene.wait(10).await;
            scene.cluster.boot(Node::Meta(late));
            scene.wait(delay).await;
            scene.cluster.boot(Node::Meta(leader));
            scene.wait_until_healthy().await;
            scene.check(0..6).await;
        });
    }
}

#[test]
fn older_directory_that_has_heard_of_later_entries_votes_for_no_log_without_them() {
    happens_with(49, 10_000, |scene| async move {
        scene.put(0..3).await;
        let [leader, victim, late] = scene.roles();
        let image = scene.cluster.simulation.disk_image(&Scene::name(victim), DIR);
        scene.cluster.crash(Node::Meta(late));
        scene.put(3..6).await;
        scene.cluster.crash(Node::Meta(victim));
        // The leader steps down, so no heartbeat shows the victim its loss.
        scene.wait(3).await;
        scene.cluster.simulation.restore_files(&Scene::name(victim), DIR, &image, |_| true);
        scene.cluster.boot(Node::Meta(victim));
        scene.wait(1).await;
        scene.cluster.crash(Node::Meta(leader));
        scene.cluster.boot(Node::Meta(late));
        scene.wait(20).await;
        assert_eq!(scene.leader(), None);
        scene.cluster.boot(Node::Meta(leader));
        scene.wait_until_healthy().await;
        scene.check(0..6).await;
    });
}

#[test]
fn leader_counts_no_entry_beyond_its_log_that_a_follower_reports() {
    happens(48, |scene| async move {
        scene.put(0..3).await;
        let [leader, follower, _] = scene.roles();
        let replica = |index: usize| scene.cluster.metas()[index].as_ref().expect("runs").replica().clone();
        let raft_id = replica(follower).raft_id();
        replica(leader).log_end(LogEndRequest { raft_id, last_index: 1_000_000 });
        scene.put(3..5).await;
        scene.wait(1).await;
        assert!((1..1_000).contains(&replica(leader).matched(raft_id)));
        scene.wait_until_healthy().await;
    });
}

#[test]
fn two_restarted_replicas_go_on_without_the_third() {
    happens(50, |scene| async move {
        scene.put(0..3).await;
        let [leader, one, two] = scene.roles();
        [leader, one, two].into_iter().for_each(|index| scene.cluster.crash(Node::Meta(index)));
        scene.cluster.boot(Node::Meta(one));
        scene.cluster.boot(Node::Meta(two));
        scene.wait(6).await;
        assert!(scene.leader().is_some());
        scene.check(0..3).await;
    });
}

#[test]
fn restarted_replicas_go_on_when_the_one_with_the_longest_log_dies_before_the_election() {
    happens(51, |scene| async move {
        scene.put(0..3).await;
        let [leader, one, two] = scene.roles();
        scene.cluster.crash(Node::Meta(one));
        scene.cluster.crash(Node::Meta(two));
        // This entry reaches only the leader's log.
        let clock = scene.actor.platform.clock();
        assert!(clock.timeout(Duration::from_secs(3), scene.put(3..4)).await.is_err());
        scene.cluster.boot(Node::Meta(one));
        scene.cluster.boot(Node::Meta(two));
        let replica = |index: usize| scene.cluster.metas()[index].as_ref().map(|meta| meta.replica().clone());
        let has_compared = |index| replica(index).is_some_and(|replica| !replica.awaits_log_ends());
        while !has_compared(one) || !has_compared(two) {
            clock.sleep(Duration::from_micros(100)).await;
        }
        scene.cluster.crash(Node::Meta(leader));
        assert!([one, two].into_iter().filter_map(replica).all(|replica| replica.is_recovering()));
        scene.wait(6).await;
        assert!(scene.leader().is_some());
        scene.check(0..3).await;
    });
}

#[test]
fn failed_flush_stops_the_replica_and_the_others_go_on() {
    happens(7, |scene| async move {
        scene.put(0..3).await;
        let [leader, _, _] = scene.roles();
        scene.cluster.excuse(leader);
        scene.cluster.simulation.disk_fault(&Scene::name(leader), DIR, DiskFault::FlushFails);
        scene.put(3..6).await;
        assert!(scene.cluster.metas()[leader].as_ref().is_some_and(|meta| meta.replica().stopped().is_some()));
        scene.cluster.crash(Node::Meta(leader));
        scene.cluster.simulation.disk_fault(&Scene::name(leader), DIR, DiskFault::Healthy);
        scene.cluster.boot(Node::Meta(leader));
        scene.wait_until_healthy().await;
        scene.check(0..6).await;
    });
}

#[test]
fn replica_whose_state_differs_without_a_trace_gives_it_up_and_is_filled_by_the_others() {
    happens(8, |scene| async move {
        scene.put(0..5).await;
        // Only a row that has left the write buffer can be forged.
        scene.wait(1).await;
        for victim in [scene.roles()[0], scene.roles()[1]] {
            scene.cluster.excuse(victim);
            scene.cluster.state(victim).forge(&[proto::keys::table::BUCKET]);
            // States are hashed after the first command of each interval, so keep sending commands.
            for _ in 0..12 {
                scene.put(5..8).await;
                scene.wait(10).await;
            }
            assert_eq!(scene.cluster.metas()[victim].as_ref().and_then(|meta| meta.replica().stopped()), None);
            scene.wait_until_healthy().await;
        }
        scene.check(0..8).await;
        assert_eq!(scene.reached("diverged replica drops its state"), 2);
    });
}

#[test]
fn power_cut_anywhere_in_snapshot_and_trim_leaves_a_replica_that_goes_on() {
    // Some places are reached only at the newest feature level.
    let seeds = (10..).filter(|seed| Shape::draw(*seed, &[], None, 0).level == proto::level::CURRENT);
    for (seed, place) in seeds.zip(PLACES.into_iter().filter(|place| !LEADER_PLACES.contains(place))) {
        happens(seed, move |scene| async move {
            scene.put(0..3).await;
            let [_, victim, _] = scene.roles();
            scene.cluster.crash(Node::Meta(victim));
            // So many objects are written that the other replicas trim the log entries that the victim lacks.
            scene.put(3..40).await;
            scene.wait(3).await;
            if place == "recovering replica has all log ends" {
                scene.rot(victim, -1);
            }
            scene.cluster.boot(Node::Meta(victim));
            let cluster = scene.cluster.clone();
            let name = Scene::name(victim);
            let trap = async { cluster.simulation.trap(&name, place).await };
            let writes = async {
                for key in 40..80 {
                    scene.put(key..key + 1).await;
                    scene.actor.platform.clock().sleep(Duration::from_millis(200)).await;
                }
            };
            let mut writes = std::pin::pin!(writes);
            let sprung = {
                let trap = std::pin::pin!(trap);
                matches!(select(trap, writes.as_mut()).await, Either::Left(_))
            };
            assert!(sprung, "{place} was never reached");
            scene.cluster.crash(Node::Meta(victim));
            scene.cluster.boot(Node::Meta(victim));
            writes.await;
            scene.wait_until_healthy().await;
            scene.check(0..80).await;
        });
    }
}

#[test]
fn power_cut_of_a_leader_that_serves_a_follower_from_its_segments_loses_nothing() {
    for (seed, place) in (60..).zip(LEADER_PLACES) {
        let keeps_log = |shape: &mut Shape| shape.catch_up = CatchUpConfig::default();
        happens_in(seed, keeps_log, move |scene| async move {
            scene.put(0..3).await;
            let [leader, late, _] = scene.roles();
            scene.cluster.crash(Node::Meta(late));
            let name = Scene::name(leader);
            let trap = std::pin::pin!(scene.cluster.simulation.trap(&name, place));
            let mut absence = std::pin::pin!(async {
                scene.put(3..40).await;
                scene.wait(3).await;
                scene.cluster.boot(Node::Meta(late));
                scene.wait(10).await;
            });
            assert!(matches!(select(trap, absence.as_mut()).await, Either::Left(_)), "{place} was never reached");
            scene.cluster.crash(Node::Meta(leader));
            scene.cluster.boot(Node::Meta(leader));
            absence.await;
            scene.wait_until_healthy().await;
            scene.check(0..40).await;
        });
    }
}

#[test]
fn recovering_replica_asks_the_successors_of_replaced_voters() {
    happens_with(8, 10_000, |scene| async move {
        scene.put(0..3).await;
        let [leader, one, victim] = scene.roles();
        // Both other replicas become new incarnations, so the voters of the victim's last flush no longer exist.
        for damaged in [one, leader] {
            scene.cluster.crash(Node::Meta(damaged));
            scene.rot(damaged, 1);
            scene.cluster.boot(Node::Meta(damaged));
            scene.wait_until_healthy().await;
            scene.put(3..6).await;
        }
        scene.cluster.crash(Node::Meta(victim));
        let no_files = DiskImage::default();
        scene.cluster.simulation.restore_files(&Scene::name(victim), DIR, &no_files, |file| file == VOTE_STATE);
        scene.cluster.boot(Node::Meta(victim));
        scene.wait_until_healthy().await;
        scene.check(0..6).await;
        assert!(scene.reached("recovering replica has all log ends") > 0);
    });
}
