//! Replica membership on one node: tracks the Raft group, starts or removes local replicas by the rule in `voters`, and
//! retires those that have left the group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::meta::{MetaClient, MetaError};
use platform::clock::Instant;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::ask;
use proto::rows::ReplicaFitness;
use rpc::peers::split_address;

use super::discovery::{ASKED_IN_TURN, ask_group};
use super::disks::Directories;
use super::facts::DiskFacts;
use super::replicas::Replicas;
use super::voters::{ClusterFacts, MembershipAction, step};
use crate::NodeError;
use crate::directories::document;
use crate::directories::identity::DataDir;
use crate::directories::known_nodes::KnownNodes;
use crate::directories::naming::{NODE_FILE, NodeFile};
use crate::directories::replica_files::left_over;

const PERIOD: Duration = Duration::from_secs(2);
/// A local replica that the group has not listed for this long has left it.
const UNLISTED_TIMEOUT: Duration = Duration::from_secs(30);

/// The worker that keeps this node's replicas in line with the placement rule.
pub struct ReplicaMembership {
    meta: MetaClient,
    replicas: Replicas,
    directories: Directories,
    file: NodeFile,
    /// Addresses of other nodes, from `--contact`.
    contacts: Vec<String>,
    /// What was last written to `nodes.json`.
    known_nodes: KnownNodes,
    /// The rounds in a row in which no replica has answered.
    silent_rounds: usize,
    has_waited: bool,
    /// Since when the rule has asked for a new replica here.
    needed: Option<Instant>,
    /// Local replicas that the group does not list, and since when.
    unlisted: BTreeMap<u64, Instant>,
}

impl Worker for ReplicaMembership {
    fn name(&self) -> String {
        "replica-membership".to_owned()
    }

    fn state(&self) -> String {
        let needed = if self.needed.is_some() { ", one more needed" } else { "" };
        format!("{} replicas on this node{needed}", self.replicas.servers().len())
    }

    async fn step(&mut self) -> StepResult {
        if std::mem::replace(&mut self.has_waited, true)
            && let Err(error) = self.reconcile().await
        {
            return Err(Problem::new("the membership of metadata replicas was not checked", error, PERIOD));
        }
        Ok(Next::After(PERIOD))
    }
}

impl ReplicaMembership {
    /// The worker for the node that `file` describes.
    pub fn new(
        meta: MetaClient,
        replicas: Replicas,
        directories: Directories,
        file: NodeFile,
        contacts: Vec<String>,
    ) -> Self {
        Self {
            meta,
            replicas,
            directories,
            file,
            contacts,
            known_nodes: KnownNodes::default(),
            silent_rounds: 0,
            has_waited: false,
            needed: None,
            unlisted: BTreeMap::new(),
        }
    }

    async fn reconcile(&mut self) -> Result<(), NodeError> {
        let mut known: BTreeSet<String> = self.file.contacts().into_values().collect();
        known.extend(self.replicas.known().into_values().chain(self.contacts.iter().cloned()));
        // All nodes may have moved at once, and the contact given at startup may no longer know the group.
        known.extend(self.meta.addresses());
        if self.silent_rounds > 0 {
            // All replicas may have moved to other nodes while this one was cut off.
            let others = self.known_nodes.others(&self.file.name);
            let first = (self.silent_rounds - 1) * ASKED_IN_TURN % others.len().max(1);
            known.extend(others.iter().cycle().skip(first).take(ASKED_IN_TURN).cloned());
        }
        let end = ask_group(&self.meta, &known).await.inspect_err(|_| self.silent_rounds += 1)?;
        self.silent_rounds = 0;
        self.replicas.servers().iter().for_each(|server| server.replica().hear_of_members(&end));
        let group: BTreeMap<u64, String> = end.member_ids.iter().copied().zip(end.members).collect();
        self.learn(&group).await?;
        let DiskFacts { nodes, staying, gone, placed, voters_wanted, is_spread } = self.disk_facts().await?;
        let is_gone =
            |(id, address): &(&u64, &String)| gone.contains(&split_address(address).1) && !self.replicas.runs(**id);
        let gone = group.iter().filter(is_gone).map(|(id, _)| *id).collect();
        let disk_of = |address: &str| placed.get(&split_address(address).1);
        let fitness =
            group.iter().filter_map(|(id, address)| Some((*id, disk_of(address)?.replica_fitness()))).collect();
        let now_at = |address: String| disk_of(&address).map_or(address, |disk| disk.replica.clone());
        let group = group.into_iter().map(|(id, address)| (id, now_at(address))).collect();
        let facts = ClusterFacts {
            voters: end.voters.into_iter().collect(),
            gone,
            nodes,
            group,
            fitness,
            voters_wanted,
            is_spread,
        };
        self.retire_unlisted(&facts).await?;
        let now = self.meta.platform().clock().now();
        match step(&facts, &self.file.internal) {
            MembershipAction::Nothing => self.needed = None,
            MembershipAction::Begin(wait) => {
                let since = *self.needed.get_or_insert(now);
                // Wait until a replica that was started earlier has joined.
                let are_in =
                    self.replicas.servers().iter().all(|one| facts.group.contains_key(&one.replica().raft_id()));
                if now.saturating_since(since) >= wait && are_in {
                    self.needed = None;
                    self.begin(&facts, &staying).await?;
                }
            }
            MembershipAction::Leave(raft_id) => {
                tracing::warn!(replica = format!("{raft_id:x}"), "a replica of the metadata leaves: there are enough");
                if self.replicas.servers().iter().any(|one| one.replica().raft_id() == raft_id) {
                    return self.directories.remove_replica(&self.replicas, raft_id).await;
                }
                self.meta.leave_replica(raft_id).await.map_err(|error| NodeError::new(error.to_string()))?;
            }
        }
        Ok(())
    }

