//! The metaserver replicas of a process that holds several: when the directory of one is removed,
//! another directory takes its place. One that cannot be spared moves before its directory is removed.
//!
//! The new replica asks the group to be let in, learns, and then votes (`metaserver/src/consensus`,
//! `membership`); the old one leaves in the same change. Its number is in the directory's identity
//! before it starts, so that a crash in between is mended by the next start.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use client::meta::{MetaClient, MetaError};
use metaserver::server::MetaServer;
use metaserver::server::keyring::Keyring;
use platform::Platform;
use proto::query::{Ask, AskAll};
use proto::rows::DiskState;
use rpc::peers::{Peers, split_address};

use super::cluster::Naming;
use super::identity::{self, Home};
use super::metas::{Group, KeptReplica, Start};
use super::tend::left_over;
use super::{NodeError, chunks::Announced};

/// Where the replica of a Raft id is reached within its process.
pub fn local(raft_id: u64) -> String {
    format!("local-meta-{raft_id:016x}")
}

/// How often a replica in a removed directory tries to leave the group, and the pause between.
const LEAVE_TRIES: u32 = 100;
const LEAVE_PAUSE: Duration = Duration::from_secs(3);

/// How long a replica that has left may take to end, and the pause between two looks.
const LET_GO: Duration = Duration::from_secs(20);
/// As many as a process has with three directories or more.
const REPLICAS: usize = 3;
const LET_GO_PAUSE: Duration = Duration::from_millis(50);

/// What is to be done so that the last replica of the metadata is where it can stay.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// It is.
    Nothing,
    /// Another one begins in this directory.
    Begin(PathBuf),
    /// This one leaves.
    Leave(u64),
}

struct Inner {
    platform: Platform,
    peers: Peers,
    meta: MetaClient,
    announced: Announced,
    naming: Naming,
    /// How many the process is to hold if it has the directories; none for itself in a cluster of several nodes, where `tend` decides.
    wanted: usize,
    keyring: Keyring,
    running: RefCell<Vec<KeptReplica>>,
}

/// The replicas. Cheap to clone.
#[derive(Clone)]
pub struct Replicas(Rc<Inner>);

impl Replicas {
    /// Those that run.
    pub fn new(
        peers: &Peers,
        meta: &MetaClient,
        announced: &Announced,
        naming: &Naming,
        running: Vec<KeptReplica>,
        keyring: Keyring,
    ) -> Replicas {
        Replicas(Rc::new(Inner {
            platform: meta.platform().clone(),
            peers: peers.clone(),
            meta: meta.clone(),
            announced: announced.clone(),
            naming: naming.clone(),
            wanted: if naming.is_reached() { 0 } else { REPLICAS },
            keyring,
            running: RefCell::new(running),
        }))
    }

    /// All that run.
    pub fn servers(&self) -> Vec<MetaServer> {
        self.0.running.borrow().iter().map(KeptReplica::server).collect()
    }

    /// The one that a call is meant for, by its Raft id or the number in its address, which it keeps when it begins a new life
    /// under another id; with 0 the one that leads, or any.
    pub fn addressed(&self, number: u64) -> Option<MetaServer> {
        let servers = self.servers();
        if number != 0 {
            let numbers =
                |server: &MetaServer| [server.replica().raft_id(), split_address(server.replica().address()).1];
            return servers.into_iter().find(|server| numbers(server).contains(&number));
        }
        servers.iter().find(|server| server.replica().is_leader()).or(servers.first()).cloned()
    }

    /// The Raft id of the replica in this directory, 0 = it has none.
    pub fn raft_id_in(&self, home: &Home) -> u64 {
        let running = self.0.running.borrow();
        let here = running.iter().find(|one| one.dir() == home.disk.path());
        let named = || home.identity.as_ref().map_or(0, |own| own.raft_id);
        here.map_or_else(named, |one| one.server().replica().raft_id())
    }

    /// Members of the group that replicas here know, by Raft id.
    pub fn known(&self) -> BTreeMap<u64, String> {
        let servers = self.servers();
        let newest = servers.iter().max_by_key(|server| server.replica().applied());
        newest.map(|server| server.replica().group()).unwrap_or_default()
    }

    /// Takes a replica that belongs to the group no more out of the process; answers its directory.
    pub fn take_out(&self, raft_id: u64, why: &str) -> Option<PathBuf> {
        let mut running = self.0.running.borrow_mut();
        let at = running.iter().position(|one| one.server().replica().raft_id() == raft_id)?;
        let gone = running.remove(at);
        gone.retire(why);
        Some(gone.dir().to_owned())
    }

    /// The replica in a directory that was removed stops; in a cluster of several nodes when it has left
    /// the group.
    pub fn stop_in(&self, dir: &Path) {
        if self.0.naming.is_reached() {
            let raft_id = {
                let running = self.0.running.borrow();
                running.iter().find(|one| one.dir() == dir).map(|one| one.server().replica().raft_id())
            };
            if let Some(raft_id) = raft_id {
                let this = self.clone();
                self.0.platform.tasks().spawn(async move { this.leave(raft_id).await });
            }
            return;
        }
        let mut running = self.0.running.borrow_mut();
        let gone = running.iter().position(|one| one.dir() == dir).map(|at| running.remove(at));
        if let Some(gone) = gone {
            gone.retire("its directory was removed");
        }
    }

