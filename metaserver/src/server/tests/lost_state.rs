//! A founder whose log holds entries that were never committed, below a snapshot, loses its state.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use platform::sim::{SimOptions, Simulation};
use proto::keys;
use proto::operations::Body;
use proto::rows::DiskRow;
use proto::service::{class, code};
use rpc::call::Reply;
use rpc::peers::Peers;
use types::ids::{ClusterId, DiskId};

use super::{founder, two_copies};
use crate::apply::txn::Txn;
use crate::consensus::log::{LogConfig, LogEntry, LogWriter, Vote};
use crate::consensus::replica::ReplicaConfig;
use crate::server::MetaServer;
use crate::server::keyring::Keyring;
use crate::server::times::ServerTimes;
use crate::store::StateStore;
use crate::store::memory::MemoryStore;

const IDS: [u64; 3] = [1, 2, 3];

fn address(raft_id: u64) -> String {
    format!("m{raft_id}")
}

/// Three founders, one of which may be cut off from the others.
struct Group {
    simulation: Rc<Simulation>,
    running: Rc<RefCell<Vec<Option<MetaServer>>>>,
    cut_off: Rc<Cell<u64>>,
}

impl Group {
    async fn start(&self, raft_id: u64, state: MemoryStore, founding: bool) {
        let platform = self.simulation.node(&address(raft_id));
        let peers = Peers::new(platform.clone(), ClusterId(1), b"secret".to_vec());
        for other in IDS {
            let running = Rc::clone(&self.running);
            let cut_off = Rc::clone(&self.cut_off);
            let handler = move |call| {
                let is_cut = other != raft_id && [other, raft_id].contains(&cut_off.get());
                let server = running.borrow()[other as usize - 1].clone().filter(|_| !is_cut);
                let answer = async move {
                    let reply = match server {
                        Some(server) => server.handle(call).await,
                        None => None,
                    };
                    reply.unwrap_or_else(|| Reply::failed(class::RETRY, code::BAD_REQUEST, "cut off"))
                };
                Box::pin(answer) as _
            };
            peers.register_local(&address(other), Rc::new(handler));
        }
        let mut config = founder(raft_id, &address(raft_id));
        config.founders = IDS.map(|id| (id, address(id))).into();
        (config.founding, config.flush_entries, config.keep_entries) = (founding, 10, 10);
        // No log is kept for the replica that is cut off, so it needs a snapshot.
        (config.segment_size, config.catch_up.log_bytes_min) = (16 << 10, 0);
        let disk = platform.open_disk(Path::new("/m")).expect("disk");
        let state = StateStore::in_memory(state);
        let times = ServerTimes::default();
        let keyring = Keyring::default();
        let started = MetaServer::start(platform, disk, state, peers, address(raft_id), config, times, keyring);
        let server = started.await.expect("start");
        self.running.borrow_mut()[raft_id as usize - 1] = Some(server);
    }

    fn server(&self, raft_id: u64) -> MetaServer {
        self.running.borrow()[raft_id as usize - 1].clone().expect("runs")
    }

    async fn until(&self, what: &str, holds: impl Fn() -> bool) {
        let clock = self.simulation.platform().clock().clone();
        let deadline = clock.now() + Duration::from_secs(60);
        while !holds() {
            assert!(clock.now() < deadline, "not in a minute: {what}");
            clock.sleep(Duration::from_millis(20)).await;
        }
    }

    async fn leader_but(&self, not: u64) -> u64 {
        let leads = |id: &u64| *id != not && self.server(*id).replica().is_leader();
        self.until("a leader", || IDS.iter().any(leads)).await;
        IDS.into_iter().find(leads).expect("it leads still")
    }
}

fn disk(store: u64) -> Body {
    Body::RegisterDisk(DiskRow { store, address: "stores".into(), path: format!("/{store}"), ..DiskRow::default() })
}

#[test]
fn founder_that_loses_its_state_applies_no_entry_below_a_snapshot() {
    let simulation = Rc::new(Simulation::new(5, SimOptions::default()));
    let world = Rc::clone(&simulation);
    let story = async move {
        let group = Group {
            simulation: Rc::clone(&world),
            running: Rc::new(RefCell::new(vec![None; 3])),
            cut_off: Rc::default(),
        };
        for id in IDS {
            group.start(id, MemoryStore::default(), true).await;
        }
        let old = group.leader_but(0).await;
        group.server(old).context().propose_own(Body::InitCluster(two_copies())).await.expect("init");
        group.cut_off.set(old);
        // These entries reach only the old leader's log.
        for store in 900..903 {
            let server = group.server(old);
            world.platform().tasks().spawn(async move {
                assert!(server.context().propose_own(disk(store)).await.is_err(), "no other replica has it");
            });
        }
        let new = group.leader_but(old).await;
        for store in 100..150 {
            group.server(new).context().propose_own(disk(store)).await.expect("the others go on");
        }
        // By now their logs begin later than the old leader's ends.
        world.platform().clock().sleep(Duration::from_secs(5)).await;
        group.cut_off.set(0);
        let replica = group.server(old).replica().clone();
        group.until("a snapshot", || replica.snapshots_installed() > 0).await;
        world.platform().clock().sleep(Duration::from_millis(200)).await;
        replica.retire("its state is taken away");
        group.until("it has let go", || replica.let_go()).await;

        group.start(old, MemoryStore::default(), false).await;
        let store_of = |disk: u64| {
            let server = group.server(old);
            let row = Txn::new(server.replica().store()).get::<DiskRow>(&keys::disk(DiskId(disk))).expect("state");
            row.map(|row| row.store)
        };
        group
            .until("filled by the others", || {
                assert!(store_of(1).is_none_or(|store| store == 100), "an entry that never counted was applied");
                store_of(50) == Some(149)
            })
            .await;
    };
    simulation.run(story, Duration::from_secs(600)).expect("the story ends");
}

#[test]
fn log_of_a_release_that_named_no_snapshot_does_so_at_once() {
    let simulation = Rc::new(Simulation::new(6, SimOptions::default()));
    let world = Rc::clone(&simulation);
    let story = async move {
        let ReplicaConfig { store, segment_size, injected, .. } = founder(1, "m1");
        let config = || LogConfig { store, first_segment: 0, segment_size, injected };
        let disk = || world.node("m1").open_disk(Path::new("/m")).expect("disk");
        let (mut log, _) = LogWriter::open(disk(), config()).await.expect("log");
        log.append(Some(Vote { term: 1, vote: 2, commit: 1, snapshot: None }), None, &[] as &[LogEntry])
            .await
            .expect("append");
        drop(log);
        let group = Group {
            simulation: Rc::clone(&world),
            running: Rc::new(RefCell::new(vec![None; 3])),
            cut_off: Rc::default(),
        };
        // The others are not there, so there is no election either.
        group.start(1, MemoryStore::default(), false).await;
        world.platform().clock().sleep(Duration::from_secs(1)).await;
        world.crash("m1");
        let (_, found) = LogWriter::open(disk(), config()).await.expect("log");
        assert_eq!(found.vote, Vote { term: 1, vote: 2, commit: 1, snapshot: Some(0) });
    };
    simulation.run(story, Duration::from_secs(600)).expect("the story ends");
}
