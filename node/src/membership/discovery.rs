//! Finds the members of the metadata's Raft group by asking known addresses.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use client::meta::MetaClient;
use platform::worker::{Next, Worker};
use proto::plans::{LogEnd, LogEndRequest};
use proto::service::{Answer, Request};
use types::ids::StoreId;

use super::replicas::Replicas;
use crate::NodeError;

const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// The group's members, according to the responding replica with the highest applied index.
///
/// # Errors
/// No replica responds.
pub async fn ask_group(meta: &MetaClient, known: &BTreeSet<String>) -> Result<LogEnd, NodeError> {
    let peers = meta.peers();
    let asks = known.iter().map(|address| async move {
        let ask = Request::LogEnd(LogEndRequest { raft_id: 0, last_index: 0 });
        let called = peers.call(address, StoreId(0), peers.new_request(), ask, Bytes::new(), ASK_TIMEOUT).await;
        match called.map(|reply| reply.answer) {
            Ok(Answer::LogEnd(end)) if !end.member_ids.is_empty() => Some(end),
            _ => None,
        }
    });
    let answers = futures_util::future::join_all(asks).await;
    let newest = answers.into_iter().flatten().max_by_key(|end| end.applied);
    newest.ok_or_else(|| NodeError::new("no metaserver replica answers"))
}

/// Gives the metadata client the group's addresses during startup, when the node may know no replica that can lead.
pub struct GroupDiscovery {
    pub meta: MetaClient,
    pub replicas: Replicas,
    /// Addresses of other nodes.
    pub machines: BTreeSet<String>,
}

impl Worker for GroupDiscovery {
    fn name(&self) -> String {
        "group-discovery".to_owned()
    }

    fn state(&self) -> String {
        format!("asking {} nodes", self.machines.len())
    }

    async fn step(&mut self) -> Next {
        if self.machines.is_empty() {
            return Next::Done;
        }
        let mut known = self.machines.clone();
        known.extend(self.replicas.known().into_values());
        if let Ok(end) = ask_group(&self.meta, &known).await {
            self.meta.set_addresses(end.members.into_iter().chain(known).collect());
        }
        Next::After(Duration::from_secs(1))
    }
}
