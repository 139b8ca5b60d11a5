//! Which file systems and nodes the chunks can do without. Pure.

use std::collections::{BTreeMap, BTreeSet};

use proto::query::DiskEntry;
use proto::query::health::Exposure;
use proto::rows::ChunkRow;
use types::redundancy::losses_survived;

/// The worst case over the chunks added so far.
pub(super) struct ExposureCount<'a> {
    working: BTreeMap<u64, &'a DiskEntry>,
    /// Losses of file systems, and of nodes.
    survived: Option<(u64, u64)>,
    needed_nodes: BTreeSet<&'a str>,
}

impl<'a> ExposureCount<'a> {
    pub(super) fn new(disks: &'a [DiskEntry]) -> ExposureCount<'a> {
        let working = disks.iter().filter(|entry| entry.is_working()).map(|entry| (entry.disk, entry)).collect();
        ExposureCount { working, survived: None, needed_nodes: BTreeSet::new() }
    }

    /// Counts a chunk, unless it is empty or unreadable already.
    pub(super) fn add(&mut self, row: &ChunkRow) {
        let Some(needed) = row.redundancy.policy().map(|policy| policy.needed()) else { return };
        let sound = row.shards.iter().filter(|shard| !shard.bad);
        let disks: Vec<&DiskEntry> = sound.filter_map(|shard| self.working.get(&shard.disk).copied()).collect();
        if row.committed_len.max(row.sealed_len) == 0 || disks.len() < needed {
            return;
        }
        let nodes = || disks.iter().map(|entry| entry.row.node.as_str());
        let of_filesystems = losses_survived(disks.iter().map(|entry| entry.place()).collect(), needed);
        let of_nodes = losses_survived(nodes().collect(), needed);
        if of_nodes == 0 {
            self.needed_nodes.extend(nodes().filter(|node| nodes().filter(|other| other != node).count() < needed));
        }
        let least = self.survived.unwrap_or((u64::MAX, u64::MAX));
        self.survived = Some((least.0.min(of_filesystems), least.1.min(of_nodes)));
    }

    pub(super) fn finish(self) -> Option<Exposure> {
        let (filesystems, nodes) = self.survived?;
        Some(Exposure { filesystems, nodes, needed_nodes: self.needed_nodes.into_iter().map(str::to_owned).collect() })
    }
}

#[cfg(test)]
mod tests {
    use proto::rows::{DiskRow, ShardRow};
    use types::redundancy::Redundancy;

    use super::*;

    #[test]
    fn after_a_disk_dies_the_other_nodes_are_needed() {
        let exposure = |dead: u64| {
            let disk = |disk: u64| {
                let row = DiskRow { node: ["a", "b", "c"][disk as usize / 2].into(), ..DiskRow::default() };
                DiskEntry { disk, row, alive: disk != dead, ..DiskEntry::default() }
            };
            let disks: Vec<_> = (0..6).map(disk).collect();
            let shards = (0..6).map(|disk| ShardRow { disk, ..ShardRow::default() }).collect();
            let redundancy = "ec:4+2".parse::<Redundancy>().unwrap().into();
            let mut count = ExposureCount::new(&disks);
            count.add(&ChunkRow { redundancy, shards, sealed_len: 1, ..ChunkRow::default() });
            count.finish().unwrap()
        };
        assert_eq!(exposure(9), Exposure { filesystems: 2, nodes: 1, needed_nodes: vec![] });
        assert_eq!(exposure(2), Exposure { filesystems: 1, nodes: 0, needed_nodes: vec!["a".into(), "c".into()] });
    }
}
