//! `bixi meta recover`: makes a new metadata group of one voter in the directories of a stopped node.
//!
//! ```text
//! prepare   choose the furthest source; refuse while a leader answers or another node has more
//! mark      from here on no server starts on these directories
//! build     the new state, in place if the source is a replica of this node
//! announce  every node stores the new incarnation and sets its replica aside
//! unmark
//! ```
//!
//! After a crash at any step the same command starts over. Other nodes are not changed before the new state is durable.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use metaserver::backup::directory::Reach;
use metaserver::backup::restore::{Founder, found};
use metaserver::store::StateStore;
use platform::Platform;
use proto::disk::identity::Identity;
use proto::incarnation::{self as numbers, RECOVERIES_MAX};
use proto::level;
use proto::query::health::StoppedReplica;
use proto::rows::{DeviceClass, DiskRow};
use rpc::incarnation::Incarnation;
use rpc::peers::Peers;

use super::other_nodes::{NodeState, OtherNodes};
use super::sources::{Source, SourceKind, close};
use crate::directories::added::DirectoryList;
use crate::directories::bootstrap::open_data_dirs;
use crate::directories::identity::{self, DataDir};
use crate::directories::incarnation::{self, SET_ASIDE, UnfinishedRecovery};
use crate::directories::known_nodes::KnownNodes;
use crate::directories::naming::{NODE_FILE, Naming, NodeFile};
use crate::directories::{document, replica_files};
use crate::membership::founding;
use crate::membership::supervisor::StateEngine;
use crate::{NodeError, certificates};

pub struct RecoverOptions {
    /// The directories of this node, as its server gets them.
    pub dirs: Vec<PathBuf>,
    /// A backup, or the folder of a replica.
    pub from: Option<PathBuf>,
    /// Nodes that are not waited for.
    pub absent: Vec<String>,
    /// Whether a source with damaged log entries may be used up to the first damage.
    pub up_to_damage: bool,
    /// The log entry that is left out, with all that follow it.
    pub stop_before: Option<u64>,
    pub engine: Rc<dyn StateEngine>,
}

/// What an operator is asked to agree to.
#[derive(Clone, Debug)]
pub struct RecoveryPlan {
    pub source: PathBuf,
    pub is_backup: bool,
    /// The last entry that is recovered.
    pub reach: Reach,
    /// The last entry of the source. It is later than `reach` if entries are left out.
    pub source_end: Reach,
    /// Whether the source itself becomes the new state, and loses its log.
    pub is_in_place: bool,
    /// About the bytes that are copied; 0 for a replica that stays where it is.
    pub copied_bytes: u64,
    /// Whether the source predates an earlier recovery, so that all changes since that recovery are lost.
    pub undoes_recovery: bool,
    pub damage: Option<String>,
    /// The error of rows that stay unreadable.
    pub damaged_rows: Option<String>,
    pub incarnation: u64,
    /// The other nodes that answer, and those that do not.
    pub present: Vec<String>,
    pub absent: Vec<String>,
}

/// A recovery that is checked and has changed nothing yet. It holds the locks of the directories.
pub struct Recovery {
    pub plan: RecoveryPlan,
    node: StoppedNode,
    others: OtherNodes,
    source: Source,
    engine: Rc<dyn StateEngine>,
}

struct StoppedNode {
    platform: Platform,
    data_dirs: Vec<DataDir>,
    own: Identity,
    /// `None` for a standalone server.
    file: Option<NodeFile>,
    incarnation: u64,
    unfinished: Option<UnfinishedRecovery>,
}

