//! Starts metadata replicas and restarts them when they stop.
//!
//! A replica stops when its disk fails or its state diverges from the others. It is then recovered from its directory
//! as at process start, with exponential backoff.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use metaserver::consensus::replica::ReplicaConfig;
use metaserver::server::MetaServer;
use metaserver::server::keyring::Keyring;
use metaserver::server::times::ServerTimes;
use metaserver::store::rocks::RocksStore;
use metaserver::store::{MEMTABLE_BYTES_MIN, StateStore};
use platform::Platform;
use platform::clock::Instant;
use platform::injected::InjectedBugs;
use platform::worker::{Next, Worker};
use proto::level;
use proto::service::{class, code};
use rpc::call::{Handler, Reply};
use rpc::peers::Peers;

use super::NodeError;
use super::identity::{self, DataDir};

/// What a starting replica knows about its Raft group.
#[derive(Clone, Default)]
pub struct Group {
    /// The founding replicas (Raft id to address); empty for a replica that joins.
    pub founders: BTreeMap<u64, String>,
    /// Replicas that it can reach at the start.
    pub contacts: BTreeMap<u64, String>,
    /// Addresses of other nodes (HOST:PORT), in case `contacts` are unreachable.
    pub machines: Vec<String>,
    /// The founder in whose place it joins, 0 = none.
    pub replaces: u64,
}

/// The interval for checking that the replica runs, and the first and the longest delay before a restart.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
const RESTART_PAUSE: Duration = Duration::from_secs(2);
const RESTART_PAUSE_MAX: Duration = Duration::from_secs(120);
/// The interval for checking that a stopped replica has closed its files.
const CLOSE_POLL: Duration = Duration::from_millis(100);
/// Bytes that opening the state may take on the disk.
const OPEN_BYTES: u64 = 8 << 20;

/// What a replica is started with, each time.
pub struct ReplicaSpec {
    /// The process.
    pub platform: Platform,
    /// RPC to the other replicas.
    pub peers: Peers,
    /// Its directory.
    pub data_dir: DataDir,
    /// Its display name.
    pub name: String,
    /// Where it is reached.
    pub address: String,
    /// Its Raft group.
    pub group: Group,
    /// The root key, which unwraps the keys of volumes.
    pub keyring: Keyring,
    /// Its timeouts and periods.
    pub times: ServerTimes,
}

struct SharedReplica {
    start: ReplicaSpec,
    server: RefCell<MetaServer>,
    is_retired: Cell<bool>,
}

/// A replica that is kept running. Cheap to clone.
#[derive(Clone)]
pub struct SupervisedReplica(Rc<SharedReplica>);

impl SupervisedReplica {
    /// Starts the replica.
    ///
    /// # Errors
    /// A disk error, or damage that only peers could repair when there are none.
    pub async fn start(start: ReplicaSpec) -> Result<SupervisedReplica, NodeError> {
        let server = start_once(&start).await?;
        let platform = start.platform.clone();
        let kept = SupervisedReplica(Rc::new(SharedReplica {
            start,
            server: RefCell::new(server),
            is_retired: Cell::new(false),
        }));
        platform.spawn_worker(ReplicaSupervisor {
            replica: kept.clone(),
            pause: RESTART_PAUSE,
            started: platform.clock().now(),
            is_restart_due: false,
        });
        Ok(kept)
    }

    /// The replica as it runs now.
    pub fn server(&self) -> MetaServer {
        self.0.server.borrow().clone()
    }

    /// Its directory.
    pub fn dir(&self) -> &Path {
        self.0.start.data_dir.disk.path()
    }

    /// Stops it permanently.
    pub fn retire(&self, why: &str) {
        self.0.is_retired.set(true);
        self.server().replica().retire(why);
    }

    /// Passes calls to the running replica, also after a restart.
    pub fn handler(&self) -> Handler {
        let replica = self.clone();
        Rc::new(move |call| {
            let server = replica.server();
            Box::pin(async move {
                let reply = server.handle(call).await;
                reply.unwrap_or_else(|| Reply::failed(class::GIVE_UP, code::BAD_REQUEST, "not a metaserver's request"))
            })
        })
    }
}

