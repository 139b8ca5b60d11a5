//! Any replica answers a lookup once it is as new as the leader, and refuses it otherwise.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use platform::fault::DiskFault;
use proto::operations::{Ask, Query};
use proto::query::AskChunks;
use proto::service::Request;
use types::ids::StoreId;

use super::MUCH_LOG;
use super::group::{Group, Loss, Roles, address, story};

fn lookup() -> Query {
    Query { ask: Some(Ask::Chunks(AskChunks::default())), ..Query::default() }
}

async fn answers(group: &Group, raft_id: u64) -> bool {
    let peers = group.replica(raft_id).0.peers.clone();
    let body = Request::Query(Box::new(Query { is_for_any_replica: true, ..lookup() }));
    let address = address(raft_id);
    peers.call(&address, StoreId(0), peers.new_request(), body, Bytes::new(), Duration::from_secs(3)).await.is_ok()
}

#[test]
fn follower_answers_when_it_has_applied_what_was_acknowledged_and_waits_for_no_heartbeat() {
    story(MUCH_LOG, async |group| {
        let Roles { leader, follower } = group.roles().await;
        for _ in 0..20 {
            group.write(1).await;
            let asked = group.now();
            assert!(answers(group, follower).await);
            assert!(group.replica(follower).applied() >= group.replica(leader).applied());
            assert!(group.now() < asked + Duration::from_millis(5));
        }
    });
}

#[test]
fn lookups_that_arrive_together_share_their_question_to_the_leader() {
    story(MUCH_LOG, async |group| {
        let Roles { leader, follower } = group.roles().await;
        let questions = Rc::new(Cell::new(0));
        let counted = Rc::clone(&questions);
        group.tamper(move |request, _| counted.update(|count| count + u32::from(request.is_for_any_reactor())));
        for replica in [follower, leader] {
            assert!(join_all((0..50).map(|_| answers(group, replica))).await.into_iter().all(|has| has));
            assert_eq!(questions.take(), 1);
        }
    });
}

#[test]
fn follower_that_lacks_an_acknowledged_entry_refuses() {
    story(MUCH_LOG, async |group| {
        let Roles { follower, .. } = group.roles().await;
        group.lose(move |_, to, request| {
            (to == follower && matches!(request, Request::Raft(_))).then_some(Loss::Request)
        });
        assert!(answers(group, follower).await);
        group.write(1).await;
        assert!(!answers(group, follower).await);
    });
}

#[test]
fn leader_answers_with_one_follower_and_refuses_without_any() {
    story(MUCH_LOG, async |group| {
        let Roles { leader, follower } = group.roles().await;
        for silent in [follower, follower % 3 + 1] {
            group.lose(move |_, to, request| (to == silent && request.is_for_any_reactor()).then_some(Loss::Reply));
            assert!(answers(group, leader).await);
        }
        group.lose(|_, _, _| None);
        group.refuses.set(Request::is_for_any_reactor);
        assert!(!answers(group, leader).await, "older followers confirm nothing");
        assert!(!answers(group, follower).await, "an older leader names no index");
    });
}

#[test]
fn leader_does_not_answer_from_an_older_state_than_a_follower_has_shown() {
    story(MUCH_LOG, async |group| {
        let Roles { leader, follower } = group.roles().await;
        let confirmed = || Query { follower_terms: group.follower_terms(follower), ..lookup() };
        assert!(group.answers_at_once(leader, confirmed()).await);
        group.disk_fault(leader, DiskFault::SlowInParallel(Duration::from_millis(500)));
        let read = async {
            group.sleep_ms(20).await;
            assert!(answers(group, follower).await);
            assert!(group.replica(follower).applied() > group.replica(leader).applied());
            assert!(!group.answers_at_once(leader, confirmed()).await);
        };
        futures_util::future::join(group.write(1), read).await;
    });
}