impl Recovery {
    /// Checks and plans a recovery. Fails if there is no usable source, if the cluster needs no recovery, or if the
    /// recovery should be done on another node.
    pub async fn prepare(platform: &Platform, options: RecoverOptions) -> Result<Recovery, NodeError> {
        let mut node = StoppedNode::open(platform, &options.dirs).await?;
        let mut others = node.other_nodes(&options.absent).await;
        let mut states = node.check_cluster(&others).await?;
        let source = node.furthest_source(&options).await?;
        if let Some(damage) = source.damage.as_ref().filter(|_| !options.up_to_damage) {
            let text = format!("{damage}. Use another source, or say --up-to-damage to lose what follows");
            return Err(NodeError::conflict(text));
        }
        if let Some(why) = source.damaged_rows.as_ref().filter(|_| !options.up_to_damage) {
            return Err(NodeError::conflict(format!(
                "{why}. Recover on a node with a sound replica, or name a backup with --from. If there is neither, say \
                 --up-to-damage to go on with rows that cannot be read"
            )));
        }
        // An older program has kept no list of the nodes.
        if let SourceKind::Replica(replica) = &source.kind
            && node.add_nodes_of(&replica.disks()?, &mut others)
        {
            states = node.check_cluster(&others).await?;
        }
        let undoes_recovery = source.incarnation < node.incarnation_before() && !node.holds(&source);
        if !undoes_recovery {
            refuse_if_further(&others, &states, &source)?;
        }
        let incarnation = match &node.unfinished {
            Some(unfinished) => Some(unfinished.after),
            None => numbers::after([node.incarnation, source.incarnation], platform.clock().unix_ms()),
        };
        let too_many = || NodeError::conflict(format!("the metadata can be recovered {RECOVERIES_MAX} times at most"));
        let incarnation = incarnation.ok_or_else(too_many)?;
        let (absent, present) = states.keys().cloned().partition(|name| states[name] == NodeState::Silent);
        let plan = RecoveryPlan {
            source: source.path.clone(),
            is_backup: matches!(source.kind, SourceKind::Backup(_)),
            reach: source.selection.kept,
            source_end: source.selection.end,
            is_in_place: node.holds(&source),
            copied_bytes: if node.holds(&source) { 0 } else { source.bytes },
            undoes_recovery,
            damage: source.damage.clone(),
            damaged_rows: source.damaged_rows.clone(),
            incarnation,
            present,
            absent,
        };
        Ok(Recovery { plan, node, others, source, engine: options.engine })
    }

    /// Carries the plan out. `progress` is told the bytes that are copied.
    pub async fn run(mut self, progress: &dyn Fn(u64)) -> Result<(), NodeError> {
        let platform = self.node.platform.clone();
        let number = self.plan.incarnation;
        let target = self.make_room().await?;
        platform.cover("recovery has marked its directories");
        let raft_id = identity::random_id(&platform);
        let address = Naming::new(self.node.file.clone(), ("", "")).replica(raft_id);
        let store = self.restore(target, progress).await?;
        platform.cover("recovery has restored the state");
        let disks = found(&platform, &store, &Founder { incarnation: number, raft_id, address: &address }).await?;
        close(&platform, &store).await;
        self.source.close(&platform).await;
        platform.cover("recovery has made the new state");
        // The old group may have come back while the state was built.
        self.node.add_nodes_of(&disks, &mut self.others);
        let states = self.node.check_cluster(&self.others).await?;
        if !self.plan.undoes_recovery {
            refuse_if_further(&self.others, &states, &self.source)?;
        }
        self.node.install(target, raft_id, address, number).await?;
        platform.cover("recovery has raised the incarnation");
        let missed = self.others.announce(self.node.peers(number).await?).await;
        if !missed.is_empty() {
            let what = "did not store the new incarnation; it needs this version of bixi";
            return Err(not_heard(&missed, what));
        }
        platform.cover("recovery has told the nodes");
        self.node.mark(None).await
    }

    /// Marks the directories as being recovered, and sets all replicas aside except a source that is recovered in
    /// place. Returns the index of the directory for the new state.
    async fn make_room(&mut self) -> Result<usize, NodeError> {
        let node = &mut self.node;
        let own = node.data_dirs.iter().position(|data_dir| data_dir.disk.path() == self.source.path);
        let in_place = own.filter(|_| !self.source.is_log_alone);
        let suits_less = |data_dir: &DataDir| {
            (data_dir.device() != DeviceClass::Ssd, data_dir.identity.as_ref().is_none_or(|own| own.raft_id == 0))
        };
        let best = (0..node.data_dirs.len()).min_by_key(|index| suits_less(&node.data_dirs[*index]));
        for index in 0..node.data_dirs.len() {
            if node.is_half_copied(&node.data_dirs[index]).await? {
                node.data_dirs[index] = replica_files::without_replica(node.data_dirs[index].clone()).await?;
                replica_files::clear(&node.data_dirs[index]).await?;
            }
        }
        let from = in_place.is_none().then(|| self.source.path.clone());
        let before = node.incarnation_before();
        let after = self.plan.incarnation;
        node.mark(Some(UnfinishedRecovery { from, before, after })).await?;
        for (_, data_dir) in node.data_dirs.iter_mut().enumerate().filter(|(index, _)| Some(*index) != in_place) {
            incarnation::set_aside(data_dir, self.plan.incarnation).await?;
        }
        Ok(in_place.or(best).unwrap_or(0))
    }

