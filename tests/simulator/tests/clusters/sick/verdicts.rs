//! Which parts get a verdict and which do not, and how long a verdict lasts.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use platform::fault::DiskFault;
use platform::sim::HardDisk;
use proto::members::ConfigureDisks;
use proto::operations::Body;
use simulator::content::content;
use simulator::inspect;
use types::ids::Partition;

use super::load::{Load, Request, SMALL_REQUESTS, put};
use super::rig::{NOTICE, Rig, SECOND, SLOW_BYTES_PER_S, SLOW_IN_TURN, Setup, THREE, THREE_STRIPED};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
/// A verdict lasts far longer than this, so none falls between two looks.
const LOOK: Duration = Duration::from_secs(2);
/// The mean time of a read on the disks that are overloaded.
const SEEK: Duration = Duration::from_millis(12);
/// The reads that wait at one disk before its clients shed the others.
const QUEUE_MAX: usize = 32;

#[test]
fn an_hour_of_double_overload_gives_no_verdict() {
    THREE.run(async |rig| overload(&rig, &[0, 1, 2]).await);
}

#[test]
fn an_hour_with_one_hot_disk_gives_no_verdict() {
    THREE.run(async |rig| overload(&rig, &[1]).await);
}

#[test]
fn an_hour_in_which_all_disks_are_slow_gives_no_verdict() {
    THREE.run(async |rig| {
        let load = Load::start(&rig, 0, &[Request::VolumeWrite]).await;
        (0..3).for_each(|machine| rig.disk_fault(machine, 0, SLOW_IN_TURN));
        has_no_verdict_for(&rig, HOUR).await;
        load.finish().await;
    });
}

#[test]
fn disk_that_is_sick_every_other_minute_changes_its_verdict_at_most_twelve_times_an_hour() {
    THREE.run(async |rig| {
        let [leader, sick, _] = rig.voters().await;
        let load = Load::start(&rig, leader, &[Request::VolumeWrite]).await;
        let mut seen = vec![Vec::new()];
        for fault in [SLOW_IN_TURN, DiskFault::Healthy].into_iter().cycle().take(60) {
            rig.disk_fault(sick, 0, fault);
            seen.extend(watch(&rig, MINUTE).await);
        }
        seen.dedup();
        println!("{} changes", seen.len() - 1);
        assert!((2..=12).contains(&(seen.len() - 1)), "{seen:?}");
        load.finish().await;
    });
}

#[test]
fn slow_disk_is_healthy_after_thirty_seconds_and_after_sixty_if_it_has_relapsed() {
    THREE.run(async |rig| {
        let [leader, sick, _] = rig.voters().await;
        Load::start(&rig, leader, SMALL_REQUESTS).await;
        for probation in [30 * SECOND, MINUTE] {
            rig.disk_fault(sick, 0, SLOW_IN_TURN);
            rig.sole_finding("disk_slow").await;
            rig.disk_fault(sick, 0, DiskFault::Healthy);
            let took = rig.within(probation + NOTICE, "it is healthy", async || rig.codes().await.is_empty()).await;
            // The measures are a second apart.
            assert!(took + SECOND >= probation, "{took:?}");
        }
    });
}

#[test]
fn disk_at_15_ms_neither_gets_a_verdict_nor_loses_one() {
    // Beside much quicker disks it would be slow.
    Setup { disk_time: Duration::from_millis(1), ..THREE }.run(async |rig| {
        // Only probes use the disk. A durable write is two operations of a simulated disk, and would be over the limit.
        let [_, sick, _] = rig.voters().await;
        let middling = DiskFault::SlowInTurn(Duration::from_millis(15));
        rig.disk_fault(sick, 0, middling.clone());
        has_no_verdict_for(&rig, MINUTE).await;
        rig.disk_fault(sick, 0, SLOW_IN_TURN);
        rig.sole_finding("disk_slow").await;
        rig.disk_fault(sick, 0, middling);
        assert_eq!(watch(&rig, MINUTE).await, [["disk_slow"]]);
    });
}

