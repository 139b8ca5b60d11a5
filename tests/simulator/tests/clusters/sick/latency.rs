//! A sick part is named within ten seconds. From then on clients fare as well as if it were dead.

use std::time::Duration;

use platform::fault::DiskFault;

use super::load::{ALL_REQUESTS, Latencies, Load, Request};
use super::rig::{NOTICE, Rig, SECOND, SLOW_BYTES_PER_S, SLOW_IN_PARALLEL, SLOW_IN_TURN, Setup, THREE, THREE_STRIPED};

const RATIO_MAX: f64 = 1.2;
/// Longer than a verdict lasts without new measures, and long enough for over a hundred requests of each kind.
const MEASURED: Duration = Duration::from_secs(35);

#[derive(Clone, Debug)]
enum Fault {
    /// The last disk of the machine.
    SlowDisk(DiskFault),
    SlowMachine,
    /// The link to the other follower.
    SlowLink,
    CutLink,
    Dead,
    Healthy,
}

#[derive(Clone, Copy)]
enum Role {
    Leader,
    Follower,
}

#[test]
fn follower_with_a_disk_at_30_ms_is_no_worse_than_a_dead_one() {
    compare(THREE, Role::Follower, &[Fault::SlowDisk(SLOW_IN_TURN), Fault::SlowDisk(SLOW_IN_PARALLEL)]);
}

#[test]
fn leader_with_a_disk_at_30_ms_is_no_worse_than_a_dead_one() {
    compare(THREE, Role::Leader, &[Fault::SlowDisk(SLOW_IN_TURN)]);
}

#[test]
fn machine_at_10_mbit_is_no_worse_than_a_dead_one() {
    compare(THREE.with_rates(), Role::Follower, &[Fault::SlowMachine]);
}

#[test]
fn slow_or_cut_link_is_no_worse_than_a_dead_machine() {
    compare(THREE.with_rates(), Role::Follower, &[Fault::SlowLink, Fault::CutLink]);
}

#[test]
fn stripes_on_three_machines_are_read_and_written_around_a_sick_part() {
    let faults = [Fault::SlowDisk(SLOW_IN_TURN), Fault::SlowMachine, Fault::CutLink];
    compare(THREE_STRIPED.with_rates(), Role::Follower, &faults);
}

#[test]
fn stripes_on_four_machines_are_read_and_written_around_a_sick_part() {
    let faults = [Fault::SlowDisk(SLOW_IN_TURN), Fault::SlowMachine, Fault::CutLink];
    compare(Setup { machines: 4, ..THREE_STRIPED }.with_rates(), Role::Follower, &faults);
}

fn compare(setup: Setup, role: Role, faults: &[Fault]) {
    let mut dead = measure(setup, role, Fault::Dead);
    if setup.policy.needed() > 1 && setup.machines == 3 {
        // Without a third machine, the stored object is compacted into copies, and each client reads its own. No stripes are that quick.
        for (dead, mut healthy) in dead.iter_mut().zip(measure(setup, role, Fault::Healthy)) {
            dead.extend(healthy.remove_entry(&Request::LargeGet));
        }
    }
    let mut misses = Vec::new();
    for fault in faults {
        let sick = measure(setup, role, fault.clone());
        for ((place, sick), dead) in ["leader", "follower"].iter().zip(&sick).zip(&dead) {
            for (request, percent) in ALL_REQUESTS.iter().flat_map(|request| [(request, 50), (request, 99)]) {
                let [sick, dead] = [sick, dead].map(|all| all[request][all[request].len() * percent / 100]);
                let ratio = sick.div_duration_f64(dead);
                let line =
                    format!("{fault:?}, {request:?} at the {place}, p{percent}: {sick:?} / {dead:?} = {ratio:.2}");
                println!("{line}");
                misses.extend((ratio > RATIO_MAX).then_some(line));
            }
        }
    }
    assert!(misses.is_empty(), "{misses:#?}");
}

/// The latencies at the leader's machine and at the healthy follower's.
fn measure(setup: Setup, role: Role, fault: Fault) -> [Latencies; 2] {
    setup.run(async move |rig| {
        let [leader, follower, other] = rig.voters().await;
        let (sick, healthy, grace) = match role {
            Role::Leader => (leader, follower, 15 * SECOND),
            Role::Follower => (follower, leader, NOTICE),
        };
        let [first, second] = Load::start_two_in_turns(&rig, [healthy, other], ALL_REQUESTS).await;
        rig.sleep(2 * SECOND).await;
        futures_util::future::join(inject(&rig, fault, sick, other), rig.sleep(grace)).await;
        first.forget_latencies();
        second.forget_latencies();
        rig.sleep(MEASURED).await;
        let mut latencies = [first.finish().await, second.finish().await];
        if rig.leader().await == other {
            latencies.reverse();
        }
        latencies
    })
}

/// Returns when a finding names the part.
async fn inject(rig: &Rig, fault: Fault, sick: usize, other: usize) {
    let began = rig.simulation().now();
    let names_link = async |code| {
        let cause = format!("{:?}", rig.sole_finding(code).await.cause);
        assert!(cause.contains(rig.name(sick)) && cause.contains(rig.name(other)), "{cause}");
    };
    match &fault {
        Fault::SlowDisk(slowness) => {
            let dir = rig.setup.disks_each - 1;
            rig.disk_fault(sick, dir, slowness.clone());
            assert_eq!(rig.sole_finding("disk_slow").await.disk, Some(rig.disk(sick, dir).await));
        }
        Fault::SlowMachine => {
            rig.simulation().limit_machine(rig.name(sick), SLOW_BYTES_PER_S);
            assert_eq!(rig.sole_finding("machine_slow").await.machine.as_deref(), Some(rig.name(sick)));
        }
        Fault::SlowLink => {
            rig.simulation().limit_link(rig.name(sick), rig.name(other), SLOW_BYTES_PER_S);
            names_link("link_slow").await;
        }
        Fault::CutLink => {
            rig.simulation().partition(rig.name(sick), rig.name(other), true);
            names_link("link_cut").await;
        }
        Fault::Dead => return rig.crash(sick),
        Fault::Healthy => return,
    }
    println!("{fault:?} is named after {:?}", rig.simulation().now().saturating_since(began));
}
