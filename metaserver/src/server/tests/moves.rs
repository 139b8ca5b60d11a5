//! All replicas change their addresses at the same restart.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use platform::sim::{SimOptions, Simulation};
use rpc::peers::Peers;
use types::ids::ClusterId;

use super::founder;
use crate::consensus::replica::ReplicaConfig;
use crate::server::MetaServer;
use crate::server::keyring::Keyring;
use crate::server::times::ServerTimes;
use crate::store::StateStore;
use crate::store::memory::MemoryStore;

const IDS: [u64; 3] = [1, 2, 3];

fn machine(place: &str, id: u64) -> String {
    format!("{place}{id}:1")
}

fn address(place: &str, id: u64) -> String {
    format!("{}#{id:016x}", machine(place, id))
}

/// Three replicas whose directories outlive them.
struct Group<'a> {
    simulation: &'a Simulation,
    states: BTreeMap<u64, MemoryStore>,
    running: Vec<MetaServer>,
}

impl Group<'_> {
    /// Starts one of them; the first has founded the group, the others have joined.
    async fn start(&mut self, peers: &Peers, place: &str, id: u64, machines: Vec<String>) {
        let platform = self.simulation.node(&format!("m{id}"));
        let own = address(place, id);
        let mut config = ReplicaConfig { founding: !self.states.contains_key(&id), ..founder(id, &own) };
        if id != 1 {
            config.founders.clear();
        }
        if machines.is_empty() {
            config.contacts = [(1, address(place, 1))].into();
        }
        config.machines = machines;
        let disk = platform.open_disk(Path::new("/m")).expect("disk");
        let state = StateStore::in_memory(self.states.entry(id).or_default().clone());
        let times = ServerTimes::default();
        let keyring = Keyring::default();
        let started =
            MetaServer::start(platform, disk, state, peers.clone(), own.clone(), config, times, keyring).await;
        let server = started.expect("start");
        let serving = server.clone();
        peers.register_local(
            &own,
            Rc::new(move |call| {
                let server = serving.clone();
                Box::pin(async move { server.handle(call).await.expect("a metaserver's request") })
            }),
        );
        self.running.push(server);
    }

    async fn wait(&self, what: &str, holds: impl Fn(&MetaServer) -> bool) {
        let clock = self.simulation.platform().clock().clone();
        let deadline = clock.now() + Duration::from_secs(60);
        while !self.running.iter().all(&holds) {
            assert!(clock.now() < deadline, "not in a minute: {what}");
            clock.sleep(Duration::from_millis(100)).await;
        }
    }

    async fn stop(&mut self) {
        for server in self.running.drain(..) {
            server.replica().retire("the test stops it");
            while !server.replica().let_go() {
                self.simulation.platform().clock().sleep(Duration::from_millis(10)).await;
            }
        }
    }
}

/// Replicas that are given each other's new machines commit the new addresses, so the next restart needs no hints.
#[test]
fn a_group_that_has_moved_as_a_whole_remembers_where_it_is() {
    let simulation = Rc::new(Simulation::new(5, SimOptions::default()));
    let world = Rc::clone(&simulation);
    let story = async move {
        let mut group = Group { simulation: &world, states: BTreeMap::new(), running: Vec::new() };
        let network = || Peers::new(world.platform(), ClusterId(1), b"secret".to_vec());
        let first = network();
        let second = network();
        let third = network();
        for id in IDS {
            group.start(&first, "old", id, Vec::new()).await;
        }
        group.wait("all vote", |server| server.replica().voters() == IDS).await;
        group.stop().await;

        for id in IDS {
            let others = IDS.iter().filter(|other| **other != id).map(|other| machine("new", *other)).collect();
            group.start(&second, "new", id, others).await;
        }
        group.wait("they find each other", |server| server.replica().leader_address().is_some()).await;
        world.platform().clock().sleep(Duration::from_secs(10)).await;
        group.stop().await;

        for id in IDS {
            group.start(&third, "new", id, Vec::new()).await;
        }
        group.wait("they know each other", |server| server.replica().leader_address().is_some()).await;
    };
    simulation.run(story, Duration::from_secs(600)).expect("the story ends");
}