#[test]
fn nvme_disk_gets_a_verdict_at_a_hundred_times_its_peers_but_not_below_2_ms() {
    Setup { disk_time: Duration::from_micros(20), ..THREE }.run(async |rig| {
        let [leader, sick, _] = rig.voters().await;
        Load::start(&rig, leader, SMALL_REQUESTS).await;
        rig.disk_fault(sick, 0, DiskFault::SlowInTurn(Duration::from_micros(700)));
        has_no_verdict_for(&rig, 2 * NOTICE).await;
        rig.disk_fault(sick, 0, DiskFault::SlowInTurn(Duration::from_micros(3500)));
        assert_eq!(rig.sole_finding("disk_slow").await.disk, Some(rig.disk(sick, 0).await));
    });
}

#[test]
fn stall_of_a_second_now_and_then_gives_no_verdict() {
    THREE.run(async |rig| {
        let [leader, sick, _] = rig.voters().await;
        Load::start(&rig, leader, SMALL_REQUESTS).await;
        for _ in 0..6 {
            rig.disk_fault(sick, 0, DiskFault::Hangs);
            rig.sleep(SECOND).await;
            rig.disk_fault(sick, 0, DiskFault::Healthy);
            has_no_verdict_for(&rig, NOTICE).await;
        }
    });
}

#[test]
fn half_of_the_disks_being_slow_is_one_finding_about_their_class() {
    THREE_STRIPED.run(async |rig| {
        Load::start(&rig, 0, &[Request::LargePut]).await;
        (0..3).for_each(|machine| rig.disk_fault(machine, 1, SLOW_IN_TURN));
        rig.sole_finding("class_slow").await;
    });
}

#[test]
fn disk_that_is_slow_by_design_has_no_verdict_and_an_unknown_one_is_refused() {
    THREE.run(async |rig| {
        let [leader, sick, _] = rig.voters().await;
        let accept = async |disk, is_accepted| {
            let change =
                ConfigureDisks { disks: vec![disk], is_slow_by_design: Some(is_accepted), ..Default::default() };
            rig.server(leader).stack.meta.command(Partition(0), Body::ConfigureDisks(change)).await
        };
        rig.disk_fault(sick, 0, SLOW_IN_TURN);
        let disk = rig.sole_finding("disk_slow").await.disk.expect("a disk");
        let refusal = accept(99, true).await.expect_err("there is no such disk").to_string();
        assert!(refusal.contains("99"), "{refusal}");
        accept(disk, true).await.expect("it is accepted");
        rig.sleep(LOOK).await;
        has_no_verdict_for(&rig, NOTICE).await;
        rig.disk_fault(sick, 0, DiskFault::Hangs);
        rig.sole_finding("disk_hanging").await;
        rig.disk_fault(sick, 0, DiskFault::Healthy);
        rig.disk_fault(sick, 0, SLOW_IN_TURN);
        accept(disk, false).await.expect("that is undone");
        rig.sole_finding("disk_slow").await;
    });
}

#[test]
fn verdict_outlasts_its_leader() {
    Setup { machines: 4, ..THREE }.run(async |rig| {
        let [leader, sick, other] = rig.voters().await;
        Load::start(&rig, other, SMALL_REQUESTS).await;
        rig.disk_fault(sick, 0, SLOW_IN_TURN);
        rig.sleep(NOTICE).await;
        // The next leader cannot measure it again.
        rig.disk_fault(sick, 0, DiskFault::Healthy);
        rig.sleep(5 * SECOND).await;
        rig.crash(leader);
        assert_eq!(rig.sole_finding("disk_slow").await.disk, Some(rig.disk(sick, 0).await));
    });
}

#[test]
fn node_that_finds_all_others_slow_is_the_slow_one() {
    for machines in [3, 5] {
        Setup { machines, ..THREE }.with_rates().run(async move |rig| {
            for other in (0..machines).filter(|other| *other != 1) {
                rig.simulation().limit_link(rig.name(1), rig.name(other), SLOW_BYTES_PER_S);
            }
            assert_eq!(rig.sole_finding("machine_slow").await.machine.as_deref(), Some(rig.name(1)));
            assert_eq!(watch(&rig, 2 * NOTICE).await, [["machine_slow"]]);
        });
    }
}

