//! The terms of followers in a query take the place of a read barrier, proposals share messages, and a commit does not
//! wait for a follower's apply.

use std::cell::Cell;
use std::rc::Rc;

use futures_util::future::join_all;
use proto::meta::{CreateBucket, RegisterSession};
use proto::operations::{Ask, Body, Command, Query};
use proto::outcome::Registered;
use proto::query::{AskAll, AskObject, FollowerTerm};
use proto::rows::BucketKind;
use proto::service::Request;
use raft::prelude::MessageType;

use super::group::{Group, Roles, story};
use super::{MUCH_LOG, transport};

/// A leader that has passed a read barrier, and a follower.
async fn established(group: &Group) -> Roles {
    let roles = group.roles().await;
    group.replica(roles.leader).read_barrier().await.expect("it leads");
    roles
}

#[test]
fn one_follower_of_two_confirms_a_leader_that_has_read_in_its_term() {
    story(MUCH_LOG, async |group| {
        let Roles { leader, follower } = established(group).await;
        let replica = group.replica(leader);
        let terms = group.follower_terms(follower);
        assert!(replica.is_confirmed_by(&terms));
        assert!(!group.replica(follower % 3 + 1).is_confirmed_by(&terms), "it does not lead");
        let term = replica.term();
        for (raft_id, term) in [(follower, term - 1), (follower, term + 1), (leader, term), (9, term)] {
            assert!(!replica.is_confirmed_by(&[FollowerTerm { raft_id, term }]), "{raft_id} in {term}");
        }
        assert!(!replica.is_confirmed_by(&[]));
        replica.0.read_term.set(0);
        assert!(!replica.is_confirmed_by(&terms), "its state may lack what an earlier leader has committed");
    });
}

#[test]
fn only_confirmed_reads_of_flat_buckets_are_answered_without_the_followers() {
    story(MUCH_LOG, async |group| {
        let Roles { leader, follower } = established(group).await;
        let create = async |name: &str, kind: BucketKind| {
            let body =
                CreateBucket { name: name.into(), owner: "u".into(), kind: kind.into(), ..CreateBucket::default() };
            let command = Command { body: Some(Body::CreateBucket(body)), ..Command::default() };
            let bucket = group.replica(leader).propose(&command).await.expect("applied").bucket.expect("made").id;
            Ask::Object(AskObject { bucket, key: "k".into(), ..AskObject::default() })
        };
        let flat = create("flat", BucketKind::Flat).await;
        let tree = create("tree", BucketKind::Tree).await;
        let answers = async |ask: &Ask, follower_terms| {
            group.answers_at_once(leader, Query { ask: Some(ask.clone()), follower_terms, ..Query::default() }).await
        };
        let terms = group.follower_terms(follower);
        let cluster = Ask::Cluster(AskAll {});
        assert!(answers(&flat, Vec::new()).await && answers(&cluster, Vec::new()).await);
        group.refuses.set(|request| matches!(request, Request::Raft(_)));
        assert!(!answers(&flat, Vec::new()).await);
        assert!(!answers(&tree, terms.clone()).await);
        assert!(!answers(&cluster, terms.clone()).await);
        assert!(answers(&flat, terms).await);
    });
}

#[test]
fn no_follower_confirms_a_leader_that_was_replaced_without_its_knowledge() {
    story(MUCH_LOG, async |group| {
        let Roles { leader, follower } = established(group).await;
        let old = group.replica(leader);
        let others = [follower, follower % 3 + 1];
        // As if its process were paused: it neither ticks nor is called.
        group.crash(leader);
        let new = group.roles().await.leader;
        assert!(old.is_leader() && old.has_read() && new != leader);
        assert!(others.iter().all(|other| !old.is_confirmed_by(&group.follower_terms(*other))));
    });
}

