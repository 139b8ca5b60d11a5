//! How much a tree can still take, as `df` shows it.

use std::collections::BTreeMap;

use proto::ask;
use proto::tree::rows::Directory;
use types::redundancy::Redundancy;

use crate::trees::{Result, TreeClient, classify};

/// What `df -i` shows as free without a quota.
const INODES_FREE: u64 = 1 << 31;

/// Used and free space of a mounted directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    pub used_bytes: u64,
    pub free_bytes: u64,
    pub used_inodes: u64,
    pub free_inodes: u64,
}

impl Space {
    /// `free_bytes` is what the pool and the quotas above the directory leave.
    pub(super) fn of(directory: Directory, free_bytes: u64) -> Space {
        let Directory { usage, quota, .. } = directory;
        let (used_bytes, used_inodes) = (usage.bytes as u64, (usage.files + usage.directories) as u64);
        let left = |limit: u64, used: u64| if limit == 0 { u64::MAX } else { limit.saturating_sub(used) };
        Space {
            used_bytes,
            free_bytes: free_bytes.min(left(quota.bytes, used_bytes)),
            used_inodes,
            free_inodes: INODES_FREE.min(left(quota.inodes, used_inodes)),
        }
    }
}

/// Bytes of files that the pool has room for. Directories on one file system count once.
pub(super) async fn pool_free_bytes(tree: &TreeClient, policy: Redundancy) -> Result<u64> {
    let disks = tree.meta().query_within(ask::Disks, tree.timeout()).await.map_err(classify)?;
    let usable = disks.iter().filter(|disk| disk.alive && disk.row.takes_shards());
    let filesystems: BTreeMap<_, _> = usable
        .map(|disk| ((disk.filesystem, if disk.filesystem == 0 { disk.disk } else { 0 }), disk.available_bytes))
        .collect();
    Ok(filesystems.values().sum::<u64>() / policy.shards() as u64 * policy.needed() as u64)
}
