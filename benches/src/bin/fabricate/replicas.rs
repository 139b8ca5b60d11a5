//! Brings the replicas of a stopped cluster to the same state.
//!
//! A stopped replica's state ends at its last flush, and its log has the rest. Rows that were added there would come
//! before other commands on each replica. So the whole group first runs in this process, by function calls, until every
//! replica has applied the same entries.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use metaserver::consensus::replica::Replica;
use metaserver::server::keyring::Keyring;
use metaserver::server::times::ServerTimes;
use metaserver::store::rocks::RocksStore;
use metaserver::store::{MEMTABLE_BYTES_MIN, StateStore, StoreFault};
use node::directories::identity::DataDir;
use node::directories::naming::{Naming, NodeFile};
use node::membership::supervisor::{Group, OpenedState, ReplicaSettings, ReplicaSpec, StateEngine, SupervisedReplica};
use node::resources::memory;
use platform::Platform;
use rpc::peers::Peers;

use crate::Fallible;

/// How long the replicas may take to elect a leader and to catch up with it.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);

/// The states of all replicas, open and equal. Nothing else changes them any more.
pub async fn equal_states(platform: &Platform, data_dirs: &[DataDir]) -> Fallible<Vec<StateStore>> {
    let running = start(platform, data_dirs).await?;
    let replicas: Vec<Replica> = running.iter().map(|one| one.server().replica().clone()).collect();
    let caught_up = platform.clock().timeout(CATCH_UP_MAX, catch_up(platform, &replicas)).await;
    // No await lies between the comparison and this, so no replica applies another entry.
    let states: Vec<_> = running.iter().map(|one| one.hand_over_state("its state is fabricated")).collect();
    let Ok(members) = caught_up else {
        let applied: Vec<String> =
            replicas.iter().map(|replica| format!("{} is at {}", replica.address(), replica.applied())).collect();
        let text = format!("the replicas have found no common state ({})", applied.join(", "));
        return Err(format!("{text}; give the directories of all nodes").into());
    };
    let members = members?;
    let states = replicas.iter().zip(states).filter(|(replica, _)| members.contains(&replica.raft_id()));
    let states = states.map(|(_, state)| state).collect();
    Ok(states)
}

pub async fn flush_and_close(platform: &Platform, states: &[StateStore]) -> Fallible {
    for state in states {
        state.flush(platform).await?;
        while !state.close(platform) {
            platform.clock().sleep(POLL).await;
        }
    }
    Ok(())
}

/// Lets RocksDB catch up with the rows, which a real cluster has collected over years. The states must be closed.
pub async fn finish_compactions(data_dirs: &[DataDir]) -> Fallible {
    for member in members(data_dirs).await? {
        open_state(member.data_dir)?.wait_for_compactions()?;
    }
    Ok(())
}

/// With a server's memtables, since the sizes of the levels follow from theirs.
fn open_state(data_dir: &DataDir) -> Result<RocksStore, StoreFault> {
    RocksStore::open_sized(data_dir.disk.path(), MEMTABLE_BYTES_MIN.max(memory::shares().memtable as usize))
}

/// A directory that holds a replica.
struct Member<'a> {
    data_dir: &'a DataDir,
    raft_id: u64,
    naming: Naming,
}

async fn start(platform: &Platform, data_dirs: &[DataDir]) -> Fallible<Vec<SupervisedReplica>> {
    let members = members(data_dirs).await?;
    let Some(own) = members.first().and_then(|first| first.data_dir.identity.as_ref()) else {
        return Err("none of the directories holds a replica of the metadata".into());
    };
    let peers = Peers::new(platform.clone(), own.cluster, own.cluster_secret.to_vec());
    let contacts: BTreeMap<u64, String> =
        members.iter().map(|one| (one.raft_id, one.naming.replica(one.raft_id))).collect();
    let mut running = Vec::new();
    for Member { data_dir, raft_id, naming } in members {
        let address = naming.replica(raft_id);
        let founders = data_dir.members.as_ref().map(|file| file.founders());
        let founders = founders.filter(|founders| founders.contains_key(&raft_id)).unwrap_or_default();
        // The file has their names inside a process. A replay of the log would store those as their addresses.
        let founders = founders.into_keys().map(|founder| (founder, naming.replica(founder))).collect();
        let spec = ReplicaSpec {
            platform: platform.clone(),
            peers: peers.clone(),
            data_dir: data_dir.clone(),
            name: address.clone(),
            address: address.clone(),
            group: Group { founders, contacts: contacts.clone(), ..Group::default() },
            keyring: Keyring::default(),
            settings: ReplicaSettings::new(Rc::new(Rocks), ServerTimes::default()),
        };
        let replica = SupervisedReplica::start(spec).await?;
        peers.register_local(&address, replica.handler());
        running.push(replica);
    }
    Ok(running)
}

async fn members(data_dirs: &[DataDir]) -> Fallible<Vec<Member<'_>>> {
    let mut members = Vec::new();
    for data_dir in data_dirs {
        let Some(raft_id) = data_dir.identity.as_ref().map(|own| own.raft_id).filter(|id| *id != 0) else { continue };
        let file = NodeFile::find(std::slice::from_ref(data_dir)).await?;
        members.push(Member { data_dir, raft_id, naming: Naming::new(file, ("", "")) });
    }
    Ok(members)
}

/// Returns at a moment when every member of the group has applied all that the leader has committed, with their ids.
/// A replica that was about to join, or has just left, is no member and gets no entries.
async fn catch_up(platform: &Platform, replicas: &[Replica]) -> Fallible<Vec<u64>> {
    loop {
        if let Some(leader) = replicas.iter().find(|replica| replica.is_leader())
            && leader.read_barrier().await.is_ok()
        {
            let is_here = |id: &u64| replicas.iter().any(|replica| replica.raft_id() == *id);
            if let Some((_, address)) = leader.group().iter().find(|(id, _)| !is_here(id)) {
                return Err(format!("the replica {address} is missing; give the directories of all nodes").into());
            }
            let members: Vec<u64> = leader.group().into_keys().collect();
            let is_behind =
                |replica: &Replica| members.contains(&replica.raft_id()) && replica.applied() != leader.applied();
            if !replicas.iter().any(is_behind) {
                return Ok(members);
            }
        }
        platform.clock().sleep(POLL).await;
    }
}

/// Opens a replica's state in RocksDB. Unlike a server's engine, it refuses a damaged state.
struct Rocks;

impl StateEngine for Rocks {
    fn open<'a>(&'a self, _: &'a Platform, data_dir: &'a DataDir) -> LocalBoxFuture<'a, Result<OpenedState, String>> {
        Box::pin(async move {
            let store = open_state(data_dir).map_err(|fault| fault.to_string())?;
            Ok(OpenedState { store: StateStore::on_disk(store), damage: None })
        })
    }
}
