//! The heartbeat: reports this process and its disks to the leader, and applies what the leader replies.

use std::time::Duration;

use client::meta::MetaClient;
use platform::worker::{Next, Problem, StepResult, Worker};
use rpc::peers::split_address;

use super::disks::Directories;
use crate::stores::registration::RegisteredDisks;

const PERIOD: Duration = Duration::from_secs(1);

pub struct Heartbeat {
    meta: MetaClient,
    disks: RegisteredDisks,
    directories: Option<Directories>,
    is_acknowledged: bool,
}

impl Heartbeat {
    /// For a client that keeps its session alive, and follows the replicas as they move to other machines.
    pub fn without_disks(meta: MetaClient) -> Heartbeat {
        Heartbeat { meta, disks: RegisteredDisks::default(), directories: None, is_acknowledged: false }
    }

    /// For a process with stores. It also registers new disks and closes removed ones.
    pub fn with_disks(meta: MetaClient, disks: RegisteredDisks, directories: Directories) -> Heartbeat {
        Heartbeat { meta, disks, directories: Some(directories), is_acknowledged: false }
    }
}

impl Worker for Heartbeat {
    fn name(&self) -> String {
        "heartbeat".to_owned()
    }

    fn state(&self) -> String {
        if self.is_acknowledged { "acknowledged" } else { "not acknowledged" }.to_owned()
    }

    async fn step(&mut self) -> StepResult {
        if let Err(error) = self.disks.register(&self.meta).await {
            tracing::warn!(%error, "a disk is not registered");
        }
        let reply = match &self.directories {
            Some(directories) => directories.heartbeat().await,
            None => self.meta.heartbeat(Vec::new()).await,
        };
        self.is_acknowledged = reply.is_ok();
        match (reply, &self.directories) {
            (Ok(ack), Some(directories)) => {
                directories.drop_removed(&ack.removed).await;
                directories.move_last_replica();
                directories.raise(ack.level).await;
                Ok(Next::After(directories.report_scarce_room(PERIOD).await))
            }
            (Ok(mut ack), None) => {
                // Inside a node, the node's own address without a replica's number leads to its stores.
                ack.replicas.retain(|address| split_address(address).1 != 0 || !self.meta.peers().is_local(address));
                self.meta.set_addresses(ack.replicas);
                Ok(Next::After(PERIOD))
            }
            (Err(error), _) => Err(Problem::new("the heartbeat was not acknowledged", error, PERIOD).without_backoff()),
        }
    }
}
