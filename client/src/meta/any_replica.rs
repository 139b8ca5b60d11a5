//! Chooses the replica that answers this reactor's lookups while the leader is busy (docs/decisions/reads.md).
//!
//! A replica in the same process comes first. Without one, each reactor keeps to a replica that it has drawn at random. A replica that
//! fails is avoided for a while, and the lookup goes to the leader.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use platform::clock::Instant;
use proto::ask::View;
use proto::operations::Query;
use proto::service::{Answer, Request, code};
use rpc::call::{CallError, Reply};
use types::ids::StoreId;

use super::{CALL_TIMEOUT, MetaClient};

/// After this long the leader is asked instead. The call is only dropped, because a timeout of its own could close a connection
/// that commands use too.
const ANSWER_MAX: Duration = Duration::from_millis(500);
/// A replica that refuses costs a lookup little time, and may soon have caught up. A silent one costs `ANSWER_MAX`.
const AVOIDED_AFTER_REFUSAL: Duration = Duration::from_secs(1);
const AVOIDED_AFTER_SILENCE: Duration = Duration::from_secs(15);
/// The choice is made again this often, because leaders and members change.
const CHOICE_KEPT: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct ReplicaChoice {
    /// As the answer to the last lookup said.
    pub is_leader_busy: bool,
    /// `None` if lookups go to the leader all the same.
    chosen: Option<Rc<str>>,
    chosen_until: Instant,
    /// Until when each replica is avoided.
    avoided: BTreeMap<String, Instant>,
    drawn: Option<usize>,
}

impl MetaClient {
    /// `None` if the next lookup should go to the leader.
    pub(super) fn replica_for_lookups(&self) -> Option<Rc<str>> {
        let choice = &mut *self.0.replica_choice.borrow_mut();
        if !choice.is_leader_busy {
            return None;
        }
        let now = self.platform().clock().now();
        if now >= choice.chosen_until {
            choice.avoided.retain(|_, until| now < *until);
            choice.chosen = self.choose_replica(choice);
            choice.chosen_until = now + CHOICE_KEPT;
        }
        choice.chosen.clone()
    }

    /// `None` if the replica gives no answer.
    pub(super) async fn ask_any_replica(&self, replica: &str, query: Query) -> Option<Box<View>> {
        let peers = &self.0.peers;
        let clock = self.platform().clock();
        let body = Request::Query(Box::new(Query { is_for_any_replica: true, ..query }));
        let call = peers.call(replica, StoreId(0), peers.new_request(), body, Bytes::new(), CALL_TIMEOUT);
        let avoided_for = match clock.timeout(ANSWER_MAX, call).await {
            Ok(Ok(Reply { answer: Answer::View(view), .. })) => return Some(view),
            // The replica is sound, but only the leader answers this query.
            Ok(Err(error)) if error.is_code(code::CONFLICT) => return None,
            Ok(Err(CallError::Refused(_))) => AVOIDED_AFTER_REFUSAL,
            _ => AVOIDED_AFTER_SILENCE,
        };
        let mut choice = self.0.replica_choice.borrow_mut();
        choice.avoided.insert(replica.to_owned(), clock.now() + avoided_for);
        choice.chosen_until = Instant::default();
        None
    }

    fn choose_replica(&self, choice: &mut ReplicaChoice) -> Option<Rc<str>> {
        let peers = &self.0.peers;
        let leader = self.likely_leader();
        // On the leader's own reactor the usual way is the cheapest.
        if peers.is_local(&leader) {
            return None;
        }
        let addresses = self.0.addresses.borrow();
        let usable: Vec<&String> = addresses.iter().filter(|address| !choice.avoided.contains_key(*address)).collect();
        let own = usable.iter().filter(|address| peers.is_in_process(address)).max_by_key(|own| ***own == leader);
        let drawn = *choice.drawn.get_or_insert_with(|| self.platform().random().next_u64() as usize);
        own.or_else(|| usable.get(drawn % usable.len().max(1))).map(|address| Rc::from(address.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use platform::sim::{SimOptions, Simulation};
    use proto::ask;
    use proto::query::AskChunks;
    use proto::service::class;
    use rpc::call::Call;
    use rpc::peers::Peers;
    use types::ids::ClusterId;

    use super::*;

    /// A busy leader on another machine, and a follower in the client's process that refuses every lookup with `code`. Returns how
    /// often the follower is asked by ten lookups within a second, and then by one more after two seconds.
    fn asked_follower(code: u32) -> [usize; 2] {
        let simulation = Simulation::new(1, SimOptions::default());
        let peers = Peers::new(simulation.node("host"), ClusterId(1), b"secret".to_vec());
        let asked = Rc::new(RefCell::new(0));
        let counted = Rc::clone(&asked);
        let refuse = move |_: Call| -> futures_util::future::LocalBoxFuture<'static, Reply> {
            *counted.borrow_mut() += 1;
            Box::pin(std::future::ready(Reply::failed(class::ELSEWHERE, code, "not here")))
        };
        peers.register_local("follower", Rc::new(refuse));
        let leader = simulation.node("leader");
        let meta = MetaClient::new(peers, "host", vec!["leader:1".to_owned(), "follower".to_owned()]);
        let story = async move {
            let config = rpc::server::ServerConfig {
                cluster: ClusterId(1),
                secret: b"secret".to_vec(),
                tls: None,
                incarnation: Default::default(),
                revocations: Default::default(),
                refusal_log: Default::default(),
                budget: rpc::budget::Budget::new(1 << 20),
                slow: CALL_TIMEOUT,
                look_again: CALL_TIMEOUT,
            };
            let mut busy = View::default();
            busy.is_leader_busy = true;
            let answer = Reply::of(Answer::View(Box::new(busy)));
            let handler: rpc::call::Handler = Rc::new(move |_| Box::pin(std::future::ready(answer.clone())));
            let listener = leader.net().listen("leader:1").await.expect("the port is free");
            leader.tasks().spawn(rpc::server::serve(leader.clone(), listener, config, handler));
            let look_up = async || meta.query(ask::Chunks(AskChunks::default())).await.expect("the leader answers");
            for _ in 0..10 {
                look_up().await;
            }
            let at_first = asked.take();
            meta.platform().clock().sleep(AVOIDED_AFTER_REFUSAL * 2).await;
            look_up().await;
            [at_first, asked.take()]
        };
        simulation.run(story, Duration::from_secs(10)).expect("the story ends")
    }

    #[test]
    fn a_follower_that_lags_or_is_older_is_avoided_for_a_while_and_the_leader_answers() {
        assert_eq!(asked_follower(code::NOT_LEADER), [1, 1]);
    }

    #[test]
    fn a_query_that_only_the_leader_answers_does_not_count_against_a_follower() {
        assert_eq!(asked_follower(code::CONFLICT), [9, 1]);
    }
}
