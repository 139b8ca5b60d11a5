//! The directories of a process: those it was started with, and those that were added while it ran.
//!
//! The file `directories` in every directory of the process lists the added ones; the highest generation counts. A
//! directory is in the list before its disk is registered, so that a crash in between is repaired by the next start;
//! one that was taken out of the pool leaves the list.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use chunkserver::service::not_served;
use client::meta::{MetaClient, MetaError};
use platform::Platform;
use platform::disk::Disk;
use proto::chunk::{AddDisk, DiskAdded};
use proto::disk::identity::Identity;
use proto::plans::HeartbeatAck;
use proto::service::{Answer, Failure, Request, class, code};
use rpc::call::{Handler, Reply};
use types::ids::StoreId;

use super::replicas::{ReplicaAction, Replicas};
use crate::NodeError;
use crate::certificates::identity_files::IdentityFiles;
use crate::directories::added::{DirectoryList, FILE};
use crate::directories::encryption::DiskPolicy;
use crate::directories::identity::{self, DataDir, Members, OpenError};
use crate::directories::mounts::KnownMounts;
use crate::directories::naming::Naming;
use crate::directories::state_dir::StateDir;
use crate::directories::{checked_json, copies, incarnation, replica_files};
use crate::stores::registration::{DiskLocation, RegisteredDisks};
use crate::stores::vitals::Vitals;
use crate::stores::{Stores, wait_until_open};

const CLOSE_POLL: Duration = Duration::from_millis(200);

/// What a process needs to open one more directory.
pub struct DirectoryContext {
    pub platform: Platform,
    pub stores: Stores,
    pub registered_disks: RegisteredDisks,
    pub meta: MetaClient,
    pub naming: Naming,
    /// The failure domain of all disks; `None` gives each disk its own.
    pub domain: Option<String>,
    /// The metaserver replicas of the process, if it may hold several.
    pub replicas: Option<Replicas>,
    /// The root key comes from `--root-key` and is not stored in the directories.
    pub is_root_key_given: bool,
    pub state_dir: Option<StateDir>,
    pub disk_policy: DiskPolicy,
}

struct SharedDirectories {
    parts: DirectoryContext,
    vitals: Vitals,
    own: Identity,
    members: Members,
    bases: Vec<Disk>,
    added: RefCell<DirectoryList>,
    data_dirs: RefCell<Vec<DataDir>>,
    /// Serializes changes, which would otherwise overwrite each other.
    changing: tokio::sync::Mutex<()>,
    /// A task of `move_last_replica` is running.
    moving: Cell<bool>,
}

/// The directories of a process. Cheap to clone.
#[derive(Clone)]
pub struct Directories(Rc<SharedDirectories>);

impl Directories {
    /// `bases` are the directories from the command line, and `added` is the list read from them. Fails unless at least
    /// one of `bases` belongs to a cluster.
    pub fn new(bases: &[DataDir], added: DirectoryList, parts: DirectoryContext) -> Result<Directories, NodeError> {
        let identity = bases.iter().find_map(|data_dir| Some((data_dir.identity.clone()?, data_dir.members.clone()?)));
        let (own, members) = identity.ok_or_else(|| NodeError::new("no directory belongs to a cluster"))?;
        let data_dirs = RefCell::new(bases.to_vec());
        let bases = bases.iter().map(|data_dir| data_dir.disk.clone()).collect();
        let added = RefCell::new(added);
        let changing = tokio::sync::Mutex::new(());
        let moving = Cell::new(false);
        let vitals = Vitals::new(parts.meta.clone(), parts.stores.service().clone());
        Ok(Directories(Rc::new(SharedDirectories {
            parts,
            vitals,
            own,
            members,
            bases,
            added,
            data_dirs,
            changing,
            moving,
        })))
    }

    /// Records directories from the list whose stores are already running.
    pub fn add_served(&self, data_dirs: &[DataDir]) {
        self.0.data_dirs.borrow_mut().extend(data_dirs.iter().cloned());
    }

    /// Serves directories that were added before this start.
    pub async fn serve_all(&self, data_dirs: &[DataDir]) {
        for data_dir in data_dirs {
            if let Err(error) = self.serve(data_dir).await {
                tracing::error!(%error, "this directory is not served; its chunks are read from the others");
            }
        }
    }

    async fn serve(&self, data_dir: &DataDir) -> Result<StoreId, NodeError> {
        let parts = &self.0.parts;
        self.is_of_cluster(data_dir)?;
        let id = parts.stores.start(data_dir).await?;
        let domain = parts.domain.clone().unwrap_or_else(|| parts.naming.domain(&id.to_string()));
        let raft_id = data_dir.identity.as_ref().map(|own| own.raft_id).filter(|raft_id| *raft_id != 0);
        let replica = raft_id.map(|raft_id| parts.naming.replica(raft_id));
        let replica = replica.unwrap_or_default();
        let naming = &parts.naming;
        let place = DiskLocation { node: &naming.node, domain: &domain, address: &naming.stores, replica: &replica };
        parts.registered_disks.add(id, &data_dir.disk, &place);
        self.0.data_dirs.borrow_mut().push(data_dir.clone());
        Ok(id)
    }