struct ReplicaSupervisor {
    replica: SupervisedReplica,
    /// The delay before the next restart.
    pause: Duration,
    /// The time of the last attempt to start.
    started: Instant,
    is_restart_due: bool,
}

impl Worker for ReplicaSupervisor {
    fn name(&self) -> String {
        "replica-supervisor".to_owned()
    }

    fn state(&self) -> String {
        let state = if self.replica.server().replica().stopped().is_some() { "stopped" } else { "running" };
        format!("{}: {state}", self.replica.0.start.name)
    }

    async fn step(&mut self) -> Next {
        let (shared, server) = (&self.replica.0, self.replica.server());
        let clock = shared.start.platform.clock();
        if shared.is_retired.get() {
            return Next::Done;
        }
        if server.replica().stopped().is_none() {
            return Next::After(CHECK_PERIOD);
        }
        if !self.is_restart_due {
            if clock.now().saturating_since(self.started) > RESTART_PAUSE_MAX * 2 {
                self.pause = RESTART_PAUSE;
            }
            self.is_restart_due = true;
            return Next::After(self.pause);
        }
        // A state that is still open cannot be opened again, and would be taken for damaged.
        if !server.replica().let_go() {
            return Next::After(CLOSE_POLL);
        }
        self.is_restart_due = false;
        self.pause = (self.pause * 2).min(RESTART_PAUSE_MAX);
        match start_once(&shared.start).await {
            Ok(again) => {
                tracing::warn!(name = shared.start.name, "a metaserver replica that had stopped runs again");
                *shared.server.borrow_mut() = again;
            }
            Err(error) => tracing::warn!(%error, "a metaserver replica that has stopped does not start yet"),
        }
        self.started = clock.now();
        Next::After(CHECK_PERIOD)
    }
}

async fn start_once(start: &ReplicaSpec) -> Result<MetaServer, NodeError> {
    let ReplicaSpec { platform, peers, data_dir, name, address, group, keyring, times } = start;
    let Some(identity) = &data_dir.identity else { return Err(NodeError::new("directory without identity")) };
    let path = data_dir.disk.path().to_owned();
    let failed = |error: &dyn std::fmt::Display| NodeError::new(format!("metaserver in {}: {error}", path.display()));
    // RocksDB writes its files directly and cannot draw on the disk's reserve, so free space for it first.
    if let Err(error) = data_dir.disk.make_room(OPEN_BYTES).await {
        tracing::debug!(%error, "no room is made for the state");
    }
    // Opening blocks, and other replicas and stores are starting concurrently.
    let state_dir = path.clone();
    // On a small file system a flush must fit into the directory's reserve.
    let disk_share = data_dir.disk.space().map_or(0, |space| space.total / 128);
    let memtable_bytes = MEMTABLE_BYTES_MIN.max(super::memory::shares().memtable.min(disk_share) as usize);
    let (opened, state_damaged) =
        match platform.blocking_pool().run(move || RocksStore::open_sized(&state_dir, memtable_bytes)).await {
            Ok(opened) => (opened, None),
            // Start with an empty state, which peers can fill. Without peers the start fails with this fault.
            Err(fault) => (RocksStore::open_beside(&path).map_err(|error| failed(&error))?, Some(fault.to_string())),
        };
    let config = ReplicaConfig {
        raft_id: identity.raft_id,
        address: address.clone(),
        founders: group.founders.clone(),
        contacts: group.contacts.clone(),
        machines: group.machines.clone(),
        replaces: group.replaces,
        founding: identity::is_founding(data_dir).await?,
        injected: InjectedBugs::default(),
        state_damaged,
        store: identity.store,
        level: level::CURRENT,
        tick: Duration::from_millis(50),
        election_ticks: 9,
        segment_size: 16 << 20,
        flush_entries: 20_000,
        keep_entries: 1000,
        hash_every: Duration::from_secs(3600),
    };
    let state = StateStore::Disk(Rc::new(opened));
    let (disk, times) = (data_dir.disk.clone(), *times);
    let server =
        MetaServer::start(platform.clone(), disk, state, peers.clone(), name.clone(), config, times, keyring.clone())
            .await
            .map_err(|error| failed(&error))?;
    identity::founding_is_over(data_dir).await?;
    Ok(server)
}

