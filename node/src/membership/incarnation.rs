//! What a running node does about recoveries of the metadata: it looks for one at its start, stops when it hears of one,
//! and removes the old replicas when one is finished.

use std::time::Duration;

use bytes::Bytes;
use client::meta::MetaClient;
use futures_util::future::join_all;
use platform::worker::{Next, StepResult, Worker};
use proto::ask;
use proto::plans::MetaStateRequest;
use proto::service::Request;
use rpc::call::{CallError, Reply};
use rpc::peers::Peers;
use types::ids::StoreId;

use crate::NodeError;
use crate::directories::identity::DataDir;
use crate::directories::incarnation::{self, SET_ASIDE};

const ASK_TIMEOUT: Duration = Duration::from_secs(3);
const SUPERSEDED_POLL: Duration = Duration::from_millis(200);
const FINISHED_POLL: Duration = Duration::from_secs(10);

/// Asks a node for the state of its replica. Whatever it answers, both sides learn the other's incarnation.
pub async fn ask_node(peers: &Peers, address: &str) -> Result<Reply, CallError> {
    let ask = Request::MetaState(MetaStateRequest {});
    peers.call(address, StoreId(0), peers.new_request(), ask, Bytes::new(), ASK_TIMEOUT).await
}

/// Asks all other nodes for their incarnation, before a replica on this node votes. Nodes that missed a recovery may
/// still hold a majority of the old group.
pub async fn ask_all(peers: &Peers, addresses: &[String]) {
    join_all(addresses.iter().map(|address| ask_node(peers, address))).await;
}

/// Runs a node's `work`. `None` if the process has heard of a higher incarnation and has stored it: it must start again.
pub async fn unless_superseded<T>(
    peers: &Peers,
    data_dirs: &[DataDir],
    work: impl Future<Output = Result<T, NodeError>>,
) -> Result<Option<T>, NodeError> {
    let heard = async {
        while peers.incarnation().superseded_by().is_none() {
            peers.platform().clock().sleep(SUPERSEDED_POLL).await;
        }
    };
    let ended = tokio::select! {
        biased;
        () = heard => Ok(None),
        ended = work => ended.map(Some),
    };
    let Some(number) = peers.incarnation().superseded_by() else { return ended };
    tracing::warn!(incarnation = number, "the cluster's metadata was recovered; this node starts again");
    peers.platform().cover("node hears of a recovery");
    incarnation::store(data_dirs, number).await?;
    Ok(ended.unwrap_or(None))
}

/// Removes the replicas that were set aside, once the recovery is finished: shards that they name may be deleted then.
pub struct OldReplicaRemoval {
    pub meta: MetaClient,
    pub data_dirs: Vec<DataDir>,
}

impl Worker for OldReplicaRemoval {
    fn name(&self) -> String {
        "old-replica-removal".to_owned()
    }

    fn state(&self) -> String {
        "waiting for the recovery to be finished".to_owned()
    }

    async fn step(&mut self) -> StepResult {
        let cluster = self.meta.query(ask::Cluster).await.ok().flatten();
        if cluster.is_none_or(|cluster| cluster.keeps_shards_until_clock_ms.is_some()) {
            return Ok(Next::After(FINISHED_POLL));
        }
        for data_dir in &self.data_dirs {
            if let Err(error) = data_dir.disk.remove_folders(SET_ASIDE).await {
                tracing::warn!(%error, "a replica from before the recovery stays until the next start");
            }
        }
        Ok(Next::Done)
    }
}