    async fn leave(&self, raft_id: u64) {
        for _ in 0..LEAVE_TRIES {
            match self.0.meta.leave_replica(raft_id).await {
                Ok(()) => {
                    self.take_out(raft_id, "its directory was removed");
                    return;
                }
                Err(error) => tracing::warn!(%error, "the replica in the directory that was removed stays for now"),
            }
            self.0.platform.clock().sleep(LEAVE_PAUSE).await;
        }
    }

    /// Starts replicas in directories without one, in place of those whose directories were removed.
    /// Answers the directories as they are now.
    pub async fn fill(&self, homes: &[Home]) -> Vec<Home> {
        let mut begun = Vec::new();
        let mut gone = match self.gone().await {
            Ok(gone) => gone,
            Err(error) => {
                tracing::warn!(%error, "it is not known whether a metaserver replica is missing");
                return begun;
            }
        };
        for home in homes {
            let has_one = home.identity.as_ref().is_none_or(|own| own.raft_id != 0);
            if has_one || self.0.running.borrow().len() >= self.0.wanted {
                continue;
            }
            let Some(replaces) = gone.pop() else { break };
            let contacts = self.contacts();
            match self.start_in(home, replaces, contacts).await {
                Ok(home) => {
                    tracing::warn!(dir = %home.disk.path().display(), "a metaserver replica begins here");
                    begun.push(home);
                }
                Err(error) => tracing::error!(%error, "no metaserver replica begins here"),
            }
        }
        begun
    }

    /// Whether [`Replicas::next_step`] may find something to do.
    pub fn are_odd(&self) -> bool {
        !self.0.running.borrow().is_empty()
            && (self.known().len() < REPLICAS || self.has_too_many() || self.lacks_one())
    }

    /// A replica of the group does not run: its directory may have been removed, and [`Replicas::fill`] is to begin another one.
    pub fn lacks_one(&self) -> bool {
        !self.0.naming.is_reached() && self.0.running.borrow().len() < self.known().len()
    }

    /// One whose directory was not there was replaced, and came back. In a cluster of several nodes `tend` sees to it.
    fn has_too_many(&self) -> bool {
        !self.0.naming.is_reached() && self.known().len() > REPLICAS
    }

    /// Of more than three replicas one that does not run leaves, since each counts for the majority that is needed.
    /// The last replica of the metadata moves out of a directory that is drained, a step at a time: another one begins in a
    /// directory here that stays; once that one votes, the old one leaves. A crash between two steps leaves both, and so does
    /// who takes the drain back meanwhile: then one too many leaves as well, for two replicas need each other. A process that has got
    /// directories for three replicas begins those that it lacks, and one that has none for them any more forgets the replica of a
    /// removed directory before another directory goes.
    ///
    /// # Errors
    /// No leader in time.
    pub async fn next_step(&self, homes: &[Home]) -> Result<Step, NodeError> {
        let runs = |id: &u64| self.servers().iter().any(|server| server.replica().raft_id() == *id);
        if self.has_too_many() {
            let group = self.known();
            let leaving = group.keys().find(|id| !runs(id)).or_else(|| group.keys().last());
            return Ok(leaving.map_or(Step::Nothing, |id| Step::Leave(*id)));
        }
        let disks =
            self.0.meta.query(Ask::Disks(AskAll {})).await.map_err(|error| NodeError::new(error.to_string()))?;
        let row = |home: &Home| {
            let store = home.identity.as_ref().map(|own| own.store.0);
            disks.disks.iter().map(|disk| &disk.row).find(|row| Some(row.store) == store)
        };
        let stays = |home: &&Home| row(home).is_some_and(|row| row.state() == DiskState::In && !row.draining);
        let leaves = |home: &&Home| row(home).is_some_and(|row| row.draining && !row.removed);
        let raft_id = |home: &Home| self.raft_id_in(home);
        let group = self.known();
        let votes = |id: u64| self.servers().iter().any(|server| server.replica().voters().contains(&id));
        let holders = |of: &dyn Fn(&&Home) -> bool| -> Vec<u64> {
            homes.iter().filter(|home| of(home)).map(raft_id).filter(|id| group.contains_key(id)).collect()
        };
        let is_removed =
            |address: &String| disks.disks.iter().any(|disk| disk.row.removed && disk.row.replica == *address);
        let has_free = homes.iter().filter(stays).any(|home| raft_id(home) == 0);
        if !self.0.naming.is_reached() && !has_free && !holders(&leaves).is_empty() {
            // Nothing begins in the place of one whose directory was removed, and with it too few would be left.
            if let Some((dead, _)) = group.iter().find(|(id, address)| is_removed(address) && !runs(id)) {
                return Ok(Step::Leave(*dead));
            }
        }
        let is_settled = !group.is_empty() && group.keys().all(|id| votes(*id));
        let has_room = homes.iter().filter(stays).count() >= REPLICAS;
        let may_grow = !self.0.naming.is_reached() && is_settled && has_room;
        Ok(match (&holders(&leaves)[..], &holders(&stays)[..]) {
            ([old, ..], [other, ..]) if votes(*other) => Step::Leave(*old),
            ([], [_] | [_, _]) if may_grow && group.len() < REPLICAS => {
                for home in homes.iter().filter(stays).filter(|home| raft_id(home) == 0) {
                    if !left_over(home).await? {
                        return Ok(Step::Begin(home.disk.path().to_owned()));
                    }
                }
                Step::Nothing
            }
            // In a cluster of several nodes there may be more to come (`voters`).
            ([], [one, other]) if group.len() == 2 && !self.0.naming.is_reached() && votes(*one) && votes(*other) => {
                Step::Leave(*other)
            }
            ([_, ..], []) if homes.iter().filter(stays).all(|home| raft_id(home) == 0) => {
                let mut free = homes.iter().filter(stays);
                free.next().map_or(Step::Nothing, |home| Step::Begin(home.disk.path().to_owned()))
            }
            _ => Step::Nothing,
        })
    }

