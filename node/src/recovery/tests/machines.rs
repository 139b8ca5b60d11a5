//! Simulated machines that run the storage of a server, with maps in place of RocksDB.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use chunkserver::store::config::StoreConfig;
use client::meta::MetaError;
use futures_util::future::LocalBoxFuture;
use metaserver::consensus::replica::Replica;
use metaserver::server::times::ServerTimes;
use metaserver::store::StateStore;
use metaserver::store::memory::MemoryStore;
use platform::Platform;
use platform::buffer::BLOCK;
use platform::fault::DiskFault;
use platform::sim::{SimOptions, Simulation};
use proto::disk::identity::Identity;
use proto::disk::log_record::LogRecord;
use proto::disk::vote_state::VoteState;
use proto::meta::CreateBucket;
use proto::operations::Body;
use proto::query::AskBucket;
use proto::query::health::StoppedReplica;
use proto::{ask, keys};
use types::ids::Partition;

use crate::NodeError;
use crate::directories::identity::DataDir;
use crate::membership::founding::{self, NodeOptions};
use crate::membership::supervisor::{OpenedState, ReplicaSettings, StateEngine};
use crate::recovery::recover::{RecoverOptions, Recovery};
use crate::startup::local_node::{LocalNode, NodeConfig};
use crate::startup::storage::Storage;
use crate::stores::StoreSettings;

const POINTER: &str = "state-current";
/// The directory that is damaged.
const DIR: &str = "/d0";

pub(super) struct Site {
    simulation: Simulation,
    pub(super) machines: Vec<Rc<Machine>>,
}

pub(super) struct Machine {
    simulation: Simulation,
    name: String,
    dirs: Vec<PathBuf>,
    /// By the content of a directory's `state-current`.
    states: RefCell<BTreeMap<Vec<u8>, MemoryStore>>,
    storage: RefCell<Option<Rc<Storage>>>,
    pub(super) refuses_to_open: Cell<bool>,
}

/// Tells a story on a standalone server, or on a cluster of several nodes. It has the bucket `first`.
pub(super) fn story(machine_count: usize, dir_count: usize, story: impl AsyncFnOnce(Rc<Site>) + 'static) {
    let simulation = Simulation::new(1, SimOptions::default());
    simulation.set_faults(false);
    let machine = |index| Machine {
        simulation: simulation.clone(),
        name: format!("n{index}"),
        dirs: (0..dir_count).map(|dir| format!("/d{dir}").into()).collect(),
        states: RefCell::default(),
        storage: RefCell::default(),
        refuses_to_open: Cell::new(false),
    };
    let machines = (0..machine_count).map(machine).map(Rc::new).collect();
    let site = Rc::new(Site { simulation: simulation.clone(), machines });
    let run = async move {
        site.found().await;
        story(site).await;
    };
    simulation.run(run, Duration::from_secs(3600)).expect("the story ends");
}

impl Site {
    async fn found(&self) {
        let first = &self.machines[0];
        for machine in &self.machines {
            let name = &machine.name;
            let options = NodeOptions { name: Some(name.clone()), internal: format!("{name}:1"), ..Default::default() };
            let platform = self.simulation.node(name);
            if !Rc::ptr_eq(machine, first) {
                let token = first.storage().node_service.clone().expect("a node").token(1).await.expect("a token");
                founding::join(&platform, &token, &machine.dirs, options).await.expect("it joins");
            } else if self.machines.len() > 1 {
                founding::init(&platform, &machine.dirs, options).await.expect("a cluster");
            }
            machine.start().await.expect("it starts");
        }
        if self.machines.len() > 1 {
            self.until("three replicas vote", || self.all_vote()).await;
            self.sleep(5).await;
        }
        first.create("first").await.expect("created");
    }

    /// Whether each machine has a replica, and all are voters of a group of three.
    pub(super) fn all_vote(&self) -> bool {
        let votes = |replica: &Replica| replica.voters().len() == 3 && replica.voters().contains(&replica.raft_id());
        self.machines
            .iter()
            .map(|machine| machine.storage().replicas.servers())
            .all(|servers| !servers.is_empty() && servers.iter().all(|server| votes(server.replica())))
    }

    pub(super) fn leader(&self) -> Rc<Machine> {
        let leads =
            |machine: &&Rc<Machine>| machine.storage().replicas.servers().iter().any(|one| one.replica().is_leader());
        Rc::clone(self.machines.iter().find(leads).expect("a leader"))
    }

    /// The leader's machine, and the two others.
    pub(super) fn by_role(&self) -> [Rc<Machine>; 3] {
        let leader = self.machines.iter().position(|machine| Rc::ptr_eq(machine, &self.leader())).expect("one of them");
        [0, 1, 2].map(|step| Rc::clone(&self.machines[(leader + step) % 3]))
    }