    /// Refuses a directory of another cluster. One without an identity passes.
    fn is_of_cluster(&self, data_dir: &DataDir) -> Result<(), NodeError> {
        if data_dir.identity.as_ref().is_some_and(|own| own.cluster != self.0.own.cluster) {
            let text =
                format!("{} belongs to another cluster; give an empty directory", data_dir.disk.path().display());
            return Err(NodeError::conflict(text));
        }
        Ok(())
    }

    /// Adds a directory to the pool and returns its disk number.
    async fn add(&self, path: &Path) -> Result<u64, NodeError> {
        let _one = self.0.changing.lock().await;
        if !path.is_absolute() {
            return Err(NodeError { text: format!("{} is not an absolute path", path.display()), exit: 2 });
        }
        let platform = &self.0.parts.platform;
        let served = self.data_dirs();
        let knowing = served.iter().map(|data_dir| data_dir.disk.path()).chain(self.state_dir().map(StateDir::path));
        KnownMounts::read(platform, knowing).await.check(platform, path).await?;
        self.disk_policy().check(platform, path).await?;
        let mut data_dir = identity::open(platform, path).await.map_err(|error| match error {
            OpenError::Disk(error) => error,
            OpenError::Refused(error) => NodeError::conflict(error.text),
        })?;
        if let Some(own) = &data_dir.identity
            && self.0.parts.registered_disks.serves(own.store)
        {
            return Err(NodeError::conflict(format!("{} is in the pool already", path.display())));
        }
        self.is_of_cluster(&data_dir)?;
        if data_dir.lacks_members {
            identity::write_members(&mut data_dir, &self.0.members).await?;
        }
        if data_dir.members.is_none() {
            data_dir.check_new()?;
            let own = &self.0.own;
            let fresh =
                identity::fresh(&self.0.parts.platform, own.cluster, own.cluster_secret, own.feature_level, false);
            identity::write_identity(&mut data_dir, fresh).await?;
            identity::write_members(&mut data_dir, &self.0.members).await?;
        }
        incarnation::adopt(&mut data_dir, self.0.parts.meta.peers().incarnation().own()).await?;
        if self.0.parts.replicas.is_some() {
            // The process must be able to start from this directory alone.
            let parts = &self.0.parts;
            IdentityFiles::of(&parts.platform, &self.data_dirs(), parts.is_root_key_given)
                .await
                .copy_to(&data_dir)
                .await?;
        }
        let path = data_dir.disk.path().to_owned();
        // The list is written first, because any heartbeat may register the store once it is served.
        let is_new = self.remember(&data_dir.disk).await?;
        let store = match self.serve(&data_dir).await {
            Ok(store) => store,
            Err(error) => {
                if is_new {
                    self.forget(&path).await;
                }
                return Err(error);
            }
        };
        KnownMounts::record(platform, &self.data_dirs(), self.state_dir()).await;
        let registered_disks = &self.0.parts.registered_disks;
        registered_disks.register(&self.0.parts.meta).await.map_err(|error| NodeError::new(error.to_string()))?;
        match registered_disks.disk_of(store) {
            Some(disk) => {
                wait_until_open(&self.0.parts.platform, self.0.parts.stores.service()).await;
                // Report the disk now, so that a drain that follows immediately can count on it.
                if let Err(error) = self.heartbeat().await {
                    tracing::debug!(%error, "the new disk is reported with the next heartbeat");
                }
                self.fill_replicas().await;
                Ok(disk)
            }
            None => {
                self.stop_serving(&data_dir.disk);
                self.forget(&path).await;
                let text =
                    format!("{} was removed from the pool; empty it so that it joins as a new disk", path.display());
                Err(NodeError::conflict(text))
            }
        }
    }

    /// Reports the disks to the leader, and tells the replicas here whether they should leave the leadership to others.
    pub async fn heartbeat(&self) -> Result<HeartbeatAck, MetaError> {
        let DirectoryContext { registered_disks, replicas, meta, .. } = &self.0.parts;
        let ack = self.0.vitals.heartbeat(&registered_disks.reported(), proto::level::CURRENT).await?;
        let sick_parts = meta.sick_parts().unwrap_or_default();
        let is_sick = |disk| sick_parts.own.verdicts.iter().any(|verdict| verdict.affects(meta.name(), disk));
        for server in replicas.iter().flat_map(Replicas::servers) {
            let replica = server.replica();
            let lacks_key = replicas.as_ref().is_some_and(Replicas::await_root_key);
            replica.set_sick(lacks_key || registered_disks.beside_replica(replica.address()).is_some_and(is_sick));
        }
        Ok(ack)
    }