    /// Begins a replica beside those that there are.
    ///
    /// # Errors
    /// The disk.
    pub async fn begin_in(&self, home: &Home) -> Result<Home, NodeError> {
        if left_over(home).await? {
            return Err(NodeError::new(format!("{} still holds an earlier replica", home.disk.path().display())));
        }
        tracing::warn!(dir = %home.disk.path().display(), "a replica of the metadata begins here");
        self.start_in(home, 0, self.contacts()).await
    }

    /// Has a replica here leave the group. Answers whether nothing of it is open any more.
    ///
    /// # Errors
    /// The others do not let it go.
    pub async fn leave_for_good(&self, raft_id: u64) -> Result<bool, NodeError> {
        self.0.meta.leave_replica(raft_id).await.map_err(|error| NodeError::new(error.to_string()))?;
        let gone = {
            let mut running = self.0.running.borrow_mut();
            let at = running.iter().position(|one| one.server().replica().raft_id() == raft_id);
            at.map(|at| running.remove(at))
        };
        let Some(gone) = gone else { return Ok(false) };
        gone.retire("it has left the group");
        self.0.announced.has_no_replica(gone.server().replica().address());
        let clock = self.0.platform.clock();
        let deadline = clock.now() + LET_GO;
        while !gone.server().replica().let_go() {
            if clock.now() >= deadline {
                return Ok(false);
            }
            clock.sleep(LET_GO_PAUSE).await;
        }
        Ok(true)
    }

    /// Members whose directories were removed.
    async fn gone(&self) -> Result<Vec<u64>, MetaError> {
        let disks = self.0.meta.query(Ask::Disks(AskAll {})).await?.disks;
        let removed: BTreeSet<String> =
            disks.into_iter().filter(|entry| entry.row.removed).map(|entry| entry.row.replica).collect();
        let Some(server) = self.servers().into_iter().find(|server| server.replica().stopped().is_none()) else {
            return Ok(Vec::new());
        };
        let members = server.replica().group();
        Ok(members.into_iter().filter(|(_, address)| removed.contains(address)).map(|(id, _)| id).collect())
    }

    fn contacts(&self) -> BTreeMap<u64, String> {
        let address = |one: &KeptReplica| {
            let server = one.server();
            (server.replica().raft_id(), server.replica().address().to_owned())
        };
        self.0.running.borrow().iter().map(address).collect()
    }

    /// Begins a replica in a directory without one; it asks `contacts` to be let in.
    ///
    /// # Errors
    /// The disk.
    pub async fn start_in(
        &self,
        home: &Home,
        replaces: u64,
        contacts: BTreeMap<u64, String>,
    ) -> Result<Home, NodeError> {
        let platform = &self.0.platform;
        let Some(mut own) = home.identity.clone() else { return Err(NodeError::new("directory without identity")) };
        own.raft_id = identity::random_id(platform);
        let (raft_id, address, store) = (own.raft_id, self.0.naming.replica(own.raft_id), own.store);
        let mut home = home.clone();
        identity::begin_founding(&home).await?;
        identity::write_identity(&mut home, own).await?;
        let group = Group { contacts, replaces, ..Group::default() };
        let name = self.0.naming.replica_name(&format!("meta-{raft_id:x}"));
        let (peers, keyring) = (self.0.peers.clone(), self.0.keyring.clone());
        let (platform, at) = (platform.clone(), address.clone());
        let start = Start { platform, peers, home: home.clone(), name, address: at, group, keyring };
        let replica = KeptReplica::start(start).await?;
        crate::server::register_meta(&self.0.peers, &address, &replica);
        self.0.meta.add_address(&address);
        self.0.announced.has_replica(store, &address);
        self.0.running.borrow_mut().push(replica);
        Ok(home)
    }
}
