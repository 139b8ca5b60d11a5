//! Asks each machine directly whether it is there. Without a leader no heartbeats are collected, and the last list would
//! show the very machines whose loss stopped the metadata as working.

use std::time::Duration;

use admin_api::disks::DiskCondition;
use admin_api::machines::Machine;
use admin_api::overview::Level;
use bytes::Bytes;
use client::meta::MetaClient;
use futures_util::stream::{self, StreamExt as _};
use proto::service::Request;
use rpc::call::CallError;
use types::ids::StoreId;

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
