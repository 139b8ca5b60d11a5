//! A metaserver without others, as on one disk.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use crypto::envelope::RootKey;
use metaserver::consensus::replica::ReplicaConfig;
use metaserver::server::MetaServer;
use metaserver::server::keyring::Keyring;
use metaserver::store::StateStore;
use metaserver::store::memory::MemoryStore;
use platform::Platform;
use platform::fault::DiskFault;
use platform::injected::InjectedBugs;
use platform::sim::{SimOptions, Simulation};
use proto::level;
use proto::meta::RegisterSession;
use proto::operations::{Body, Command};
use simulator::shape::Shape;
use types::ids::StoreId;

const NAME: &str = "only";
const DIR: &str = "/meta";

async fn start(platform: Platform, shape: Shape) -> MetaServer {
    let config = ReplicaConfig {
        raft_id: 1,
        address: format!("{NAME}:1"),
        founders: BTreeMap::from([(1, format!("{NAME}:1"))]),
        machines: Vec::new(),
        contacts: BTreeMap::new(),
        replaces: 0,
        founding: true,
        injected: InjectedBugs::default(),
        state_damaged: None,
        store: StoreId(1),
        level: level::CURRENT,
        tick: Duration::from_millis(50),
        election_ticks: 10,
        segment_size: shape.segment_size,
        flush_entries: shape.flush_entries,
        keep_entries: shape.keep_entries,
        catch_up: shape.catch_up,
        hash_every: Duration::from_secs(30),
        shared_changes: Default::default(),
    };
    let disk = platform.open_disk(Path::new(DIR)).expect("a disk");
    let peers = simulator::nodes::process::peers(&platform);
    let state = StateStore::in_memory(MemoryStore::default());
    let keyring = Keyring::new(Some(RootKey::draw(|bytes| bytes.fill(0x5a))));
    let started = MetaServer::start(platform, disk, state, peers, NAME.to_owned(), config, shape.times, keyring).await;
    started.unwrap_or_else(|error| panic!("it starts: {error}"))
}

#[test]
fn the_only_voter_leads_on_while_a_write_of_its_log_takes_seconds() {
    let shape = Shape::draw(1, &[], None, 0);
    let simulation = Simulation::new(1, SimOptions::default());
    let platform = simulation.platform();
    let served: Rc<RefCell<Option<MetaServer>>> = Rc::default();
    let node = simulation.node(NAME);
    let place = served.clone();
    node.clone().tasks().spawn(async move { *place.borrow_mut() = Some(start(node, shape).await) }).detach();
    let inside = simulation.clone();
    let story = async move {
        let server = loop {
            platform.clock().sleep(Duration::from_millis(100)).await;
            if let Some(server) = served.borrow().clone().filter(|server| server.replica().is_leader()) {
                break server;
            }
        };
        let propose = async |count: u64| {
            for sequence in 0..count {
                let body = Body::RegisterSession(RegisterSession {
                    name: NAME.to_owned(),
                    nonce: sequence + 1,
                    known_level: proto::level::CURRENT,
                });
                let command = Command { body: Some(body), ..Command::default() };
                server.replica().propose(&command).await.unwrap_or_else(|error| panic!("it is carried out: {error}"));
            }
        };
        propose(3).await;
        let term = server.replica().term();
        // Some ten thousand times as slow: each write takes longer than a replica waits for its disk.
        inside.disk_fault(NAME, DIR, DiskFault::SlowBy(20_000));
        let began = platform.clock().now();
        propose(5).await;
        assert!(platform.clock().now().saturating_since(began) > Duration::from_secs(5), "the disk was slow");
        inside.disk_fault(NAME, DIR, DiskFault::Healthy);
        propose(3).await;
        assert!(server.replica().is_leader() && server.replica().stopped().is_none());
        assert_eq!(server.replica().term(), term, "no other leader was elected meanwhile");
    };
    simulation.run(story, Duration::from_secs(3_600)).expect("the story ends");
}
