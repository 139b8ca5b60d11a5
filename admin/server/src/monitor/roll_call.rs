//! Asks each machine directly whether it is there. Without a leader no heartbeats are collected, and the last list would
//! show the very machines whose loss stopped the metadata as working.

use std::time::Duration;

use admin_api::disks::DiskCondition;
use admin_api::machines::Machine;
use admin_api::overview::Level;
use bytes::Bytes;
use client::meta::MetaClient;
use futures_util::stream::{self, StreamExt as _};
use proto::query::health::StoppedReplica;
use proto::service::{Answer, Request};
use rpc::call::{CallError, Reply};
use types::ids::StoreId;

use super::survey::Voter;

const TIMEOUT: Duration = Duration::from_secs(1);
const ASKED_AT_ONCE: usize = 256;

pub async fn correct(meta: &MetaClient, machines: &mut [Machine]) {
    let ask = async |machine: &mut Machine| {
        machine.answering = machine.name == meta.name() || answers(meta, machine).await;
        machine.awaited = false;
        if !machine.answering {
            machine.level = Level::Trouble;
            for one in machine.disks.iter_mut().filter(|one| one.disk.state.is_served()) {
                (one.level, one.disk.state) = (Level::Trouble, DiskCondition::Silent);
            }
        }
    };
    stream::iter(machines).for_each_concurrent(ASKED_AT_ONCE, ask).await;
}

/// The stopped replicas of the other machines that have a voter and answer, each with the name of its machine.
pub(super) async fn stopped_replicas(meta: &MetaClient, voters: &[Voter]) -> Vec<(String, StoppedReplica)> {
    let peers = meta.peers();
    let others = voters.iter().filter(|voter| voter.machine != meta.name());
    let addresses =
        std::collections::BTreeMap::from_iter(others.map(|voter| (&voter.machine, &voter.progress.address)));
    let ask = async |(machine, address): (&String, &String)| {
        let request = Request::StoppedReplicas(Default::default());
        let node = rpc::peers::split_address(address).0;
        match peers.call(node, StoreId(0), peers.new_request(), request, Bytes::new(), TIMEOUT).await {
            Ok(Reply { answer: Answer::StoppedReplicas(stopped), .. }) => {
                stopped.replicas.into_iter().map(|replica| (machine.clone(), replica)).collect()
            }
            _ => Vec::new(),
        }
    };
    futures_util::future::join_all(addresses.into_iter().map(ask)).await.concat()
}

/// Whether a machine responds to a request; a refusal counts as a response. Merely connecting would prove nothing,
/// because a stopped process still accepts connections.
async fn answers(meta: &MetaClient, machine: &Machine) -> bool {
    let peers = meta.peers();
    let request = match machine.disks.is_empty() {
        true => Request::MetaState(Default::default()),
        false => Request::Read(Default::default()),
    };
    let called = peers.call(&machine.address, StoreId(0), peers.new_request(), request, Bytes::new(), TIMEOUT).await;
    matches!(called, Ok(_) | Err(CallError::Refused(_)))
}
