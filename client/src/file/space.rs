//! How much a tree can still take, as `df` shows it.

use std::collections::BTreeMap;

use proto::ask;
use proto::tree::rows::Directory;
use types::redundancy::Redundancy;

use crate::trees::{Result, TreeClient, classify};

/// What `df -i` shows as free without a quota.
const INODES_FREE: u64 = 1 << 31;

/// Used and free space of a mounted directory.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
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
    /// The space of a directory without a quota, in which holes do not count. `quota_left` is what other quotas leave.
    pub(super) fn of(directory: Directory, pool: PoolSpace, quota_left: Option<u64>) -> Space {
        let usage = directory.usage;
        // Cap the usage at what the pool has in use. It can be too high, because copied files share bytes and holes
        // from before feature level 17 are not counted as holes.
        let used_bytes =
            ((usage.bytes - usage.hole_bytes) as u64).min(pool.total_bytes.saturating_sub(pool.free_bytes));
        let free_bytes = pool.free_bytes.min(quota_left.unwrap_or(u64::MAX));
        Space { used_bytes, free_bytes, used_inodes: inode_count(&directory), free_inodes: INODES_FREE }
    }

    /// Lowers the free space to what the quotas of these directories leave.
    pub(super) fn limited_by(self, directories: &[Directory]) -> Space {
        Space {
            free_bytes: directories.iter().filter_map(bytes_left).fold(self.free_bytes, u64::min),
            free_inodes: directories.iter().filter_map(inodes_left).fold(self.free_inodes, u64::min),
            ..self
        }
    }

    /// Shows as used what counts for the quota that leaves the least. That includes holes.
    pub(super) fn with_usage_of_tightest(self, directories: &[Directory]) -> Space {
        let tightest = |left: fn(&Directory) -> Option<u64>| {
            directories.iter().filter(|directory| left(directory).is_some()).min_by_key(|directory| left(directory))
        };
        Space {
            used_bytes: tightest(bytes_left).map_or(self.used_bytes, |directory| directory.usage.bytes as u64),
            used_inodes: tightest(inodes_left).map_or(self.used_inodes, inode_count),
            ..self
        }
    }
}

fn inode_count(directory: &Directory) -> u64 {
    (directory.usage.files + directory.usage.directories) as u64
}

fn bytes_left(directory: &Directory) -> Option<u64> {
    (directory.quota.bytes != 0).then(|| directory.quota.bytes.saturating_sub(directory.usage.bytes as u64))
}

fn inodes_left(directory: &Directory) -> Option<u64> {
    (directory.quota.inodes != 0).then(|| directory.quota.inodes.saturating_sub(inode_count(directory)))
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
