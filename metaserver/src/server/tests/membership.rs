//! Replicas of one process leave the group while directories are removed, and move to other addresses.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use platform::Platform;
use platform::sim::{SimOptions, Simulation};
use proto::members::RemoveDisk;
use proto::operations::Body;
use proto::plans::JoinReplica;
use proto::rows::DiskRow;
use proto::service::{class, code};
use rpc::call::Reply;
use rpc::peers::Peers;
use types::ids::ClusterId;

use super::{founder, two_copies};
use crate::consensus::replica::ReplicaConfig;
use crate::server::MetaServer;
use crate::server::error::MetaServerError;
use crate::server::keyring::Keyring;
use crate::server::times::ServerTimes;
use crate::store::StateStore;
use crate::store::memory::MemoryStore;

fn address(raft_id: u64) -> String {
    format!("local-{raft_id}")
}

async fn replica(platform: &Platform, peers: &Peers, raft_id: u64) -> MetaServer {
    let founders = (1..=3).map(|id| (id, address(id))).collect();
    start(platform, peers, ReplicaConfig { founders, ..founder(raft_id, &address(raft_id)) }).await
}

async fn start(platform: &Platform, peers: &Peers, config: ReplicaConfig) -> MetaServer {
    let disk = platform.open_disk(Path::new(&format!("/{}", config.address))).expect("disk");
    let state = StateStore::in_memory(MemoryStore::default());
    let platform = platform.clone();
    let peers = peers.clone();
    let name = "n".to_owned();
    let times = ServerTimes::default();
    let started = MetaServer::start(platform, disk, state, peers.clone(), name, config, times, Keyring::default());
    let server = started.await.expect("start");
    listen(&peers, server.replica().address(), &server);
    server
}

fn listen(peers: &Peers, address: &str, server: &MetaServer) {
    let answers = server.clone();
    peers.register_local(
        address,
        Rc::new(move |call| {
            let answers = answers.clone();
            Box::pin(async move {
                let reply = answers.handle(call).await;
                reply.unwrap_or_else(|| Reply::failed(class::GIVE_UP, code::BAD_REQUEST, "not for a metaserver"))
            })
        }),
    );
}

/// Starts three founders, and returns them with the leader first.
async fn group(platform: &Platform, peers: &Peers) -> Vec<MetaServer> {
    let mut servers = Vec::new();
    for raft_id in 1..=3 {
        servers.push(replica(platform, peers, raft_id).await);
    }
    while !servers.iter().any(|server| server.replica().is_leader()) {
        platform.clock().sleep(Duration::from_millis(100)).await;
    }
    servers.sort_by_key(|server| !server.replica().is_leader());
    servers[0].context().propose_own(Body::InitCluster(two_copies())).await.expect("init");
    servers
}

/// The replica in a removed directory stops as soon as its process learns of it, so it must not count for the quorum.
#[test]
fn replica_stays_while_another_ones_directory_was_removed() {
    let simulation = Rc::new(Simulation::new(5, SimOptions::default()));
    let world = Rc::clone(&simulation);
    let story = async move {
        let platform = world.node("n");
        let peers = Peers::new(platform.clone(), ClusterId(1), b"secret".to_vec());
        let servers = group(&platform, &peers).await;
        let leader = &servers[0];
        for disk in 1..=3 {
            let replica = address(disk);
            let row =
                DiskRow { store: disk, replica, address: "stores".into(), path: "/d".into(), ..DiskRow::default() };
            leader.context().propose_own(Body::RegisterDisk(row)).await.expect("disk");
        }
        let mut others = (1..=3).filter(|id| *id != leader.replica().raft_id());
        let removed = others.next().expect("one");
        let other = others.next().expect("another");
        leader
            .context()
            .propose_own(Body::RemoveDisk(RemoveDisk { disk: removed, lost: true }))
            .await
            .expect("removed");
        let refused = leader.requests.membership.leave(other).await.map_err(MetaServerError::failure);
        assert!(refused.is_err_and(|failure| failure.class == class::RETRY && failure.text.contains("replaced")));
        assert_eq!(leader.replica().voters().len(), 3);
        // Once it has left the group, the other replica may leave too.
        for (leaving, left) in [(removed, 2), (other, 1)] {
            assert!(leader.requests.membership.leave(leaving).await.is_ok());
            assert_eq!(leader.replica().voters().len(), left);
        }
    };
    simulation.run(story, Duration::from_secs(600)).expect("story ends");
}

#[test]
fn a_member_moves_only_if_no_other_process_runs_it_at_its_address() {
    let simulation = Rc::new(Simulation::new(5, SimOptions::default()));
    let world = Rc::clone(&simulation);
    let story = async move {
        let platform = world.node("n");
        let peers = Peers::new(platform.clone(), ClusterId(1), b"secret".to_vec());
        let servers = group(&platform, &peers).await;
        let leader = &servers[0];
        let raft_id = servers[1].replica().raft_id();
        // A group stores the addresses of its founders with the first change of its membership.
        assert!(leader.requests.membership.leave(servers[2].replica().raft_id()).await.is_ok());
        let moves_to = async |address: &str| {
            let ask = JoinReplica { raft_id, address: address.to_owned(), replaces: 0 };
            let answer = leader.requests.membership.join(&ask).await.map_err(MetaServerError::failure);
            let is_changing = leader.replica().is_changing();
            assert_eq!(answer.is_ok(), is_changing, "{address}: {answer:?}");
            is_changing
        };

        let copy = start(&platform, &peers, founder(raft_id, "copy")).await;
        assert!(!moves_to(copy.replica().address()).await);
        // The member still answers at its old address, and nothing at the new one shows that it is the same process.
        assert!(!moves_to("nobody-listens").await);
        assert_eq!(leader.replica().group()[&raft_id], address(raft_id));

        listen(&peers, "another-name", &servers[1]);
        assert!(moves_to("another-name").await);
    };
    simulation.run(story, Duration::from_secs(600)).expect("story ends");
}
