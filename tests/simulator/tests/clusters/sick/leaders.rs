//! A sick machine gives up the leadership and its volumes.

use platform::fault::DiskFault;
use simulator::sickness::{hanging_disk, slow_disk};

use super::guest::Guest;
use super::load::{Load, SMALL_REQUESTS};
use super::rig::{NOTICE, Rig, SECOND, SLOW_BYTES_PER_S, SLOW_IN_PARALLEL, SLOW_IN_TURN, Setup, THREE, THREE_STRIPED};

#[test]
fn leader_with_a_slow_log_disk_is_replaced_once() {
    is_replaced_once(THREE, |rig, [leader, ..]| rig.disk_fault(leader, 0, SLOW_IN_TURN));
    is_replaced_once(THREE_STRIPED, |rig, [leader, ..]| rig.disk_fault(leader, 0, SLOW_IN_PARALLEL));
}

#[test]
fn leader_on_a_slow_machine_is_replaced_once() {
    is_replaced_once(THREE.with_rates(), |rig, [leader, ..]| {
        rig.simulation().limit_machine(rig.name(leader), SLOW_BYTES_PER_S);
    });
}

#[test]
fn leader_with_a_slow_link_is_replaced_once() {
    is_replaced_once(THREE.with_rates(), |rig, [leader, far, _]| {
        rig.simulation().limit_link(rig.name(leader), rig.name(far), SLOW_BYTES_PER_S);
    });
}

#[test]
fn leader_with_a_cut_link_is_replaced_once() {
    is_replaced_once(THREE, |rig, [leader, far, _]| rig.simulation().partition(rig.name(leader), rig.name(far), true));
}

#[test]
fn leader_whose_log_disk_hangs_is_replaced_without_a_failed_request() {
    THREE.run(async |rig| {
        let [leader, _, other] = rig.voters().await;
        let loads = [Load::start(&rig, leader, SMALL_REQUESTS).await, Load::start(&rig, other, SMALL_REQUESTS).await];
        rig.disk_fault(leader, 0, DiskFault::Hangs);
        rig.within(15 * SECOND, "another leader", async || rig.leader().await != leader).await;
        assert_eq!(rig.sole_finding("disk_hanging").await.disk, Some(rig.disk(leader, 0).await));
        for load in loads {
            assert!(load.longest_wait().await < 15 * SECOND);
        }
    });
}

#[test]
fn leader_stays_if_only_a_disk_without_its_log_is_slow() {
    THREE_STRIPED.run(async |rig| {
        let leader = rig.leader().await;
        let before = term(&rig).await;
        rig.disk_fault(leader, 1, SLOW_IN_TURN);
        Load::start(&rig, leader, SMALL_REQUESTS).await;
        rig.sole_finding("disk_slow").await;
        rig.sleep(30 * SECOND).await;
        assert_eq!(term(&rig).await, before);
    });
}

#[test]
fn healthy_voter_succeeds_a_dead_leader_with_the_vote_of_a_slow_one() {
    for seed in 0..5 {
        Setup { seed, ..THREE }.run(async |rig| {
            let [leader, sick, healthy] = rig.voters().await;
            let load = Load::start(&rig, healthy, SMALL_REQUESTS).await;
            rig.disk_fault(sick, 0, SLOW_IN_TURN);
            rig.sleep(NOTICE).await;
            rig.crash(leader);
            assert_eq!(rig.leader().await, healthy);
            load.finish().await;
        });
    }
}

#[test]
fn slow_machine_is_not_ready_and_hands_its_volume_over() {
    for voter in [0, 1] {
        THREE.with_rates().run(async move |rig| {
            let slow = rig.voters().await[voter];
            let guest = Guest::start(&rig, slow).await;
            assert_eq!(guest.owner().await, slow);
            let unready = || Vec::from_iter((0..3).filter(|machine| !rig.server(*machine).gateway.can_serve()));
            rig.simulation().limit_machine(rig.name(slow), SLOW_BYTES_PER_S);
            rig.sleep(15 * SECOND).await;
            assert_eq!(unready(), [slow]);
            assert_ne!(guest.owner().await, slow);
            rig.simulation().lift_limits();
            rig.within(45 * SECOND, "it is ready again", async || unready().is_empty()).await;
            let wait = guest.take_longest_wait().await;
            println!("the guest waits {wait:?}");
            assert!(wait < 2 * SECOND, "{wait:?}");
        });
    }
}

#[test]
fn guest_loses_nothing_while_one_part_after_the_other_turns_sick() {
    for (seed, setup) in (0..6).zip([THREE, THREE_STRIPED].into_iter().cycle()) {
        Setup { seed, ..setup }.with_rates().run(async |rig| {
            let draw = &rig.site.draw;
            let guest = Guest::start(&rig, 0).await;
            for _ in 0..6 {
                let sick = draw.below(3) as usize;
                let dir = draw.below(rig.setup.disks_each as u64) as usize;
                match draw.below(4) {
                    0 => rig.disk_fault(sick, dir, slow_disk(draw)),
                    1 => rig.disk_fault(sick, dir, hanging_disk(draw)),
                    2 => rig.simulation().limit_machine(rig.name(sick), SLOW_BYTES_PER_S),
                    _ => rig.simulation().partition(rig.name(sick), rig.name((sick + 1) % 3), draw.chance(0.5)),
                }
                rig.sleep(draw.millis(0, 15_000)).await;
                let wait = guest.take_longest_wait().await;
                assert!(wait < 30 * SECOND, "Linux gives up on a command before {wait:?}");
                rig.disk_fault(sick, dir, DiskFault::Healthy);
                rig.simulation().lift_limits();
                rig.simulation().heal_all();
            }
        });
    }
}

/// `sicken` gets the voters, and leaves the last of them healthy. That one serves the guest.
fn is_replaced_once(setup: Setup, sicken: fn(&Rig, [usize; 3])) {
    setup.run(async move |rig| {
        let voters @ [leader, _, healthy] = rig.voters().await;
        let guest = Guest::start(&rig, healthy).await;
        let mut loads = Vec::new();
        for machine in voters {
            loads.push(Load::start(&rig, machine, SMALL_REQUESTS).await);
        }
        let before = term(&rig).await;
        sicken(&rig, voters);
        let took = rig.within(15 * SECOND, "another leader", async || rig.leader().await != leader).await;
        // A second transfer would be allowed after a minute.
        rig.sleep(80 * SECOND).await;
        assert_eq!(term(&rig).await, before + 1);
        futures_util::future::join_all(loads.into_iter().map(Load::finish)).await;
        let wait = guest.take_longest_wait().await;
        println!("the leader is replaced after {took:?}, and the guest waits {wait:?}");
        assert!(wait < 2 * SECOND, "{wait:?}");
    });
}

async fn term(rig: &Rig) -> u64 {
    rig.metadata().await.replica().term()
}
