//! Enters the fabricated shards into the stores: real slots and record lists over sparse files, without any bytes.
//!
//! Every disk gets its shards, or the inventory check would find them missing and mark the whole cluster as damaged.

use std::collections::BTreeMap;

use chunkserver::store::config::StoreConfig;
use chunkserver::store::fabricate::FabricatedShard;
use chunkserver::store::shard::ShardKey;
use chunkserver::store::{Store, StoreError};
use node::directories::identity::DataDir;
use platform::Platform;
use platform::disk::Disk;
use proto::chunk::ShardName;
use proto::disk::identity::Identity;
use proto::level;
use proto::rows::{DiskRow, DiskState};
use types::ids::{ChunkId, PlacementId, ShardIndex};

use crate::Fallible;
use crate::chunks::PlacedShards;

/// The directories of all disks in use, by the disk's number.
pub struct Stores(BTreeMap<u64, StoreDirectory>);

struct StoreDirectory {
    disk: Disk,
    identity: Identity,
}

impl Stores {
    /// Changes nothing, so that a directory that is missing or too old is refused before the first row is written.
    pub fn find(disks: &[(u64, DiskRow)], data_dirs: &[DataDir]) -> Fallible<Stores> {
        let mut found = BTreeMap::new();
        for (number, row) in disks.iter().filter(|(_, row)| row.state() == DiskState::In) {
            let directory = data_dirs.iter().find_map(|data_dir| {
                let identity = data_dir.identity.clone().filter(|own| own.store.0 == row.store)?;
                Some(StoreDirectory { disk: data_dir.disk.clone(), identity })
            });
            let directory =
                directory.ok_or_else(|| format!("the directory {} of {} is missing", row.path, row.node))?;
            if directory.identity.feature_level < level::STORE_JOURNAL {
                let text = format!("{} is below feature level {}; use --metadata-only", row.path, level::STORE_JOURNAL);
                return Err(text.into());
            }
            found.insert(*number, directory);
        }
        Ok(Stores(found))
    }

    /// Adds the shards to one store after the other, since each store needs as much memory as it does in a server.
    pub async fn add(&self, platform: &Platform, placed: &PlacedShards) -> Fallible {
        for (number, shards) in &placed.by_disk {
            let StoreDirectory { disk, identity } = &self.0[number];
            let shards = shards.iter().map(|name| FabricatedShard { key: key(name), len_bytes: placed.len_bytes });
            let filled = async { open(platform, disk, identity).await?.fabricate(shards).await };
            filled.await.map_err(|error| format!("{}: {error}", disk.path().display()))?;
        }
        Ok(())
    }
}

pub async fn open(platform: &Platform, disk: &Disk, identity: &Identity) -> Result<Store, StoreError> {
    let Identity { slot_size, feature_level, .. } = *identity;
    let config = StoreConfig { slot_size, feature_level, ..StoreConfig::default() };
    Store::open(platform.clone(), disk.clone(), identity.store, config).await
}

fn key(name: &ShardName) -> ShardKey {
    ShardKey { chunk: ChunkId(name.chunk), placement: PlacementId(name.placement), index: ShardIndex(name.index as u8) }
}
