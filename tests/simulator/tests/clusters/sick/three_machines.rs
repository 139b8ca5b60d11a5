//! Three machines are as good as four when one fails soon after another has returned.

use std::time::Duration;

use client::volume::{self, Volume};
use proto::rows::ChunkState;
use simulator::content::content;
use simulator::inspect;
use types::ids::Partition;

use super::guest::Guest;
use super::load::{Load, Request, get, put};
use super::rig::{COPIES, Rig, SECOND, SLOW_BYTES_PER_S, SLOW_IN_TURN, STRIPES, Setup, THREE, THREE_STRIPED};

/// A chunk with this many bytes is worth striping.
const STRIPED_LEN: usize = 20 << 20;

#[derive(Clone, Copy, Debug)]
enum Failure {
    Stop,
    Crash,
}

#[derive(Clone, Copy, Debug)]
enum Victim {
    Owner,
    /// The machine that has neither returned nor owns the volume.
    Bystander,
}

#[test]
fn copies_outlast_a_stop_soon_after_a_return() {
    is_as_good_as_four(THREE, Failure::Stop);
}

#[test]
fn copies_outlast_a_crash_soon_after_a_return() {
    is_as_good_as_four(THREE, Failure::Crash);
}

#[test]
fn stripes_outlast_a_stop_soon_after_a_return() {
    is_as_good_as_four(THREE_STRIPED, Failure::Stop);
}

#[test]
fn stripes_outlast_a_crash_soon_after_a_return() {
    is_as_good_as_four(THREE_STRIPED, Failure::Crash);
}

#[test]
fn guest_hardly_waits_while_all_machines_are_stopped_in_turn() {
    for setup in [THREE, THREE_STRIPED] {
        setup.run(async |rig| {
            let guest = Guest::start(&rig, 0).await;
            for machine in [0, 1, 2, 0, 1, 2] {
                rig.within(30 * SECOND, "the stop is approved", async || rig.safety(machine).await.safe).await;
                rig.stop(machine).await;
                rig.sleep(5 * SECOND).await;
                rig.start(machine).await;
            }
            let wait = guest.take_longest_wait().await;
            assert!(wait < 2 * SECOND, "{wait:?}");
        });
    }
}

#[test]
fn large_object_is_written_as_copies_while_a_machine_is_away_and_striped_later() {
    THREE_STRIPED.run(async |rig| {
        let policies = async || {
            let used = inspect::chunks(&rig.metadata().await).into_values().filter(|row| row.live_bytes > 0);
            used.filter_map(|row| row.redundancy.policy()).collect::<Vec<_>>()
        };
        rig.crash(2);
        rig.on(0, async |server| put(&server, "key", content(7, STRIPED_LEN)).await).await;
        assert_eq!(policies().await, [COPIES]);
        rig.start(2).await;
        rig.sleep(5 * SECOND).await;
        // A chunk is striped when its writer has released it, which that does at its next write.
        rig.on(0, async |server| put(&server, "next", content(8, 1 << 20)).await).await;
        rig.within(60 * SECOND, "it is striped", async || !policies().await.contains(&COPIES)).await;
        assert!(policies().await.contains(&STRIPES));
        rig.crash(0);
        assert!(rig.on(1, async |server| get(&server, "key").await).await == content(7, STRIPED_LEN));
    });
}

#[test]
fn copies_stay_on_two_machines_while_one_is_away_and_another_is_slow() {
    Setup { disks_each: 2, ..THREE }.run(async |rig| {
        let [healthy, slow, away] = rig.voters().await;
        (0..2).for_each(|dir| rig.disk_fault(slow, dir, SLOW_IN_TURN));
        rig.sleep(10 * SECOND).await;
        assert_eq!(rig.codes().await, ["disk_slow", "disk_slow"]);
        rig.crash(away);
        rig.sleep(4 * SECOND).await;
        rig.on(healthy, async |server| put(&server, "key", content(7, 64 << 10)).await).await;
        rig.crash(healthy);
        rig.start(away).await;
        assert!(rig.on(away, async |server| get(&server, "key").await).await == content(7, 64 << 10));
    });
}

#[test]
fn seal_keeps_the_only_copy_on_a_second_machine_while_that_restarts() {
    Setup { disks_each: 2, ..THREE }.run(async |rig| {
        let [leader, slow, other] = rig.voters().await;
        (0..2).for_each(|dir| rig.disk_fault(slow, dir, SLOW_IN_TURN));
        rig.sleep(10 * SECOND).await;
        rig.on(leader, async |server| put(&server, "key", content(7, 64 << 10)).await).await;
        let metadata = rig.metadata().await;
        let (chunk, row) = inspect::chunks(&metadata).into_iter().find(|(_, row)| row.live_bytes > 0).expect("a chunk");
        let disks = inspect::disks(&metadata);
        let on_leader = row.shards.iter().filter(|shard| disks[&shard.disk].node == rig.name(leader)).count();
        let [doubled, single] = if on_leader == 2 { [leader, other] } else { [other, leader] };
        rig.crash(single);
        let sealed = rig.on(doubled, async move |server| server.stack.meta.seal(chunk, false).await).await;
        assert_eq!(sealed.expect("a seal").row.shards.len(), 3);
        rig.crash(doubled);
        rig.start(single).await;
        assert!(rig.on(single, async |server| get(&server, "key").await).await == content(7, 64 << 10));
    });
}