    fn describe(&self) -> Vec<String> {
        let running = self.machines.iter().filter_map(|machine| machine.storage.borrow().clone());
        running.map(|storage| format!("{:x?} {:?}", storage.replicas.known(), storage.replicas.stopped())).collect()
    }

    pub(super) async fn sleep(&self, seconds: u64) {
        self.simulation.platform().clock().sleep(Duration::from_secs(seconds)).await;
    }

    pub(super) async fn until(&self, what: &str, holds: impl Fn() -> bool) {
        let deadline = self.simulation.now() + Duration::from_secs(120);
        while !holds() {
            assert!(self.simulation.now() < deadline, "not in two minutes: {what}; {:#?}", self.describe());
            self.simulation.platform().clock().sleep(Duration::from_millis(20)).await;
        }
    }
}

impl Machine {
    pub(super) async fn start(self: &Rc<Machine>) -> Result<(), NodeError> {
        let platform = self.simulation.node(&self.name);
        let config = self.config();
        let starting = platform.tasks().spawn({
            let platform = platform.clone();
            async move {
                let (node, port) = LocalNode::open(&platform, &config).await?;
                let storage = Storage::start(&platform, &config, &node, port, &[]).await?;
                storage.register(&config, &node).await.map(|_| storage)
            }
        });
        let storage = starting.await.expect("the process lives").inspect_err(|_| self.crash())?;
        self.storage.replace(Some(Rc::new(storage)));
        Ok(())
    }

    fn config(self: &Rc<Machine>) -> NodeConfig {
        let store =
            StoreConfig { slot_size: 256 << 10, prewritten_slots: 2, reserve_bytes: 1 << 20, ..Default::default() };
        let replicas = ReplicaSettings::new(self.clone(), ServerTimes { echo_bytes: 64, ..ServerTimes::default() });
        NodeConfig {
            dirs: self.dirs.clone(),
            internal_addr: None,
            internal_listen: None,
            zone: None,
            rack: None,
            state_dir: None,
            contacts: Vec::new(),
            key_source: Default::default(),
            disk_policy: Default::default(),
            redundancy: None,
            stores: StoreSettings { config: store, scrub: None },
            replicas: ReplicaSettings { segment_size: 256 << 10, keep_entries: 20, ..replicas },
            call_bytes: 64 << 20,
        }
    }

    /// Cuts the power. Of the states only what was flushed is left.
    pub(super) fn crash(&self) {
        self.simulation.crash(&self.name);
        self.storage.take();
        self.states.borrow().values().for_each(|state| _ = state.crash(|_| 0));
    }

    pub(super) async fn restart(self: &Rc<Machine>) -> Result<(), NodeError> {
        self.crash();
        self.start().await
    }

    /// Starts the process again as far as it gets without a leader: it answers other nodes, and registers no disk.
    pub(super) async fn restart_without_a_leader(self: &Rc<Machine>) {
        self.crash();
        let platform = self.simulation.node(&self.name);
        let config = self.config();
        let starting = platform.clone().tasks().spawn(async move {
            let (node, port) = LocalNode::open(&platform, &config).await?;
            Storage::start(&platform, &config, &node, port, &[]).await
        });
        self.storage.replace(Some(Rc::new(starting.await.expect("the process lives").expect("it starts"))));
    }

    /// `bixi meta recover`.
    pub(super) async fn recover(self: &Rc<Machine>, up_to_damage: bool) -> Result<(), NodeError> {
        self.recover_without(&[], up_to_damage).await
    }

    /// `bixi meta recover --absent`.
    pub(super) async fn recover_without(
        self: &Rc<Machine>,
        absent: &[&Machine],
        up_to_damage: bool,
    ) -> Result<(), NodeError> {
        let absent = absent.iter().map(|machine| machine.name.clone()).collect();
        let dirs = self.dirs.clone();
        let engine = self.clone();
        let options = RecoverOptions { dirs, from: None, absent, up_to_damage, stop_before: None, engine };
        Recovery::prepare(&self.simulation.node(&self.name), options).await?.run(&|_| {}).await
    }

    pub(super) fn storage(&self) -> Rc<Storage> {
        self.storage.borrow().clone().expect("it runs")
    }

    pub(super) fn platform(&self) -> Platform {
        self.storage().meta.platform().clone()
    }

    pub(super) fn replica(&self) -> Replica {
        self.storage().replicas.servers()[0].replica().clone()
    }

    pub(super) fn stopped(&self) -> Vec<StoppedReplica> {
        self.storage().replicas.stopped()
    }

