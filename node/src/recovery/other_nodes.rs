//! The other nodes in a recovery: what they hold, and telling them the new incarnation.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use metaserver::consensus::salvage::LogPosition;
use proto::plans::LogEndRequest;
use proto::query::health::StoppedReplica;
use proto::service::{Answer, Request, code};
use rpc::call::CallError;
use rpc::peers::Peers;
use types::ids::StoreId;

use crate::membership::incarnation::ask_node;

/// How long to wait for a node that does not respond, in the survey and (next constant) when it is told the new
/// incarnation. A node without a leader exits and is restarted, and a node that learns of a new incarnation reopens its
/// directories.
const SURVEY_PATIENCE: Duration = Duration::from_secs(10);
const STORE_PATIENCE: Duration = Duration::from_secs(60);
/// Even an idle leader adds an entry to the log within this time.
const IDLE_ENTRY_PERIOD: Duration = Duration::from_secs(12);
/// A replica without a leader may be in the middle of an election, which takes less than this.
const ELECTION_PATIENCE: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(250);
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct OtherNodes {
    /// Name to HOST:PORT.
    pub addresses: BTreeMap<String, String>,
    /// The names of the nodes that the operator has declared absent. They are asked once, and not waited for.
    pub absent: Vec<String>,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) enum NodeState {
    Silent,
    WithoutReplica,
    /// The node has a replica, whose log ends at this position.
    Replica(LogPosition),
    /// The node has a replica that does not run, so it cannot say where its log ends.
    Stopped(StoppedReplica),
    /// The node's replica is the leader, or follows a leader.
    Led,
    /// The node belongs to this higher incarnation of the cluster.
    Recovered(u64),
}

impl OtherNodes {
    /// Asks every node for its state. Each node gets an RPC client of its own from `peers`, because a client stops
    /// working when it hears of a higher incarnation.
    pub(super) async fn survey(&self, peers: impl Fn() -> Peers) -> BTreeMap<String, NodeState> {
        self.ask_each(peers, SURVEY_PATIENCE).await
    }

    /// Calls each node until it responds with the incarnation of `peers`, which shows that it has stored that number.
    /// Returns the nodes that did not respond so and were not declared absent.
    pub(super) async fn announce(&self, peers: impl Fn() -> Peers) -> Vec<String> {
        self.missed(&self.ask_each(peers, STORE_PATIENCE).await)
    }

    /// The silent nodes that are not absent.
    pub(super) fn missed(&self, states: &BTreeMap<String, NodeState>) -> Vec<String> {
        let silent = states.iter().filter(|(name, state)| **state == NodeState::Silent && !self.absent.contains(name));
        silent.map(|(name, _)| name.clone()).collect()
    }

    async fn ask_each(&self, peers: impl Fn() -> Peers, patience: Duration) -> BTreeMap<String, NodeState> {
        let asks = self.addresses.iter().map(|(name, address)| {
            let peers = peers();
            async move {
                let clock = peers.platform().clock();
                let deadline = clock.now() + patience;
                loop {
                    let state = state_of(&peers, address).await;
                    if state != NodeState::Silent || self.absent.contains(name) || clock.now() >= deadline {
                        return (name.clone(), state);
                    }
                    clock.sleep(PAUSE).await;
                }
            }
        });
        join_all(asks).await.into_iter().collect()
    }
}

/// Finds out the state of a node. A node without a replica and one whose replica does not run give the same answer to the first
/// question, so a second one asks for stopped replicas. A replica that is set aside for a refill does not count, because that is
/// also the state of an emptied directory.
async fn state_of(peers: &Peers, address: &str) -> NodeState {
    let state = state_of_running_replica(peers, address).await;
    if state != NodeState::WithoutReplica {
        return state;
    }
    let Some(stopped) = stopped_replicas(peers, address).await else { return NodeState::Silent };
    stopped.into_iter().find(|replica| !replica.awaits_refill).map_or(state, NodeState::Stopped)
}

/// Returns `None` if the node does not answer. An older node refuses the question.
async fn stopped_replicas(peers: &Peers, address: &str) -> Option<Vec<StoppedReplica>> {
    let ask = Request::StoppedReplicas(Default::default());
    let called = peers.call(address, StoreId(0), peers.new_request(), ask, Bytes::new(), ASK_TIMEOUT).await;
    match called.map(|reply| reply.answer) {
        Ok(Answer::StoppedReplicas(stopped)) => Some(stopped.replicas),
        Err(CallError::Refused(failure)) if failure.code == code::BAD_REQUEST => Some(Vec::new()),
        _ => None,
    }
}

/// The replica may name a leader that is gone. A growing log proves that a leader exists, even if this node cannot reach it.
async fn state_of_running_replica(peers: &Peers, address: &str) -> NodeState {
    let clock = peers.platform().clock();
    let began = clock.now();
    let mut first_end = None;
    loop {
        let asked = ask_node(peers, address).await.map(|reply| reply.answer);
        let names_leader = match (peers.incarnation().superseded_by(), asked) {
            (Some(incarnation), _) => return NodeState::Recovered(incarnation),
            (_, Ok(Answer::MetaState(state))) if state.leader == state.raft_id => return NodeState::Led,
            (_, Ok(answer)) => matches!(answer, Answer::MetaState(state) if state.leader != 0),
            (_, Err(CallError::Refused(_))) => return NodeState::WithoutReplica,
            (_, Err(_)) => return NodeState::Silent,
        };
        let Some(end) = log_end(peers, address).await else { return NodeState::Silent };
        if end > *first_end.get_or_insert(end) {
            return NodeState::Led;
        }
        let patience = if names_leader { IDLE_ENTRY_PERIOD } else { ELECTION_PATIENCE };
        // A replica with an empty log takes no part in an election.
        if (end.index == 0 && !names_leader) || clock.now() >= began + patience {
            return NodeState::Replica(end);
        }
        clock.sleep(PAUSE).await;
    }
}

async fn log_end(peers: &Peers, address: &str) -> Option<LogPosition> {
    let ask = Request::LogEnd(LogEndRequest { raft_id: 0, last_index: 0 });
    match peers.call(address, StoreId(0), peers.new_request(), ask, Bytes::new(), ASK_TIMEOUT).await.ok()?.answer {
        Answer::LogEnd(end) => Some(LogPosition { term: end.last_term, index: end.last_index }),
        _ => None,
    }
}