    async fn restore(&self, target: usize, progress: &dyn Fn(u64)) -> Result<StateStore, NodeError> {
        let platform = &self.node.platform;
        let data_dir = &self.node.data_dirs[target];
        if let SourceKind::Replica(replica) = &self.source.kind
            && self.node.holds(&self.source)
        {
            replica.complete()?;
            return Ok(replica.store.clone());
        }
        let store = self.engine.open(platform, data_dir).await.map_err(NodeError::new)?.store;
        self.source.copy_to(platform, &store, progress).await.map_err(|error| {
            let path = data_dir.disk.path().display();
            NodeError::new(format!("{error}. If {path} has no room for the metadata, free some and run this again"))
        })?;
        Ok(store)
    }
}

impl StoppedNode {
    async fn open(platform: &Platform, dirs: &[PathBuf]) -> Result<StoppedNode, NodeError> {
        let (mut data_dirs, _) = open_data_dirs(platform, dirs, None).await?;
        let added = DirectoryList::read(&data_dirs).await?;
        data_dirs.extend(added.open(platform, &data_dirs).await);
        data_dirs.retain(|data_dir| data_dir.members.is_some() || data_dir.lacks_members);
        let Some(own) = data_dirs.first().and_then(|data_dir| data_dir.identity.clone()) else {
            return Err(NodeError::conflict(
                "none of these directories belongs to a cluster; give those of a node that is left",
            ));
        };
        if data_dirs.iter().flat_map(|data_dir| &data_dir.identity).any(|other| other.cluster != own.cluster) {
            return Err(NodeError::conflict("these directories belong to several clusters; give those of one node"));
        }
        if data_dirs[0].disk.read_file("process.json").await.is_ok_and(|found| found.is_some()) {
            return Err(NodeError::conflict("this is a directory of `bixi dev`, whose clusters cannot be recovered"));
        }
        let (incarnation, unfinished) = incarnation::of_node(&data_dirs).await?;
        for data_dir in &mut data_dirs {
            incarnation::adopt(data_dir, incarnation).await?;
            // The identity gives a replica up before its files move, and the vote state moves last.
            if let Some(unfinished) = &unfinished
                && data_dir.identity.as_ref().is_some_and(|own| own.raft_id == 0)
                && replica_files::left_over(data_dir).await?
            {
                incarnation::set_aside(data_dir, unfinished.after).await?;
            }
        }
        let file = NodeFile::find(&data_dirs).await?;
        Ok(StoppedNode { platform: platform.clone(), data_dirs, own, file, incarnation, unfinished })
    }

    /// The incarnation that is being left. An unfinished recovery may have stored its successor here already.
    fn incarnation_before(&self) -> u64 {
        self.unfinished.as_ref().map_or(self.incarnation, |unfinished| unfinished.before)
    }

    /// Returns a function that creates RPC clients which call with this incarnation number.
    async fn peers(&self, number: u64) -> Result<impl Fn() -> Peers + use<>, NodeError> {
        let platform = self.platform.clone();
        let cluster = self.own.cluster;
        let tls = match &self.file {
            Some(own) => Some(certificates::secured(
                cluster,
                &founding::certificates(&platform, &self.data_dirs, &own.name).await?,
            )?),
            None => None,
        };
        let secret = self.own.cluster_secret.to_vec();
        Ok(move || {
            Peers::in_incarnation(platform.clone(), cluster, secret.clone(), tls.clone(), Incarnation::new(number))
        })
    }

    async fn other_nodes(&self, absent: &[String]) -> OtherNodes {
        let Some(own) = &self.file else { return OtherNodes::default() };
        let mut addresses = KnownNodes::read(&self.data_dirs).await.nodes;
        addresses.remove(&own.name);
        OtherNodes { addresses, absent: absent.to_vec() }
    }

