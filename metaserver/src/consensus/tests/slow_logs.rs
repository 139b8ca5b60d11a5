//! A majority has a leader however slow its logs are, short of hanging, and a slow leader gives way to quick followers.

use std::time::Duration;

use futures_util::future::join_all;
use platform::fault::DiskFault;

use super::MUCH_LOG;
use super::group::{Group, Roles, story};

/// Times of one operation of a disk. A durable write takes two of them and a vote four, and the election timeout is half a second.
/// A disk that is slower than the last one counts as hanging.
const DELAYS_MS: [u64; 4] = [150, 400, 650, 950];

fn slow_down(group: &Group, raft_id: u64, delay_ms: u64) {
    group.disk_fault(raft_id, DiskFault::SlowInParallel(Duration::from_millis(delay_ms)));
}

/// Commits for some time, which fails if the leader changes. Returns the leader's term.
async fn commits_steadily(group: &Group) -> u64 {
    let leader = group.replica(group.roles().await.leader);
    let term = leader.term();
    group.write(12).await;
    leader.read_barrier().await.expect("it still leads");
    assert_eq!(leader.term(), term);
    term
}

#[test]
fn leader_stays_while_all_logs_are_slow() {
    for delay_ms in DELAYS_MS {
        story(MUCH_LOG, async move |group| {
            (1..=3).for_each(|raft_id| slow_down(group, raft_id, delay_ms));
            let term = commits_steadily(group).await;
            // With several writers, the writes of the replicas begin at different times.
            let writers = (1..=3).map(async |writer| {
                for _ in 0..10 {
                    group.sleep_ms(delay_ms * writer * 7 / 10).await;
                    group.write(1).await;
                }
            });
            join_all(writers).await;
            assert_eq!(group.replica(1).term(), term);
        });
    }
}

#[test]
fn leader_stays_while_its_only_follower_is_slow() {
    for delay_ms in DELAYS_MS {
        story(MUCH_LOG, async move |group| {
            let Roles { follower, .. } = group.roles().await;
            slow_down(group, follower, delay_ms);
            group.crash(follower % 3 + 1);
            commits_steadily(group).await;
        });
    }
}

#[test]
fn dead_leader_is_replaced_in_one_election_whichever_logs_are_slow() {
    for delay_ms in DELAYS_MS {
        for slow in [&[1][..], &[2], &[1, 2]] {
            story(MUCH_LOG, async move |group| {
                let Roles { leader, .. } = group.roles().await;
                let term = group.replica(leader).term();
                slow.iter().for_each(|after| slow_down(group, (leader + after - 1) % 3 + 1, delay_ms));
                group.crash(leader);
                assert_eq!(commits_steadily(group).await, term + 1, "{slow:?} at {delay_ms} ms");
            });
        }
    }
}

#[test]
fn leader_whose_writes_take_seconds_gives_way_to_quick_followers() {
    for fault in [DiskFault::SlowInParallel(Duration::from_millis(950)), DiskFault::Hangs] {
        story(MUCH_LOG, async move |group| {
            let Roles { leader, .. } = group.roles().await;
            group.disk_fault(leader, fault);
            group.try_to_write(leader).await.expect_err("it steps down before it has written the entry");
            group.sleep_ms(1500).await;
            assert_ne!(group.roles().await.leader, leader);
            commits_steadily(group).await;
        });
    }
}

#[test]
fn follower_whose_disk_hangs_makes_no_majority() {
    story(MUCH_LOG, async |group| {
        let Roles { leader, follower } = group.roles().await;
        group.crash(follower % 3 + 1);
        group.disk_fault(follower, DiskFault::Hangs);
        group.try_to_write(leader).await.expect_err("the leader steps down");
        group.disk_fault(follower, DiskFault::Healthy);
        commits_steadily(group).await;
    });
}

#[test]
fn candidate_gives_up_on_a_voter_that_dies_while_it_writes_its_vote() {
    story(MUCH_LOG, async |group| {
        let Roles { leader, follower } = group.roles().await;
        let candidate = group.replica(follower % 3 + 1);
        let term = candidate.term();
        slow_down(group, follower, 950);
        group.replica(follower).set_sick(true);
        group.crash(leader);
        group.until("it campaigns", || candidate.term() > term).await;
        group.sleep_ms(1500).await;
        group.crash(follower);
        group.disk_fault(follower, DiskFault::Healthy);
        group.start(follower).await;
        group.start(leader).await;
        commits_steadily(group).await;
    });
}
