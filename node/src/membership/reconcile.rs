//! Replica membership on one node: tracks the Raft group, starts or removes local replicas by the rule in `voters`, and
//! retires those that have left the group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::meta::MetaClient;
use platform::clock::Instant;
use platform::worker::{Next, Worker};
use proto::ask;
use proto::query::DiskEntry;
use proto::rows::DiskState;
use rpc::peers::split_address;

use super::discovery::ask_group;
use super::disks::Directories;
use super::replicas::Replicas;
use super::voters::{ClusterFacts, MembershipAction, Node, step};
use crate::NodeError;
use crate::directories::document;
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
    has_waited: bool,
    /// Since when the rule has asked for a new replica here.
    needed: Option<Instant>,
    /// Local replicas that the group does not list, and since when.
    unlisted: BTreeMap<u64, Instant>,
}

/// PolicyContext derived from the cluster's disk rows.
struct Disks {
    nodes: Vec<Node>,
    /// Stores that are to stay in use.
    staying: BTreeSet<u64>,
    /// Replicas whose disks are no longer in use, by the number in their address.
    gone: BTreeSet<u64>,
    /// The current addresses of the other replicas, by the same number. The group may not have committed a move yet.
    placed: BTreeMap<u64, String>,
}

impl Worker for ReplicaMembership {
    fn name(&self) -> String {
        "replica-membership".to_owned()
    }

    fn state(&self) -> String {
        let needed = if self.needed.is_some() { ", one more needed" } else { "" };
        format!("{} replicas on this node{needed}", self.replicas.servers().len())
    }

    async fn step(&mut self) -> Next {
        if std::mem::replace(&mut self.has_waited, true)
            && let Err(error) = self.reconcile().await
        {
            tracing::debug!(%error, "the membership of metadata replicas was not checked");
        }
        Next::After(PERIOD)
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
        Self { meta, replicas, directories, file, contacts, has_waited: false, needed: None, unlisted: BTreeMap::new() }
    }

    async fn reconcile(&mut self) -> Result<(), NodeError> {
        let mut known: BTreeSet<String> = self.file.contacts().into_values().collect();
        known.extend(self.replicas.known().into_values().chain(self.contacts.iter().cloned()));
        // All nodes may have moved at once, and the contact given at startup may no longer know the group.
        known.extend(self.meta.addresses());
        let end = ask_group(&self.meta, &known).await?;
        self.replicas.servers().iter().for_each(|server| server.replica().hear_of_members(&end));
        let group: BTreeMap<u64, String> = end.member_ids.iter().copied().zip(end.members).collect();
        self.learn(&group).await?;
        let Disks { nodes, staying, gone, placed } = self.disks().await?;
        let runs = |id: u64| self.replicas.servers().iter().any(|one| one.replica().raft_id() == id);
        let is_gone = |(id, address): &(&u64, &String)| gone.contains(&split_address(address).1) && !runs(**id);
        let gone = group.iter().filter(is_gone).map(|(id, _)| *id).collect();
        let now_at = |address: String| placed.get(&split_address(&address).1).cloned().unwrap_or(address);
        let group = group.into_iter().map(|(id, address)| (id, now_at(address))).collect();
        let facts = ClusterFacts { voters: end.voters.into_iter().collect(), gone, nodes, group };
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
                    self.begin(&facts.group, &staying).await?;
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
            if document::read::<NodeFile>(&data_dir.disk, NODE_FILE).await?.is_some() {
                document::write(&data_dir.disk, NODE_FILE, &self.file).await?;
            }
        }
        Ok(())
    }

    async fn disks(&self) -> Result<Disks, NodeError> {
        let disks = self.meta.query(ask::Disks).await.map_err(|error| NodeError::new(error.to_string()))?;
        let (used, unused): (Vec<_>, Vec<_>) = disks.into_iter().partition(|disk| disk.row.state() == DiskState::In);
        let (mut nodes, mut staying): (BTreeMap<String, Node>, BTreeSet<u64>) = Default::default();
        let number = |disk: &DiskEntry| split_address(&disk.row.replica).1;
        let mut gone: BTreeSet<u64> = unused.iter().map(number).collect();
        gone.remove(&0);
        // A lost disk no longer counts once another one has its path.
        let place = |disk: &DiskEntry| (disk.row.address.clone(), disk.row.path.clone());
        let mut missed: BTreeSet<_> = unused.iter().filter(|disk| !disk.row.removed).map(place).collect();
        let mut placed = BTreeMap::new();
        for disk in used {
            gone.remove(&number(&disk));
            if number(&disk) != 0 {
                placed.insert(number(&disk), disk.row.replica.clone());
            }
            missed.remove(&place(&disk));
            let empty = Node { address: disk.row.address.clone(), alive: false, disks: 0, lost: 0 };
            let node = nodes.entry(disk.row.address).or_insert(empty);
            node.alive |= disk.alive;
            if !disk.row.draining {
                node.disks += 1;
                staying.insert(disk.row.store);
            }
        }
        for (address, _) in missed {
            if let Some(node) = nodes.get_mut(&address) {
                node.lost += 1;
            }
        }
        Ok(Disks { nodes: nodes.into_values().collect(), staying, gone, placed })
    }

    async fn begin(&self, group: &BTreeMap<u64, String>, staying: &BTreeSet<u64>) -> Result<(), NodeError> {
        let _one = self.directories.changing().await;
        for data_dir in self.directories.data_dirs() {
            let is_free =
                data_dir.identity.as_ref().is_some_and(|own| own.raft_id == 0 && staying.contains(&own.store.0));
            if !is_free || left_over(&data_dir).await? {
                continue;
            }
            let begun = self.replicas.start_in(&data_dir, 0, group.clone()).await?;
            tracing::warn!(dir = %data_dir.disk.path().display(), "a replica of the metadata begins here");
            self.directories.update(begun);
            return Ok(());
        }
        Err(NodeError::new("no directory here is free for a replica of the metadata until the next start"))
    }

    /// Retires local replicas that have left the group.
    async fn retire_unlisted(&mut self, facts: &ClusterFacts) -> Result<(), NodeError> {
        let now = self.meta.platform().clock().now();
        let here: Vec<u64> = self.replicas.servers().iter().map(|server| server.replica().raft_id()).collect();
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
