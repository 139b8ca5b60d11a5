//! Warnings before trees outgrow a Raft snapshot. `tests/files/test_snapshot_size.py` measures the figures.

use admin_api::trees::TreeTotals;

/// A replica needs up to 4 GiB of memory to receive a snapshot of this size.
const SNAPSHOT_BYTES_MAX: u64 = 875_000_000;
/// What a file with one piece in a chunk adds to a snapshot.
const INODE_BYTES: u64 = 350;
const WARN_ABOVE_PERCENT: u64 = 80;

/// Goes by the number of inodes, which is known without a scan.
pub fn inode_warning(trees: &[TreeTotals]) -> Option<String> {
    warning(trees.iter().map(|tree| tree.inodes).sum(), SNAPSHOT_BYTES_MAX / INODE_BYTES, "inodes")
}

/// Goes by the bytes that a check has counted.
pub fn size_warning(metadata_bytes: u64) -> Option<String> {
    warning(metadata_bytes, SNAPSHOT_BYTES_MAX, "bytes of metadata")
}

fn warning(count: u64, limit: u64, unit: &str) -> Option<String> {
    (count > limit * WARN_ABOVE_PERCENT / 100).then(|| {
        format!(
            "trees hold {count} {unit}, and {limit} are safe. Beyond that, filling a metadata replica that is new or far \
             behind may take more than 4 GiB of its memory"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::{TreeTotals, inode_warning, size_warning};

    #[test]
    fn trees_are_warned_of_before_they_reach_the_limit_together() {
        let tree = |inodes| TreeTotals { inodes, ..TreeTotals::default() };
        assert!(inode_warning(&[tree(2_000_000)]).is_none());
        assert!(inode_warning(&[tree(2_000_000), tree(1)]).is_some_and(|text| text.contains("2500000 are safe")));
        assert!(size_warning(700_000_000).is_none() && size_warning(700_000_001).is_some());
    }
}