#[test]
fn network_that_is_slow_everywhere_gives_no_verdict() {
    THREE.with_rates().run(async |rig| {
        (0..3).for_each(|machine| rig.simulation().limit_machine(rig.name(machine), SLOW_BYTES_PER_S));
        has_no_verdict_for(&rig, MINUTE).await;
    });
}

#[test]
fn link_that_is_cut_one_way_is_named() {
    THREE.run(async |rig| {
        let [_, one, other] = rig.voters().await;
        rig.simulation().partition(rig.name(one), rig.name(other), false);
        rig.sole_finding("link_cut").await;
        rig.simulation().heal_all();
        rig.within(45 * SECOND, "the finding ends", async || rig.codes().await.is_empty()).await;
    });
}

#[test]
fn dead_machine_has_no_sick_links_before_or_after_its_return() {
    THREE.run(async |rig| {
        for machine in 0..3 {
            rig.crash(machine);
            has_no_verdict_for(&rig, 2 * NOTICE).await;
            rig.start(machine).await;
            has_no_verdict_for(&rig, NOTICE).await;
        }
    });
}

#[test]
fn process_that_wakes_from_a_pause_discards_its_measures() {
    for voter in [0, 1] {
        THREE.run(async move |rig| {
            let paused = rig.voters().await[voter];
            // The disks are busy all the time, so each pause begins while operations are in flight.
            flood(&rig, &[paused]).await;
            for pause_s in [1, 3, 8, 20] {
                rig.simulation().pause(rig.name(paused));
                rig.sleep(pause_s * SECOND).await;
                rig.simulation().resume(rig.name(paused));
                has_no_verdict_for(&rig, NOTICE).await;
            }
        });
    }
}

/// The findings about sick parts over some time, without repetitions.
async fn watch(rig: &Rig, time: Duration) -> Vec<Vec<String>> {
    let end = rig.simulation().now() + time;
    let mut seen = Vec::new();
    while rig.simulation().now() < end {
        seen.push(rig.codes().await);
        rig.sleep(LOOK).await;
    }
    seen.dedup();
    seen
}

async fn has_no_verdict_for(rig: &Rig, time: Duration) {
    let seen = watch(rig, time).await;
    assert!(seen.iter().flatten().all(|code| code == "class_slow"), "{seen:?}");
}

async fn overload(rig: &Rig, machines: &[usize]) {
    let reads = flood(rig, machines).await;
    has_no_verdict_for(rig, HOUR).await;
    let busy = (SEEK * reads.get()).div_duration_f64(HOUR) / machines.len() as f64;
    assert!((0.8..1.1).contains(&busy), "the reads took {busy} of the disks' time");
}

/// Makes all disks hard disks, and offers those of `machines` twice the reads that they can serve. Returns a count of
/// the reads that were served.
async fn flood(rig: &Rig, machines: &[usize]) -> Rc<Cell<u32>> {
    rig.on(0, async |server| put(&server, "hot", content(1, 64 << 10)).await).await;
    let (chunk, row) =
        inspect::chunks(&rig.metadata().await).into_iter().find(|(_, row)| row.live_bytes > 0).expect("a chunk");
    rig.server(0).stack.meta.seal(chunk, false).await.expect("a seal");
    for machine in &rig.site.machines {
        rig.simulation().make_hard_disk(
            &machine.name,
            &machine.dirs[0],
            HardDisk { seek: SEEK, ..HardDisk::default() },
        );
    }
    let served = Rc::new(Cell::new(0));
    for machine in machines {
        let disk = rig.disk(*machine, 0).await;
        let shard = *row.shards.iter().find(|shard| shard.disk == disk).expect("a copy on each machine");
        for _ in 0..QUEUE_MAX {
            let server = rig.server(*machine);
            let served = served.clone();
            rig.server(*machine).platform().tasks().spawn(async move {
                let clock = server.platform().clock();
                loop {
                    let next = clock.now() + SEEK * QUEUE_MAX as u32 / 2;
                    let request = server.stack.meta.peers().new_request();
                    let read = server.stack.chunks.shards.read(chunk, shard, 0, 4096, request).await;
                    served.update(|count| count + u32::from(read.is_ok()));
                    clock.sleep_until(next).await;
                }
            });
        }
    }
    served
}
