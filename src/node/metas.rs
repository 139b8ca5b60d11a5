//! Metaserver replicas of a process: started, and started again when they stop.
//!
//! A replica stops when its disk fails it, or when its state is not that of the others. What a new process would
//! make of its directory is tried again then, with pauses that grow.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use metaserver::consensus::replica::ReplicaConfig;
use metaserver::server::MetaServer;
use metaserver::server::keyring::Keyring;
use metaserver::server::times::ServerTimes;
use metaserver::store::StateStore;
use metaserver::store::rocks::RocksStore;
use platform::Platform;
use platform::injected::InjectedBugs;
use proto::level;
use rpc::peers::Peers;

use super::NodeError;
use super::identity::{self, Home};

/// What a replica is told beside its directory.
#[derive(Clone, Default)]
pub struct Group {
    /// The founding replicas (Raft id to address); empty for a replica that joins.
    pub founders: BTreeMap<u64, String>,
    /// Replicas that it can reach at the start.
    pub contacts: BTreeMap<u64, String>,
    /// Where other nodes are now (HOST:PORT), should those not be reached.
    pub machines: Vec<String>,
    /// The founder in whose place it joins, 0 = none.
    pub replaces: u64,
}

/// How often it is looked whether the replica still runs, and how long is waited before it is started again: at
/// first, and at most.
const LOOK: Duration = Duration::from_secs(1);
const AGAIN: Duration = Duration::from_secs(2);
const AGAIN_MAX: Duration = Duration::from_secs(120);
/// Bytes that opening the state may take on the disk.
const OPEN_BYTES: u64 = 8 << 20;

/// What a replica is started with, each time.
pub struct Start {
    /// The process.
    pub platform: Platform,
    /// The way to others.
    pub peers: Peers,
    /// Its directory.
    pub home: Home,
    /// Its name, for people.
    pub name: String,
    /// Where it is reached.
    pub address: String,
    /// Who else there is.
    pub group: Group,
    /// What opens the keys of volumes.
    pub keyring: Keyring,
}

struct Inner {
    start: Start,
    server: RefCell<MetaServer>,
    is_over: Cell<bool>,
}

/// A replica that is kept running. Cheap to clone.
#[derive(Clone)]
pub struct KeptReplica(Rc<Inner>);

impl KeptReplica {
    /// Starts the replica.
    ///
    /// # Errors
    /// Damage that only its peers can repair, if there are none; the disk.
    pub async fn start(start: Start) -> Result<KeptReplica, NodeError> {
        let server = start_once(&start).await?;
        let platform = start.platform.clone();
        let kept = KeptReplica(Rc::new(Inner { start, server: RefCell::new(server), is_over: Cell::new(false) }));
        platform.tasks().spawn(kept.clone().keep());
        Ok(kept)
    }

    /// The replica as it runs now.
    pub fn server(&self) -> MetaServer {
        self.0.server.borrow().clone()
    }

    /// Its directory.
    pub fn dir(&self) -> &Path {
        self.0.start.home.disk.path()
    }

    /// Stops it for good.
    pub fn retire(&self, why: &str) {
        self.0.is_over.set(true);
        self.server().replica().retire(why);
    }

    async fn keep(self) {
        let clock = self.0.start.platform.clock();
        let mut pause = AGAIN;
        let mut since = clock.now();
        while !self.0.is_over.get() {
            clock.sleep(LOOK).await;
            let server = self.server();
            if server.replica().stopped().is_none() {
                continue;
            }
            if clock.now().saturating_since(since) > AGAIN_MAX * 2 {
                pause = AGAIN;
            }
            clock.sleep(pause).await;
            pause = (pause * 2).min(AGAIN_MAX);
            if self.0.is_over.get() || !server.replica().let_go() {
                continue;
            }
            match start_once(&self.0.start).await {
                Ok(again) => {
                    tracing::warn!(name = self.0.start.name, "a metaserver replica that had stopped runs again");
                    *self.0.server.borrow_mut() = again;
                }
                Err(error) => tracing::warn!(%error, "a metaserver replica that has stopped does not start yet"),
            }
            since = clock.now();
        }
    }
}

async fn start_once(start: &Start) -> Result<MetaServer, NodeError> {
    let Start { platform, peers, home, name, address, group, keyring } = start;
    let Some(identity) = &home.identity else { return Err(NodeError::new("directory without identity")) };
    let path = home.disk.path().to_owned();
    let failed = |error: &dyn std::fmt::Display| NodeError::new(format!("metaserver in {}: {error}", path.display()));
    // The state's files are RocksDB's, which knows nothing of the reserve.
    if let Err(error) = home.disk.make_room(OPEN_BYTES).await {
        tracing::debug!(%error, "no room is made for the state");
    }
    // It blocks while it reads; replicas and stores start side by side.
    let state_dir = path.clone();
    let (opened, state_damaged) = match platform.blocking_pool().run(move || RocksStore::open(&state_dir)).await {
        Ok(opened) => (opened, None),
        // Peers can fill an empty one; without peers the start fails with the reason.
        Err(fault) => (RocksStore::open_beside(&path).map_err(|error| failed(&error))?, Some(fault.to_string())),
    };
    let config = ReplicaConfig {
        raft_id: identity.raft_id,
        address: address.clone(),
        founders: group.founders.clone(),
        contacts: group.contacts.clone(),
        machines: group.machines.clone(),
        replaces: group.replaces,
        founding: identity::is_founding(home).await?,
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
    let (disk, times) = (home.disk.clone(), ServerTimes::default());
    let server =
        MetaServer::start(platform.clone(), disk, state, peers.clone(), name.clone(), config, times, keyring.clone())
            .await
            .map_err(|error| failed(&error))?;
    identity::founding_is_over(home).await?;
    Ok(server)
}

/// How often a replica's process looks at the cluster's feature level.
const LEVEL_PERIOD: Duration = Duration::from_secs(2);

/// Keeps the feature level in the directory's identity what the replica's state says.
pub async fn follow_level(platform: Platform, mut home: Home, replica: KeptReplica) {
    loop {
        platform.clock().sleep(LEVEL_PERIOD).await;
        match identity::raised(home.clone(), replica.server().level()).await {
            Ok(raised) => home = raised,
            Err(error) => tracing::warn!(%error, "the directory does not say yet that the feature level has risen"),
        }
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

    use super::{Group, KeptReplica, Start};
    use crate::node::identity::{self, Members};

    #[test]
    fn a_replica_that_has_stopped_runs_again_from_what_it_has() {
        let dir = std::env::temp_dir().join(format!("bixi-kept-{}", std::process::id()));
        let path = dir.clone();
        platform::run(|platform| async move {
            let Ok(mut home) = identity::open(&platform, &path).await else { panic!("the directory cannot be opened") };
            let own = identity::fresh(&platform, ClusterId(7), [1; 32], level::CURRENT, true);
            let raft_id = own.raft_id;
            identity::write_identity(&mut home, own).await.expect("identity");
            identity::begin_founding(&home).await.expect("founding");
            identity::write_members(&mut home, &Members::of(&[(raft_id, "m".to_owned())].into()))
                .await
                .expect("members");
            let peers = Peers::new(platform.clone(), ClusterId(7), vec![1; 32]);
            let group = Group { founders: [(raft_id, "m".to_owned())].into(), ..Group::default() };
            let start = Start {
                platform: platform.clone(),
                peers,
                home,
                name: "m".into(),
                address: "m".into(),
                group,
                keyring: Default::default(),
            };
            let kept = KeptReplica::start(start).await.expect("start");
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