    /// Adds the nodes that a state knows. Returns whether one was new.
    fn add_nodes_of(&self, disks: &[DiskRow], others: &mut OtherNodes) -> bool {
        let (Some(own), known) = (&self.file, others.addresses.len()) else { return false };
        for (name, address) in KnownNodes::of(disks).nodes.into_iter().filter(|(name, _)| *name != own.name) {
            others.addresses.entry(name).or_insert(address);
        }
        others.addresses.len() > known
    }

    /// Asks the other nodes for their state. Fails if the cluster is still working, or if a node that was not declared
    /// absent is silent.
    async fn check_cluster(&mut self, others: &OtherNodes) -> Result<BTreeMap<String, NodeState>, NodeError> {
        let states = others.survey(self.peers(self.incarnation_before()).await?).await;
        let own_number = self.unfinished.as_ref().map(|unfinished| unfinished.after);
        let other_recovery = |state: &NodeState| match state {
            NodeState::Recovered(number) => Some(*number).filter(|number| Some(*number) != own_number),
            _ => None,
        };
        if let Some(number) =
            states.values().filter_map(other_recovery).max().filter(|number| *number > self.incarnation)
        {
            incarnation::store(&self.data_dirs, number).await?;
            self.mark(None).await?;
            return Err(NodeError::conflict(
                "the metadata was recovered on another node already; start this one with `bixi server`. If that group is \
                 lost too, run this again",
            ));
        }
        if let Some((name, _)) =
            states.iter().find(|(_, state)| **state == NodeState::Led || other_recovery(state).is_some())
        {
            // A node that has stored the new incarnation number would sooner or later stop the group that works again.
            if own_number == Some(self.incarnation) {
                return Err(NodeError::conflict(format!(
                    "the metadata works again on node {name}, but this recovery can no longer be taken back. Stop the nodes \
                     with a replica and recover on one of them; then run this again"
                )));
            }
            self.abandon().await?;
            return Err(NodeError::conflict(format!(
                "the metadata works on node {name} and needs no recovery; start this node with `bixi server`"
            )));
        }
        match &others.missed(&states)[..] {
            [] => Ok(states),
            missed => Err(not_heard(missed, "does not answer")),
        }
    }

    /// Takes back what an unfinished recovery has done here. Its state must never be taken for a replica of the group.
    async fn abandon(&mut self) -> Result<(), NodeError> {
        if self.unfinished.is_none() {
            return Ok(());
        }
        for data_dir in &mut self.data_dirs {
            *data_dir = replica_files::without_replica(data_dir.clone()).await?;
        }
        self.mark(None).await
    }

    /// Chooses the most up-to-date source. A source that the operator names always wins if it is of another
    /// incarnation.
    async fn furthest_source(&self, options: &RecoverOptions) -> Result<Source, NodeError> {
        let platform = &self.platform;
        let engine = &*options.engine;
        let from = options.from.as_ref().or(self.unfinished.as_ref().and_then(|unfinished| unfinished.from.as_ref()));
        let from = from.map(|path| self.where_it_is_now(path));
        let mut best = None;
        if let Some(path) = from.filter(|path| self.data_dirs.iter().all(|data_dir| data_dir.disk.path() != *path)) {
            let named = Source::named(platform, engine, &path, self.own.cluster, options.stop_before).await?;
            if named.incarnation != self.incarnation_before() {
                return Ok(named);
            }
            best = Some(named);
        }
        let mut why = "none of these directories holds a replica of the metadata".to_owned();
        for data_dir in &self.data_dirs {
            if self.is_half_copied(data_dir).await? {
                continue;
            }
            let found =
                Source::replica_in(platform, engine, data_dir, options.stop_before).await.unwrap_or_else(|error| {
                    tracing::warn!(%error, "this replica is no source");
                    why = error.text;
                    None
                });
            let Some(found) = found else { continue };
            if let Some(why) = &found.damaged_rows {
                tracing::warn!(why, "any sound source is preferred to this replica, even an older one");
            }
            let is_better = best.as_ref().is_none_or(|best| found.is_as_good_as(best));
            if let Some(worse) = if is_better { best.replace(found) } else { Some(found) } {
                worse.close(platform).await;
            }
        }
        best.ok_or_else(|| {
            NodeError::conflict(format!("{why}; recover on a node that has one, or name a backup with --from"))
        })
    }

