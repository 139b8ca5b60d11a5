//! A member that is behind catches up from the leader's segments, or by a snapshot.

mod group;
mod replica_reads;
mod round_trips;
mod short_room;
mod slow_elections;
mod slow_logs;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use platform::fault::DiskFault;
use proto::service::{Answer, Request, class, code};
use rpc::call::Reply;
use tokio::sync::Notify;

use self::group::{Group, PAGE_BYTES, Roles, story};
use super::backlog::{SLICE_ENTRIES, STEP_ENTRIES};
use super::snapshot_offer::Offer;
use super::transport;

const MUCH_LOG: u64 = 64 << 20;
const NO_LOG: u64 = 0;

/// Stops a follower, and lets the others go on until they have flushed.
async fn leave_behind(group: &Group) -> Roles {
    let roles = group.roles().await;
    group.crash(roles.follower);
    group.write(100).await;
    group.sleep_ms(3000).await;
    roles
}

fn is_streamed_offer(request: &Request) -> bool {
    let Request::Raft(bytes) = request else { return false };
    let offers = transport::split(bytes).into_iter().flatten().filter_map(|message| message.snapshot);
    offers.into_iter().any(|snapshot| matches!(Offer::decode(&snapshot.data), Some(Offer::Streamed { .. })))
}

#[test]
fn follower_that_was_down_catches_up_from_the_archive_which_then_goes() {
    story(MUCH_LOG, async |group| {
        let Roles { leader, follower } = leave_behind(group).await;
        assert!(group.archived(leader) > 20);
        assert!(group.replica(leader).0.core.borrow().mem.0.borrow().entries.len() < 20, "memory holds none of them");
        group.start(follower).await;
        group.until_equal().await;
        assert_eq!(group.replica(follower).snapshots_installed(), 0);
        group.until("the archive is gone", || group.archived(leader) == 0).await;
    });
}

/// Simulated time passes only while all tasks wait, so entries that are applied at one moment have kept the reactor to themselves.
#[test]
fn follower_pauses_while_it_applies_what_it_has_missed_or_replays_its_log() {
    const COUNT: usize = 3 * SLICE_ENTRIES;
    for has_them_in_its_log in [false, true] {
        story(MUCH_LOG, async move |group| {
            let Roles { leader, follower } = group.roles().await;
            let term = group.replica(leader).term();
            if !has_them_in_its_log {
                group.crash(follower);
            }
            futures_util::future::try_join_all((0..COUNT).map(|_| group.try_to_write(leader))).await.expect("applied");
            if has_them_in_its_log {
                group.until_equal().await;
                group.crash(follower);
            }
            group.start(follower).await;
            let applied_at = Rc::new(RefCell::new(BTreeMap::new()));
            let counts = Rc::clone(&applied_at);
            let clock = group.replica(follower).0.platform.clock().clone();
            let count = move |_, _: &_, _: &_| *counts.borrow_mut().entry(clock.now()).or_insert(0) += 1;
            group.replica(follower).observe_applied(Box::new(count));
            group.until_equal().await;
            let counts: Vec<usize> = applied_at.take().into_values().collect();
            assert!(counts.iter().sum::<usize>() >= COUNT, "{counts:?}");
            assert!(counts.iter().all(|count| *count <= SLICE_ENTRIES + STEP_ENTRIES), "{counts:?}");
            assert_eq!(group.replica(follower).term(), term);
        });
    }
}

#[test]
fn follower_that_dies_between_two_slices_of_its_backlog_applies_each_entry_once() {
    story(MUCH_LOG, async |group| {
        let Roles { leader, follower } = group.roles().await;
        group.crash(follower);
        futures_util::future::join_all((0..4 * SLICE_ENTRIES).map(|_| group.write(1))).await;
        for slice_count in 1..=3 {
            group.start(follower).await;
            let applied = Rc::new(Notify::new());
            let observer = Rc::clone(&applied);
            group.replica(follower).observe_applied(Box::new(move |_, _, _| observer.notify_one()));
            let slices = || group.reached("follower has applied a slice of its backlog");
            let slices_before = slices();
            while slices() < slices_before + slice_count {
                applied.notified().await;
            }
            assert!(group.replica(follower).applied() < group.replica(leader).applied(), "a backlog is left");
            group.crash(follower);
        }
        group.start(follower).await;
        group.until_equal().await;
    });
}

#[test]
fn follower_whose_state_is_far_older_than_its_log_needs_no_snapshot() {
    story(MUCH_LOG, async |group| {
        let Roles { leader, follower } = group.roles().await;
        group.write(50).await;
        group.until_equal().await;
        group.crash(follower);
        group.write(50).await;
        group.sleep_ms(3000).await;
        group.start(follower).await;
        let oldest = group.replica(leader).0.core.borrow().mem.0.borrow().oldest_index();
        assert!(group.replica(follower).applied() < oldest, "it has crashed before a flush");
        group.until_equal().await;
        assert_eq!(group.reached("snapshot begins"), 0);
    });
}

#[test]
fn new_leader_keeps_the_log_for_the_old_one() {
    story(MUCH_LOG, async |group| {
        group.write(30).await;
        group.sleep_ms(3000).await;
        let old = group.roles().await.leader;
        group.crash(old);
        group.write(100).await;
        group.sleep_ms(3000).await;
        group.start(old).await;
        group.until_equal().await;
        assert_eq!(group.replica(old).snapshots_installed(), 0);
    });
}