#[test]
fn seals_after_a_return_do_not_wait_for_each_round_of_the_leader() {
    THREE.run(async |rig| {
        let [leader, returning, other] = rig.voters().await;
        for _ in 0..20 {
            let meta = rig.server(leader).stack.meta.clone();
            meta.grant(Partition(0), COPIES.into(), 16, false, Default::default()).await.expect("chunks");
        }
        rig.crash(returning);
        rig.start(returning).await;
        rig.sleep(5 * SECOND).await;
        assert_eq!(
            inspect::chunks(&rig.metadata().await).values().filter(|row| row.state() == ChunkState::Open).count(),
            0
        );
        assert!(rig.safety(other).await.safe);
    });
}

#[test]
fn copies_are_spread_to_a_slow_machine_in_the_background() {
    THREE.with_rates().run(async |rig| {
        let [leader, slow, _] = rig.voters().await;
        let disk = rig.disk(slow, 0).await;
        let used = async || inspect::chunks(&rig.metadata().await).into_iter().filter(|(_, row)| row.live_bytes > 0);
        rig.simulation().limit_machine(rig.name(slow), SLOW_BYTES_PER_S);
        rig.sleep(10 * SECOND).await;
        for key in ["a", "b", "c", "d"] {
            rig.on(leader, async move |server| put(&server, key, content(7, 3 << 20)).await).await;
            for (chunk, _) in used().await {
                rig.server(leader).stack.meta.seal(chunk, false).await.expect("a seal");
            }
        }
        let is_spread = async || used().await.all(|(_, row)| row.shards.iter().any(|shard| shard.disk == disk));
        assert!(!is_spread().await);
        rig.within(120 * SECOND, "every chunk has a copy there", is_spread).await;
    });
}

#[test]
fn volume_keeps_ten_writes_when_its_copies_answer_ten_five_and_nothing() {
    THREE.run(async |rig| {
        let [leader, owner, forgetful] = rig.voters().await;
        let context = rig.server(owner).volume_context();
        volume::create(&context.meta, "vm", 1 << 20, COPIES, Partition(0), volume::VolumeOptions::default())
            .await
            .expect("a volume");
        let volume = Volume::attach(&context, "vm", false, None).await.expect("it is free");
        let write = async |blocks| {
            for block in blocks {
                volume.write(block * 4096, content(block, 4096)).await.expect("a write");
            }
        };
        let dir = &rig.site.machines[forgetful].dirs[0];
        write(0..5).await;
        let image = rig.simulation().disk_image(rig.name(forgetful), dir);
        write(5..10).await;
        rig.crash(owner);
        rig.crash(forgetful);
        let is_of_store = |file: &str| ["data", "checkpoint", "journal"].iter().any(|name| file.starts_with(name));
        rig.simulation().restore_files(rig.name(forgetful), dir, &image, is_of_store);
        rig.start(forgetful).await;

        let next = Volume::attach(&rig.server(leader).volume_context(), "vm", true, None).await.expect("a take-over");
        for block in 0..10 {
            assert!(next.read(block * 4096, 4096).await.expect("a read") == content(block, 4096), "block {block}");
        }
    });
}

fn is_as_good_as_four(setup: Setup, failure: Failure) {
    let mut misses = Vec::new();
    for (seed, after_ms) in (0..).zip([0, 300, 1000, 4000, 9000, 15_000]) {
        for victim in [Victim::Owner, Victim::Bystander] {
            let after = Duration::from_millis(after_ms);
            let [three, four] = [3, 4].map(|machines| wait(Setup { seed, machines, ..setup }, failure, victim, after));
            let line =
                format!("{failure:?} of the {victim:?} after {after:?}: {three:?}, and {four:?} on four machines");
            println!("{line}");
            misses.extend((three > four + SECOND).then_some(line));
        }
    }
    assert!(misses.is_empty(), "{misses:#?}");
}

/// The guest's longest wait when the victim fails this long after a follower has returned.
fn wait(setup: Setup, failure: Failure, victim: Victim, after: Duration) -> Duration {
    setup.run(async move |rig| {
        let [leader, follower, returning] = rig.voters().await;
        let [failing, staying] = if setup.seed.is_multiple_of(2) { [follower, leader] } else { [leader, follower] };
        let guest = Guest::start(&rig, if let Victim::Owner = victim { failing } else { staying }).await;
        let load = Load::start(&rig, staying, &[Request::SmallPut, Request::LargePut]).await;
        fail(&rig, returning, failure).await;
        rig.sleep(4 * SECOND).await;
        guest.take_longest_wait().await;
        rig.start(returning).await;
        rig.sleep(after).await;
        fail(&rig, failing, failure).await;
        rig.sleep(4 * SECOND).await;
        load.finish().await;
        guest.take_longest_wait().await
    })
}

async fn fail(rig: &Rig, machine: usize, failure: Failure) {
    match failure {
        Failure::Stop => rig.stop(machine).await,
        Failure::Crash => rig.crash(machine),
    }
}
