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

/// Bytes of files that the pool can hold in all, and has room for.
#[derive(Clone, Copy)]
pub(super) struct PoolSpace {
    pub total_bytes: u64,
    pub free_bytes: u64,
}

impl Space {
    /// Computes the space that `df` shows for a directory. `quota_left` is what the quotas above the directory leave.
    /// Holes take no space, but count towards a quota.
    pub(super) fn of(directory: Directory, pool: PoolSpace, quota_left: Option<u64>) -> Space {
        let Directory { usage, quota, .. } = directory;
        // Cap the usage at what the pool has in use. It can be too high, because copied files share bytes and holes
        // from before feature level 17 are not counted as holes.
        let stored_bytes =
            ((usage.bytes - usage.hole_bytes) as u64).min(pool.total_bytes.saturating_sub(pool.free_bytes));
        let used_bytes = if quota.bytes == 0 { stored_bytes } else { usage.bytes as u64 };
        let free_bytes = pool.free_bytes.min(quota_left.unwrap_or(u64::MAX));
        let used_inodes = (usage.files + usage.directories) as u64;
        let left = |limit: u64, used: u64| if limit == 0 { u64::MAX } else { limit.saturating_sub(used) };
        Space {
            used_bytes,
            free_bytes: free_bytes.min(left(quota.bytes, used_bytes)),
            used_inodes,
            free_inodes: INODES_FREE.min(left(quota.inodes, used_inodes)),
        }
    }
}

/// Computes the pool's total and free space. Disks that are directories on the same file system are counted once.
pub(super) async fn of_pool(tree: &TreeClient, policy: Redundancy) -> Result<PoolSpace> {
    let disks = tree.meta().query_within(ask::Disks, tree.timeout()).await.map_err(classify)?;
    let usable = disks.iter().filter(|disk| disk.alive && disk.row.takes_shards());
    let filesystems: BTreeMap<_, _> =
        usable.map(|disk| ((disk.filesystem, if disk.filesystem == 0 { disk.disk } else { 0 }), disk)).collect();
    let of_files = |raw_bytes: u64| raw_bytes / policy.shards() as u64 * policy.needed() as u64;
    Ok(PoolSpace {
        total_bytes: of_files(filesystems.values().map(|disk| disk.total_bytes).sum()),
        free_bytes: of_files(filesystems.values().map(|disk| disk.available_bytes).sum()),
    })
}