    /// Remembers where replicas are, for the next start too.
    async fn learn(&mut self, group: &BTreeMap<u64, String>) -> Result<(), NodeError> {
        self.meta.set_addresses(group.values().chain(&self.contacts).cloned().collect());
        let contacts = group.iter().map(|(id, address)| (format!("{id:016x}"), address.clone())).collect();
        if self.file.contacts == contacts {
            return Ok(());
        }
        self.file.contacts = contacts;
        for data_dir in self.directories.data_dirs() {
            // A dead disk must not stop the others, nor the replacement of its replica.
            if document::read::<NodeFile>(&data_dir.disk, NODE_FILE).await.is_ok_and(|held| held.is_some())
                && let Err(error) = document::write(&data_dir.disk, NODE_FILE, &self.file).await
            {
                tracing::warn!(%error, "this directory does not know where the metadata is now");
            }
        }
        Ok(())
    }

    async fn disk_facts(&mut self) -> Result<DiskFacts, NodeError> {
        let failed = |error: MetaError| NodeError::new(error.to_string());
        let cluster = self.meta.query(ask::Cluster).await.map_err(failed)?.unwrap_or_default();
        let disks = self.meta.query(ask::Disks).await.map_err(failed)?;
        let known_nodes = KnownNodes::of(disks.iter().map(|disk| &disk.row));
        if known_nodes != self.known_nodes {
            known_nodes.write(&self.directories.data_dirs()).await;
            if let Some(state_dir) = self.directories.state_dir() {
                known_nodes.keep_outside(self.meta.platform(), state_dir, &self.file.name).await;
            }
            self.known_nodes = known_nodes;
        }
        Ok(DiskFacts::of(&cluster, disks))
    }

    /// Starts a replica in the best free directory. If a replica is being moved, the directory must be as suitable as
    /// the one that the placement rule has assumed.
    async fn begin(&self, facts: &ClusterFacts, staying: &BTreeMap<u64, ReplicaFitness>) -> Result<(), NodeError> {
        let _one = self.directories.changing().await;
        let counted_on =
            facts.nodes.iter().find(|node| node.address == self.file.internal).and_then(|own| own.best_free);
        let is_move = facts.group.len() >= facts.voters_wanted;
        let fitness_if_free = |data_dir: &DataDir| {
            let own = data_dir.identity.as_ref().filter(|own| own.raft_id == 0)?;
            staying.get(&own.store.0).copied().filter(|fitness| !is_move || Some(*fitness) == counted_on)
        };
        let mut free = self.directories.data_dirs();
        free.retain(|data_dir| fitness_if_free(data_dir).is_some());
        free.sort_by_key(fitness_if_free);
        for data_dir in free {
            if left_over(&data_dir).await? {
                continue;
            }
            let begun = self.replicas.start_in(&data_dir, 0, facts.group.clone()).await?;
            tracing::warn!(dir = %data_dir.disk.path().display(), "a replica of the metadata begins here");
            self.directories.update(begun);
            return Ok(());
        }
        Err(NodeError::new("no directory here is free for a replica of the metadata until the next start"))
    }

    /// Retires local replicas that have left the group.
    async fn retire_unlisted(&mut self, facts: &ClusterFacts) -> Result<(), NodeError> {
        let now = self.meta.platform().clock().now();
        let mut servers = self.replicas.servers();
        // The group still lists its damaged predecessor, whose files are kept until the refill has ended.
        servers.retain(|server| {
            let replica = server.replica();
            replica.awaited_refill().is_none() || !facts.group.values().any(|address| address == replica.address())
        });
        let here: Vec<u64> = servers.iter().map(|server| server.replica().raft_id()).collect();
        self.unlisted.retain(|id, _| here.contains(id) && !facts.group.contains_key(id));
        for raft_id in here {
            if facts.group.contains_key(&raft_id) {
                continue;
            }
            let since = *self.unlisted.entry(raft_id).or_insert(now);
            if now.saturating_since(since) < UNLISTED_TIMEOUT {
                continue;
            }
            // Our view may be stale, so the removal goes through the leader, whose decision is final.
            self.directories.remove_replica(&self.replicas, raft_id).await?;
        }
        Ok(())
    }
}