    /// Runs `work` in its process.
    pub(super) async fn run<T: 'static>(&self, work: impl Future<Output = T> + 'static) -> T {
        self.platform().tasks().spawn(work).await.expect("the process lives")
    }

    pub(super) async fn settle(&self) {
        let storage = self.storage();
        self.run(async move { storage.settle().await }).await;
    }

    pub(super) async fn create(&self, bucket: &str) -> Result<(), MetaError> {
        let meta = self.storage().meta.clone();
        let body = CreateBucket {
            name: bucket.into(),
            owner: format!("of {}", self.simulation.steps()),
            ..Default::default()
        };
        self.run(async move { meta.command(Partition(0), Body::CreateBucket(body)).await.map(drop) }).await
    }

    pub(super) async fn has(&self, bucket: &str) -> bool {
        let meta = self.storage().meta.clone();
        let ask = ask::Bucket(AskBucket { name: bucket.into() });
        self.run(async move { meta.query(ask).await.expect("an answer").bucket.is_some() }).await
    }

    pub(super) fn state_of(&self, replica: &Replica) -> MemoryStore {
        let content = |dir, file| self.simulation.file_content(&self.name, dir, file);
        let id_in = |dir| Some(VoteState::decode(&content(dir, "ballot")?).ok()?.raft_id);
        let dir = self.dirs.iter().find(|dir| id_in(*dir) == Some(replica.raft_id())).expect("its directory");
        self.states.borrow()[&content(dir, POINTER).expect("a state")].clone()
    }

    pub(super) fn rot_bucket(&self, bucket: &str) {
        self.state_of(&self.replica()).rot_rows(Some(&keys::bucket(bucket)));
    }

    pub(super) fn damage(&self, fault: DiskFault) {
        self.simulation.disk_fault(&self.name, DIR, fault);
    }

    pub(super) fn files(&self) -> Vec<String> {
        self.simulation.disk_files(&self.name, DIR).into_iter().map(|(name, _)| name).collect()
    }

    pub(super) fn content(&self, file: &str) -> Vec<u8> {
        self.simulation.file_content(&self.name, DIR, file).expect("it exists")
    }

    /// Unlike [`Machine::content`], it fails on a bad sector.
    pub(super) async fn read(&self, file: &str) -> Vec<u8> {
        let disk = self.platform().open_disk(DIR.as_ref()).expect("a disk");
        disk.read_file(file).await.expect("it can be read").expect("it exists")
    }

    /// Makes the stopped machine's directory one that an older program has left.
    pub(super) async fn without_copies(&self, identity: &Identity) {
        let disk = self.simulation.node(&self.name).open_disk(DIR.as_ref()).expect("a disk");
        for copy in self.files().iter().filter(|name| name.starts_with("copy-of-")) {
            disk.remove(copy).await.expect("removed");
        }
        disk.write_file("identity", &identity.encode()).await.expect("written");
    }

    /// The files and offsets of the log's blocks that begin with a record, with their bytes.
    fn records(&self) -> Vec<(String, u64, Vec<u8>)> {
        let mut found = Vec::new();
        for file in self.files().into_iter().filter(|name| name.starts_with("log-")) {
            let content = self.content(&file);
            let blocks =
                (0..).step_by(BLOCK).zip(content.chunks(BLOCK)).filter(|(_, block)| block.starts_with(b"BXL1"));
            found.extend(blocks.map(|(offset, block)| (file.clone(), offset, block.to_vec())));
        }
        found
    }

    pub(super) fn log_blocks(&self) -> Vec<(String, u64)> {
        self.records().into_iter().map(|(file, offset, _)| (file, offset)).collect()
    }

    pub(super) fn log_block_with(&self, text: &[u8]) -> (String, u64) {
        let has_text = |block: &[u8]| block.windows(text.len()).any(|bytes| bytes == text);
        let (file, offset, _) =
            self.records().into_iter().rfind(|(_, _, block)| has_text(block)).expect("it is logged");
        (file, offset)
    }

    pub(super) fn is_log_end_noted(&self) -> bool {
        let noted = VoteState::decode(&self.content("ballot")).expect("a vote state").sequence;
        self.records()
            .pop()
            .and_then(|(_, _, block)| LogRecord::decode(&block).ok())
            .is_some_and(|(last, _)| last.sequence <= noted)
    }
}

impl StateEngine for Machine {
    fn open<'a>(
        &'a self,
        platform: &'a Platform,
        data_dir: &'a DataDir,
    ) -> LocalBoxFuture<'a, Result<OpenedState, String>> {
        Box::pin(async move {
            if self.refuses_to_open.get() {
                return Err("refused".to_owned());
            }
            let known = data_dir.disk.read_file(POINTER).await.expect("read");
            let name = known.unwrap_or_else(|| platform.random().next_u64().to_le_bytes().to_vec());
            data_dir.disk.write_file(POINTER, &name).await.expect("written");
            let state = self.states.borrow_mut().entry(name).or_default().clone();
            Ok(OpenedState { store: StateStore::in_memory(state), damage: None })
        })
    }
}