#[test]
fn a_replica_that_has_stopped_or_is_recovering_confirms_nobody() {
    story(MUCH_LOG, async |group| {
        let Roles { follower, .. } = established(group).await;
        group.replica(follower).retire("the test is done with it");
        assert_eq!(group.follower_terms(follower), []);
        group.crash(follower);
        group.refuses.set(|request| matches!(request, Request::LogEnd(_)));
        group.start(follower).await;
        group.sleep_ms(1000).await;
        assert!(group.replica(follower).is_recovering());
        assert_eq!(group.follower_terms(follower), []);
        group.refuses.set(|_| false);
        group.until("it follows again", || !group.follower_terms(follower).is_empty()).await;
    });
}

#[test]
fn proposals_of_one_turn_travel_in_one_message_and_get_their_own_outcomes() {
    story(MUCH_LOG, async |group| {
        let Roles { leader, .. } = established(group).await;
        let longest = Rc::new(Cell::new(0));
        let seen = Rc::clone(&longest);
        group.tamper(move |request, _| {
            let Request::Raft(bytes) = request else { return };
            let messages = transport::split(bytes).into_iter().flatten();
            for append in messages.filter(|message| message.msg_type() == MessageType::MsgAppend) {
                seen.set(seen.get().max(append.entries.len()));
            }
        });
        let replica = group.replica(leader);
        let register = |nonce| {
            let body = Body::RegisterSession(RegisterSession {
                name: "test".into(),
                nonce,
                known_level: proto::level::CURRENT,
            });
            let command = Command { body: Some(body), ..Command::default() };
            let replica = &replica;
            async move { replica.propose(&command).await.expect("applied").read::<Registered>().id }
        };
        let sessions = join_all((1..=5).map(register)).await;
        assert!(sessions.is_sorted_by(|one, next| one < next), "{sessions:?}");
        assert_eq!(longest.get(), 5);
    });
}

#[test]
fn a_follower_applies_earlier_entries_while_it_writes_the_next() {
    story(MUCH_LOG, async |group| {
        let Roles { leader, follower } = established(group).await;
        let follower = group.replica(follower);
        let during_write = Rc::new(Cell::new(0));
        let state = Rc::downgrade(&follower.0);
        let count = Rc::clone(&during_write);
        follower.observe_applied(Box::new(move |_, _, _| {
            let is_writing = state.upgrade().is_some_and(|state| state.writing.get().is_some());
            count.update(|count| count + u32::from(is_writing));
        }));
        for nonce in 1..=20 {
            while follower.0.writing.get().is_some() {
                group.sleep_ms(1).await;
            }
            let body = Some(Body::RegisterSession(RegisterSession {
                name: "test".into(),
                nonce,
                known_level: proto::level::CURRENT,
            }));
            group.replica(leader).propose(&Command { body, ..Command::default() }).await.expect("applied");
        }
        // The follower learns of the remaining commits from heartbeats, when no write is under way.
        assert!(during_write.get() >= 10, "{}", during_write.get());
        group.until("it has applied all", || follower.applied() == group.replica(leader).applied()).await;
    });
}

#[test]
fn followers_in_the_leaders_process_take_its_changes_and_apply_only_what_they_have_missed() {
    story(MUCH_LOG, async |group| {
        group.shared_changes.replace(Some(Default::default()));
        for raft_id in 1..=3 {
            group.crash(raft_id);
            group.start(raft_id).await;
        }
        let Roles { follower, .. } = established(group).await;
        group.write(2).await;
        group.until_equal().await;
        let applied_count = Rc::new(Cell::new(0));
        let count = Rc::clone(&applied_count);
        group.replica(follower).observe_applied(Box::new(move |_, _, _| count.update(|count| count + 1)));
        group.write(10).await;
        group.until_equal().await;
        assert_eq!(applied_count.get(), 0);

        group.lose(move |_, to, _| (to == follower).then_some(super::group::Loss::Request));
        group.write(40).await;
        group.lose(|_, _, _| None);
        group.until_equal().await;
        assert!((1..40).contains(&applied_count.get()), "{}", applied_count.get());
    });
}
