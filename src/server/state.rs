//! The metadata's state in RocksDB. Only the program links it, so that the simulator builds without.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use metaserver::server::times::ServerTimes;
use metaserver::store::rocks::RocksStore;
use metaserver::store::rocks::cache::BlockCache;
use metaserver::store::rocks::database::Tuning;
use metaserver::store::{MEMTABLE_BYTES_MIN, StateStore};
use node::directories::identity::DataDir;
use node::membership::supervisor::{OpenedState, ReplicaSettings, StateEngine};
use node::resources::{descriptors, memory, processor};
use platform::Platform;

/// Bytes that opening the state may take on the disk.
const OPEN_BYTES: u64 = 8 << 20;

pub fn replica_settings(lifecycle_day_seconds: u64) -> ReplicaSettings {
    let times = ServerTimes { lifecycle_day: Duration::from_secs(lifecycle_day_seconds), ..ServerTimes::default() };
    ReplicaSettings::new(engine(), times)
}

pub fn engine() -> Rc<dyn StateEngine> {
    Rc::new(Rocks { cache: BlockCache::new(memory::shares().state_cache) })
}

struct Rocks {
    /// Shared by the replicas of the process.
    cache: BlockCache,
}

impl StateEngine for Rocks {
    fn open<'a>(
        &'a self,
        platform: &'a Platform,
        data_dir: &'a DataDir,
    ) -> LocalBoxFuture<'a, Result<OpenedState, String>> {
        Box::pin(async move {
            let disk = &data_dir.disk;
            // RocksDB writes its files directly and cannot draw on the disk's reserve, so free space for it first.
            if let Err(error) = disk.make_room(OPEN_BYTES).await {
                tracing::debug!(%error, "no room is made for the state");
            }
            // On a small file system a flush must fit into the directory's reserve.
            let disk_share = disk.space().map_or(0, |space| space.total / 128);
            let memtable_bytes = MEMTABLE_BYTES_MIN.max(memory::shares().memtable.min(disk_share) as usize);
            let tuning = Tuning {
                memtable_bytes,
                cache: self.cache.clone(),
                open_files_max: descriptors::state_files(),
                compaction_threads: processor::compaction_threads(processor::cores()),
            };
            // Opening blocks, and other replicas and stores are starting concurrently.
            let path = disk.path().to_owned();
            let first = tuning.clone();
            let (store, damage) = match platform.blocking_pool().run(move || RocksStore::open_tuned(&path, first)).await
            {
                Ok(store) => (store, None),
                // Start with an empty state, which peers can fill. Without peers the start fails with this fault.
                Err(fault) => (
                    RocksStore::open_beside(disk.path(), tuning).map_err(|error| error.to_string())?,
                    Some(fault.to_string()),
                ),
            };
            Ok(OpenedState { store: StateStore::on_disk(store), damage })
        })
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "a test makes directories and cleans up behind itself")]
mod tests {
    use std::time::Duration;

    use proto::level;
    use proto::operations::{Body, Command};
    use proto::rows::{ClusterRow, RedundancyRow};
    use rpc::peers::Peers;
    use types::ids::ClusterId;
    use types::redundancy::Redundancy;

    use node::directories::identity::{self, Members};
    use node::membership::supervisor::{Group, ReplicaSpec, SupervisedReplica};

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
                settings: super::replica_settings(86_400),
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
            // The replica's log still has every entry from the beginning.
            before.replica().drop_state("a test");
            let after = leads().await;
            assert!(before.replica().stopped().is_some() && after.replica().stopped().is_none());
            assert_eq!(after.replica().state_hash().expect("hash").1, hash);
            kept.retire("the test is over");
        });
        std::fs::remove_dir_all(&dir).expect("clean up");
    }
}