    /// An interrupted recovery from the log of a replica of this node may have set that replica aside already.
    fn where_it_is_now(&self, source: &Path) -> PathBuf {
        let is_moved = |data_dir: &DataDir| {
            data_dir.disk.path() == source && data_dir.identity.as_ref().is_some_and(|own| own.raft_id == 0)
        };
        match &self.unfinished {
            Some(unfinished) if unfinished.from.as_deref() == Some(source) && self.data_dirs.iter().any(is_moved) => {
                source.join(format!("{SET_ASIDE}{}", unfinished.after))
            }
            _ => source.to_owned(),
        }
    }

    /// Whether the source is recovered where it is.
    fn holds(&self, source: &Source) -> bool {
        !source.is_log_alone && self.data_dirs.iter().any(|data_dir| data_dir.disk.path() == source.path)
    }

    /// Whether what the directory holds is what an interrupted recovery was copying there. A replica has a vote state,
    /// and a whole copy is named in the identity.
    async fn is_half_copied(&self, data_dir: &DataDir) -> Result<bool, NodeError> {
        let was_copying = self.unfinished.as_ref().is_some_and(|unfinished| unfinished.from.is_some());
        let is_named = data_dir.identity.as_ref().is_some_and(|own| own.raft_id != 0);
        Ok(was_copying && !is_named && !replica_files::left_over(data_dir).await?)
    }

    async fn mark(&mut self, recovery: Option<UnfinishedRecovery>) -> Result<(), NodeError> {
        for data_dir in &self.data_dirs {
            incarnation::change(data_dir, |file| file.recovery.clone_from(&recovery)).await?;
        }
        self.unfinished = recovery;
        Ok(())
    }

    /// Makes the state in directory `target` the first replica of incarnation `number`.
    async fn install(&mut self, target: usize, raft_id: u64, address: String, number: u64) -> Result<(), NodeError> {
        let data_dir = &mut self.data_dirs[target];
        replica_files::remove_log(data_dir).await?;
        identity::begin_founding(data_dir).await?;
        let own = data_dir.identity.clone().ok_or_else(|| NodeError::new("directory without identity"))?;
        identity::write_identity(data_dir, Identity { raft_id, ..own }).await?;
        // This directory is updated first. Otherwise, after a crash, its state would be set aside with the old
        // replicas.
        incarnation::change(data_dir, |file| (file.number, file.of_replica) = (number, number)).await?;
        self.incarnation = number;
        for data_dir in &mut self.data_dirs {
            incarnation::adopt(data_dir, number).await?;
            *data_dir = identity::raised(data_dir.clone(), level::RECOVERY).await?;
            if let Some(file) = &self.file {
                let contacts = BTreeMap::from([(format!("{raft_id:016x}"), address.clone())]);
                document::write(&data_dir.disk, NODE_FILE, &NodeFile { contacts, ..file.clone() }).await?;
            }
        }
        Ok(())
    }
}

fn refuse_if_further(
    others: &OtherNodes,
    states: &BTreeMap<String, NodeState>,
    source: &Source,
) -> Result<(), NodeError> {
    let path = source.path.display();
    let present = || states.iter().filter(|(name, _)| !others.absent.contains(name));
    let is_further = |state: &NodeState| matches!(state, NodeState::Replica(end) if source.is_behind(*end));
    if let Some((name, _)) = present().find(|(_, state)| is_further(state)) {
        return Err(NodeError::conflict(format!(
            "node {name} has a replica that reaches further than {path}; stop that node and recover there"
        )));
    }
    for (name, state) in present() {
        if let NodeState::Stopped(StoppedReplica { dir, why, .. }) = state
            && !source.selection.reaches_the_stop()
        {
            return Err(NodeError::conflict(format!(
                "the replica in {dir} on node {name} does not run ({why}), and may reach further than {path}. Repair it, or stop \
                 that node and compare with --dry-run there. To give up what only that replica has, add --absent {name}"
            )));
        }
    }
    Ok(())
}

fn not_heard(names: &[String], what: &str) -> NodeError {
    let flags: Vec<String> = names.iter().map(|name| format!("--absent {name}")).collect();
    NodeError::conflict(format!(
        "node {} {what}. Start it and run this again; if it is lost or cannot be reached, add {}",
        names.join(", node "),
        flags.join(" ")
    ))
}