    /// See [`Vitals::report_scarce_room`].
    pub async fn report_scarce_room(&self, pause: Duration) -> Duration {
        let disks = self.0.parts.registered_disks.reported();
        self.0.vitals.report_scarce_room(&disks, proto::level::CURRENT, pause).await
    }

    /// Durably records a raised feature level in every directory, so that older programs refuse the directory. Only
    /// then may its store write the formats of that level.
    pub async fn raise(&self, level: u64) {
        let is_behind = |data_dir: &DataDir| data_dir.identity.as_ref().is_some_and(|own| own.feature_level < level);
        if !self.0.data_dirs.borrow().iter().any(is_behind) {
            return;
        }
        let _one = self.0.changing.lock().await;
        for data_dir in self.data_dirs().into_iter().filter(is_behind) {
            match identity::raised(data_dir, level).await {
                Ok(data_dir) => {
                    self.0.parts.registered_disks.register_again();
                    if let Some(own) = &data_dir.identity {
                        self.0.parts.stores.service().raise_level(own.store, level);
                    }
                    self.update(data_dir);
                }
                Err(error) => tracing::warn!(%error, "the new feature level was not written to the directory"),
            }
        }
    }

    /// Stops serving removed disks and drops them from the list.
    pub async fn drop_removed(&self, disks: &[u64]) {
        for disk in disks {
            let Some(gone) = self.0.parts.registered_disks.remove(*disk) else { continue };
            tracing::info!(disk, dir = %gone.dir.path().display(), "this disk was removed, its directory is given \
                up");
            self.0.parts.stores.service().retire(gone.store);
            let _one = self.0.changing.lock().await;
            self.stop_serving(&gone.dir);
            self.forget(gone.dir.path()).await;
            self.spawn_replica_check();
            self.0.parts.platform.tasks().spawn(self.clone().close_when_unused(gone.dir));
        }
    }

    /// Lets go of a removed directory, so that it can be unmounted. A replica there writes until it has left the group.
    async fn close_when_unused(self, dir: Disk) {
        while self.0.parts.replicas.as_ref().is_some_and(|replicas| replicas.has_one_in(dir.path())) {
            self.0.parts.platform.clock().sleep(CLOSE_POLL).await;
        }
        dir.close();
    }

    pub fn disk_policy(&self) -> &DiskPolicy {
        &self.0.parts.disk_policy
    }

    pub fn state_dir(&self) -> Option<&StateDir> {
        self.0.parts.state_dir.as_ref()
    }

    /// Checks in the background whether a metadata replica must be replaced.
    pub fn spawn_replica_check(&self) {
        let this = self.clone();
        self.0.parts.platform.tasks().spawn(async move {
            let _one = this.0.changing.lock().await;
            this.fill_replicas().await;
        });
    }

    /// Checks in the background whether the last metadata replica must leave a draining directory, or a surplus replica
    /// must leave the group.
    pub fn move_last_replica(&self) {
        let Some(replicas) = self.0.parts.replicas.clone() else { return };
        if self.0.data_dirs.borrow().len() < 2 || !replicas.need_attention() || self.0.moving.replace(true) {
            return;
        }
        let this = self.clone();
        self.0.parts.platform.tasks().spawn(async move {
            if let Err(error) = this.move_a_step(&replicas).await {
                tracing::warn!(%error, "the metadata's replica does not move yet");
            }
            this.0.moving.set(false);
        });
    }

    /// Takes the lock only while a directory changes, because other tasks wait for it.
    async fn move_a_step(&self, replicas: &Replicas) -> Result<(), NodeError> {
        match replicas.next_step(&self.data_dirs()).await? {
            ReplicaAction::Nothing if replicas.lacks_one() => {
                let _one = self.0.changing.lock().await;
                self.fill_replicas().await;
            }
            ReplicaAction::Nothing => {}
            ReplicaAction::Begin(path) => {
                let _one = self.0.changing.lock().await;
                let data_dir = self.data_dirs().into_iter().find(|data_dir| data_dir.disk.path() == path);
                if let Some(data_dir) =
                    data_dir.filter(|data_dir| data_dir.identity.as_ref().is_some_and(|own| own.raft_id == 0))
                {
                    self.update(replicas.begin_in(&data_dir).await?);
                }
            }
            ReplicaAction::Leave(raft_id) => self.remove_replica(replicas, raft_id).await?,
        }
        Ok(())
    }