#[test]
fn follower_that_was_down_for_too_long_gets_a_snapshot_in_pages() {
    story(2 * group::SEGMENT_BYTES, async |group| {
        let Roles { leader, follower } = leave_behind(group).await;
        assert!(group.archived(leader) <= 2);
        let largest = Rc::new(Cell::new(0));
        let seen = Rc::clone(&largest);
        group.tamper(move |_, reply| {
            if matches!(reply.answer, Answer::SnapshotRows(_)) {
                seen.set(seen.get().max(reply.payload.len()));
            }
        });
        group.start(follower).await;
        group.until_equal().await;
        assert_eq!(group.replica(follower).snapshots_installed(), 1);
        assert!(group.reached("snapshot page written") > 10 && largest.get() < 2 * PAGE_BYTES);
    });
}

#[test]
fn damaged_archive_costs_a_snapshot_and_nothing_else() {
    story(MUCH_LOG, async |group| {
        let Roles { leader, follower } = leave_behind(group).await;
        let file = group.archive(leader).swap_remove(5);
        group.disk_fault(leader, DiskFault::RotBit { file, offset: 100, bit: 1 });
        group.start(follower).await;
        group.until_equal().await;
        assert_eq!(
            (group.reached("old log entries cannot be read"), group.replica(follower).snapshots_installed()),
            (1, 1)
        );
    });
}

#[test]
fn slow_snapshot_under_load_is_needed_only_once_and_the_old_state_stays_meanwhile() {
    story(NO_LOG, async |group| {
        let Roles { leader, follower } = leave_behind(group).await;
        group.page_delay_ms.set(500);
        group.start(follower).await;
        group.until("the first page", || group.reached("snapshot page written") > 0).await;
        let before = group.replica(follower).state_hash().expect("hash");
        let term = group.replica(leader).term();
        let mut archived_max = 0;
        while group.replica(follower).snapshots_installed() == 0 {
            assert_eq!(group.replica(follower).state_hash().expect("hash"), before);
            archived_max = archived_max.max(group.archived(leader));
            group.write(1).await;
            group.sleep_ms(20).await;
        }
        group.until_equal().await;
        assert!(archived_max > 10, "the log was pinned");
        assert_eq!((group.replica(follower).snapshots_installed(), group.replica(leader).term()), (1, term));
    });
}

#[test]
fn snapshot_with_a_changed_or_malformed_page_is_discarded() {
    let changes: [fn(&mut Vec<u8>); 2] = [|page| page[4] ^= 1, |page| _ = page.pop()];
    for change in changes {
        story(NO_LOG, async move |group| {
            let follower = leave_behind(group).await.follower;
            let pages = Cell::new(0);
            group.tamper(move |_, reply| {
                if matches!(reply.answer, Answer::SnapshotRows(_)) && pages.replace(pages.get() + 1) == 3 {
                    let mut page = reply.payload.to_vec();
                    change(&mut page);
                    reply.payload = Bytes::from(page);
                }
            });
            group.start(follower).await;
            group.until_equal().await;
            assert_eq!((group.reached("snapshot begins"), group.reached("snapshot fetched")), (2, 1));
        });
    }
}

#[test]
fn lost_answers_do_not_restart_a_snapshot() {
    story(NO_LOG, async |group| {
        let follower = leave_behind(group).await.follower;
        let calls = Cell::new(0);
        group.tamper(move |request, reply| {
            let is_of_snapshot = is_streamed_offer(request) || matches!(request, Request::SnapshotRows(_));
            if is_of_snapshot && calls.replace(calls.get() + 1) % 2 == 1 {
                *reply = Reply::failed(class::RETRY, code::BUSY, "lost");
            }
        });
        group.start(follower).await;
        group.until_equal().await;
        assert_eq!(group.reached("snapshot begins"), 1);
    });
}

#[test]
fn receiver_without_room_refuses_and_the_leader_reports_it_until_there_is_room() {
    story(NO_LOG, async |group| {
        let Roles { leader, follower } = leave_behind(group).await;
        group.disk_fault(follower, DiskFault::RoomFor(8 << 20));
        group.start(follower).await;
        group.sleep_ms(30_000).await;
        let reported = group.replica(leader).members_without_room();
        assert!(
            matches!(&reported[..], [one] if one.address == group::address(follower) && one.lacking_bytes > 8 << 20)
        );
        assert!(group.reached("no room for a snapshot") < 10 && group.reached("snapshot begins") == 0);
        assert_eq!(group.replica(follower).stopped(), None);
        group.disk_fault(follower, DiskFault::Healthy);
        group.until_equal().await;
        assert_eq!(group.replica(leader).members_without_room(), []);
    });
}

#[test]
fn receiver_that_knows_no_streamed_offer_gets_the_counted_form() {
    story(NO_LOG, async |group| {
        let follower = leave_behind(group).await.follower;
        group.refuses.set(is_streamed_offer);
        group.tamper(|request, _| assert!(!matches!(request, Request::SnapshotRows(_))));
        group.start(follower).await;
        group.until_equal().await;
        assert_eq!(group.reached("snapshot is offered in the counted form"), 1);
        assert!(group.replica(follower).snapshots_installed() == 1 && group.reached("snapshot page written") > 10);
    });
}

#[test]
fn older_copy_of_the_log_from_before_a_snapshot_is_void() {
    story(NO_LOG, async |group| {
        let follower = leave_behind(group).await.follower;
        let older = group.disk_image(follower);
        group.start(follower).await;
        group.until_equal().await;
        assert_eq!(group.replica(follower).snapshots_installed(), 1);
        group.crash(follower);
        group.restore_log(follower, &older);
        group.start(follower).await;
        let replica = group.replica(follower);
        assert_eq!((1..replica.applied()).find_map(|index| replica.0.segments.first_index(index)), None);
        group.until_equal().await;
    });
}