/// How often a replica's process looks at the cluster's feature level.
const LEVEL_PERIOD: Duration = Duration::from_secs(2);

/// The worker that copies the cluster's feature level from a replica's state to the directory's identity.
pub struct FeatureLevelSync {
    /// The replica's directory.
    pub data_dir: DataDir,
    /// The replica.
    pub replica: SupervisedReplica,
}

impl Worker for FeatureLevelSync {
    fn name(&self) -> String {
        "feature-level-sync".to_owned()
    }

    fn state(&self) -> String {
        format!("level {}", self.data_dir.identity.as_ref().map_or(0, |own| own.feature_level))
    }

    async fn step(&mut self) -> Next {
        match identity::raised(self.data_dir.clone(), self.replica.server().level()).await {
            Ok(raised) => self.data_dir = raised,
            Err(error) => tracing::warn!(%error, "the new feature level was not written to the directory"),
        }
        Next::After(LEVEL_PERIOD)
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "a test makes directories and cleans up behind itself")]
mod tests {
    use std::time::Duration;

    use proto::level;
    use proto::meta::{Body, Command};
    use proto::rows::{ClusterRow, RedundancyRow};
    use rpc::peers::Peers;
    use types::ids::ClusterId;
    use types::redundancy::Redundancy;

    use super::{Group, ReplicaSpec, SupervisedReplica};
    use crate::node::identity::{self, Members};

    #[test]
    fn a_replica_that_has_stopped_runs_again_from_what_it_has() {
        let dir = std::env::temp_dir().join(format!("bixi-kept-{}", std::process::id()));
        let path = dir.clone();
        platform::run(|platform| async move {
            let Ok(mut data_dir) = identity::open(&platform, &path).await else {
                panic!("the directory cannot be opened")
            };
            let own = identity::fresh(&platform, ClusterId(7), [1; 32], level::CURRENT, true);
            let raft_id = own.raft_id;
            identity::write_identity(&mut data_dir, own).await.expect("identity");
            identity::begin_founding(&data_dir).await.expect("founding");
            identity::write_members(&mut data_dir, &Members::of(&[(raft_id, "m".to_owned())].into()))
                .await
                .expect("members");
            let peers = Peers::new(platform.clone(), ClusterId(7), vec![1; 32]);
            let group = Group { founders: [(raft_id, "m".to_owned())].into(), ..Group::default() };
            let start = ReplicaSpec {
                platform: platform.clone(),
                peers,
                data_dir,
                name: "m".into(),
                address: "m".into(),
                group,
                keyring: Default::default(),
                times: Default::default(),
            };
            let kept = SupervisedReplica::start(start).await.expect("start");
            let clock = platform.clock();
            let leads = async || {
                while !kept.server().replica().is_leader() || kept.server().replica().read_barrier().await.is_err() {
                    clock.sleep(Duration::from_millis(20)).await;
                }
                kept.server()
            };
            let before = leads().await;
            let cluster = ClusterRow {
                cluster: 7,
                feature_level: level::CURRENT,
                partitions: 1,
                redundancy: RedundancyRow::from(Redundancy::Copies(1)),
                chunk_capacity: 1 << 20,
                cell_size: 4096,
                raised_ms: 0,
                ..ClusterRow::default()
            };
            let command = Command { body: Some(Body::InitCluster(cluster)), ..Command::default() };
            before.replica().propose(&command).await.expect("proposed");
            let (_, hash) = before.replica().state_hash().expect("hash");
            // Its log has everything from the beginning on.
            before.replica().drop_state("a test");
            let after = leads().await;
            assert!(before.replica().stopped().is_some() && after.replica().stopped().is_none());
            assert_eq!(after.replica().state_hash().expect("hash").1, hash);
            kept.retire("the test is over");
        });
        std::fs::remove_dir_all(&dir).expect("clean up");
    }
}