    /// Removes a local replica from the group. Its directory can take a new replica immediately or, if its files are
    /// still open, after the next start. Fails if the leader refuses, or if the disk fails.
    pub async fn remove_replica(&self, replicas: &Replicas, raft_id: u64) -> Result<(), NodeError> {
        let its = self.data_dirs().into_iter().find(|data_dir| replicas.raft_id_in(data_dir) == raft_id);
        let is_closed = replicas.leave_group(raft_id).await?;
        let _one = self.0.changing.lock().await;
        let is_its = |data_dir: &DataDir| its.as_ref().is_some_and(|its| its.disk.path() == data_dir.disk.path());
        let Some(data_dir) = self.data_dirs().into_iter().find(is_its) else { return Ok(()) };
        let data_dir = replica_files::without_replica(data_dir).await?;
        self.update(data_dir.clone());
        if is_closed { replica_files::clear(&data_dir).await } else { Ok(()) }
    }

    fn stop_serving(&self, disk: &Disk) {
        self.0.data_dirs.borrow_mut().retain(|data_dir| data_dir.disk.path() != disk.path());
        if let Some(replicas) = &self.0.parts.replicas {
            replicas.stop_in(disk.path());
        }
    }

    /// Starts replacements for replicas whose directories were removed.
    async fn fill_replicas(&self) {
        let Some(replicas) = &self.0.parts.replicas else { return };
        let data_dirs = self.0.data_dirs.borrow().clone();
        for started in replicas.fill(&data_dirs).await {
            self.update(started);
        }
    }

    /// A snapshot of the served directories. Hold `changing` while updating one.
    pub fn data_dirs(&self) -> Vec<DataDir> {
        self.0.data_dirs.borrow().clone()
    }

    /// Replaces the entry of a directory whose identity has changed.
    pub fn update(&self, data_dir: DataDir) {
        let mut data_dirs = self.0.data_dirs.borrow_mut();
        data_dirs.retain(|old| old.disk.path() != data_dir.disk.path());
        data_dirs.push(data_dir);
    }

    /// Locks the directories against other changes.
    pub async fn changing(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.0.changing.lock().await
    }

    /// Adds a directory to the list. Returns false if it is already listed or was on the command line.
    async fn remember(&self, new: &Disk) -> Result<bool, NodeError> {
        let mut added = self.0.added.borrow().clone();
        let path = new.path();
        if self.0.bases.iter().any(|base| base.path() == path) || added.added.iter().any(|other| other == path) {
            return Ok(false);
        }
        added.added.push(path.to_owned());
        self.write(added, Some(new)).await?;
        Ok(true)
    }

    async fn forget(&self, path: &Path) {
        let mut added = self.0.added.borrow().clone();
        let before = added.added.len();
        added.added.retain(|other| other != path);
        if added.added.len() < before
            && !self.data_dirs().is_empty()
            && let Err(error) = self.write(added, None).await
        {
            tracing::error!(%error, "the list of directories could not be written");
        }
    }

    /// Writes the list to the served directories and to `new`. Succeeds if at least one copy is durable.
    async fn write(&self, mut added: DirectoryList, new: Option<&Disk>) -> Result<(), NodeError> {
        added.generation += 1;
        let bytes = checked_json::encode(&added).map_err(|error| NodeError::new(error.to_string()))?;
        let mut written = 0;
        let mut last = String::new();
        // Every directory gets the list, because the next start may have any of them on its command line.
        let served = self.data_dirs().into_iter().map(|data_dir| data_dir.disk);
        for disk in served.chain(new.cloned()) {
            match copies::write(&disk, FILE, &bytes).await {
                Ok(()) => written += 1,
                Err(error) => last = format!("{}/{FILE}: {error}", disk.path().display()),
            }
        }
        if written == 0 {
            return Err(NodeError::new(last));
        }
        *self.0.added.borrow_mut() = added;
        Ok(())
    }

    /// Handles a request to add a directory.
    pub async fn answer(&self, ask: &AddDisk) -> Reply {
        match self.add(Path::new(&ask.path)).await {
            Ok(disk) => Reply::of(Answer::DiskAdded(DiskAdded { disk })),
            Err(error) => {
                let code = match error.exit {
                    2 => code::BAD_REQUEST,
                    4 => code::CONFLICT,
                    _ => code::OTHER,
                };
                Reply::of(Answer::Failed(Failure::new(class::GIVE_UP, code, error.text)))
            }
        }
    }
}

/// The handler of chunkserver requests on reactor 0.
pub fn chunk_handler(directories: &Directories) -> Handler {
    let this = directories.clone();
    let add_disk: Handler = Rc::new(move |call| {
        let this = this.clone();
        Box::pin(async move {
            match &call.body {
                Request::AddDisk(ask) => this.answer(ask).await,
                _ => not_served(),
            }
        })
    });
    directories.0.parts.stores.service().handler(&directories.0.parts.platform, add_disk)
}
