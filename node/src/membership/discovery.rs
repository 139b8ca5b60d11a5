//! Finds the members of the metadata's Raft group by asking known addresses.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use client::meta::MetaClient;
use platform::worker::{Next, StepResult, Worker};
use proto::plans::{LogEnd, LogEndRequest};
use proto::service::{Answer, Request};
use rpc::peers::split_address;
use types::ids::StoreId;

use super::replicas::Replicas;
use crate::NodeError;

const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for a query on behalf of another node, which itself waits for `ASK_TIMEOUT`.
const RELAY_TIMEOUT: Duration = Duration::from_secs(1);
/// How many of all other nodes are asked in one round.
pub(super) const ASKED_IN_TURN: usize = 8;

/// Returns the group's members, according to the responding replica with the highest applied index. Fails if no replica
/// responds.
pub async fn ask_group(meta: &MetaClient, known: &BTreeSet<String>) -> Result<LogEnd, NodeError> {
    newest_answer(meta, known, ASK_TIMEOUT).await.ok_or_else(|| NodeError::new("no metaserver replica answers"))
}

/// Finds the group's members for another node, when this node has no replica itself. The asking node may have been down
/// while all replicas that it knew moved away.
pub(super) async fn relay_group(meta: &MetaClient) -> Option<LogEnd> {
    // Only replicas are asked, not nodes, so the question is never passed on twice.
    let replicas = meta.addresses().into_iter().filter(|address| split_address(address).1 != 0).collect();
    // No replica is at this node's address, so the answer names none.
    Some(LogEnd { raft_id: 0, ..newest_answer(meta, &replicas, RELAY_TIMEOUT).await? })
}

async fn newest_answer(meta: &MetaClient, known: &BTreeSet<String>, timeout: Duration) -> Option<LogEnd> {
    let peers = meta.peers();
    let asks = known.iter().map(|address| async move {
        let ask = Request::LogEnd(LogEndRequest { raft_id: 0, last_index: 0 });
        let called = peers.call(address, StoreId(0), peers.new_request(), ask, Bytes::new(), timeout).await;
        match called.map(|reply| reply.answer) {
            Ok(Answer::LogEnd(end)) if !end.member_ids.is_empty() => Some(end),
            _ => None,
        }
    });
    let answers = futures_util::future::join_all(asks).await;
    answers.into_iter().flatten().max_by_key(|end| end.applied)
}

/// Gives the metadata client the group's addresses during startup, when the node may know no replica that can lead.
pub struct GroupDiscovery {
    pub meta: MetaClient,
    pub replicas: Replicas,
    /// Addresses of other nodes.
    pub machines: BTreeSet<String>,
    /// All other nodes, of which a few are asked in each round. After a recovery the replicas may be on any of them.
    pub in_turn: VecDeque<String>,
}

impl Worker for GroupDiscovery {
    fn name(&self) -> String {
        "group-discovery".to_owned()
    }

    fn state(&self) -> String {
        format!("asking {} nodes", self.machines.len())
    }

    async fn step(&mut self) -> StepResult {
        // A founder that stopped right after others began to vote knows them only from its own replica.
        let mut known = self.machines.clone();
        known.extend(self.replicas.known().into_values());
        self.in_turn.rotate_left(ASKED_IN_TURN.min(self.in_turn.len()));
        let asked = known.iter().chain(self.in_turn.iter().take(ASKED_IN_TURN)).cloned().collect();
        if let Ok(end) = ask_group(&self.meta, &asked).await {
            // The group may still list this node's replicas at an old address.
            known.extend(self.replicas.servers().iter().map(|server| server.replica().address().to_owned()));
            self.meta.set_addresses(end.members.into_iter().chain(known).collect());
        }
        Ok(Next::After(Duration::from_secs(1)))
    }
}
