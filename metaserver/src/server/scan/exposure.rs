//! Computes how many file systems and nodes can fail before some chunk becomes unreadable. Pure.

use std::collections::BTreeSet;

use proto::query::DiskEntry;
use proto::query::health::Exposure;
use types::redundancy::losses_survived;

/// The worst case over the chunks added so far.
#[derive(Clone, Default)]
pub(super) struct ExposureCount {
    /// How many losses of each kind they all survive.
    filesystems: Option<u64>,
    nodes: Option<u64>,
    needed_nodes: BTreeSet<String>,
}

impl ExposureCount {
    /// Counts a chunk whose readable shards are on `disks`, unless these are too few already.
    pub(super) fn add(&mut self, disks: &[&DiskEntry], needed: usize) {
        if disks.len() < needed {
            return;
        }
        let nodes = || disks.iter().map(|entry| entry.row.node.as_str());
        let of_filesystems = losses_survived(disks.iter().map(|entry| entry.place()).collect(), needed);
        let of_nodes = losses_survived(nodes().collect(), needed);
        if of_nodes == 0 {
            let is_needed = |node: &&str| nodes().filter(|other| other != node).count() < needed;
            for node in nodes().filter(is_needed) {
                if !self.needed_nodes.contains(node) {
                    self.needed_nodes.insert(node.to_owned());
                }
            }
        }
        self.filesystems = least(self.filesystems, Some(of_filesystems));
        self.nodes = least(self.nodes, Some(of_nodes));
    }

    pub(super) fn merge(&mut self, other: &ExposureCount) {
        self.filesystems = least(self.filesystems, other.filesystems);
        self.nodes = least(self.nodes, other.nodes);
        self.needed_nodes.extend(other.needed_nodes.iter().cloned());
    }

    pub(super) fn finish(&self) -> Option<Exposure> {
        let needed_nodes = self.needed_nodes.iter().cloned().collect();
        Some(Exposure { filesystems: self.filesystems?, nodes: self.nodes?, needed_nodes })
    }
}

fn least(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).min()
}

#[cfg(test)]
mod tests {
    use proto::rows::DiskRow;

    use super::*;

    #[test]
    fn after_a_disk_dies_the_other_nodes_are_needed() {
        let exposure = |dead: u64| {
            let disk = |disk: u64| {
                let row = DiskRow { node: ["a", "b", "c"][disk as usize / 2].into(), ..DiskRow::default() };
                DiskEntry { disk, row, ..DiskEntry::default() }
            };
            let disks: Vec<_> = (0..6).filter(|disk| *disk != dead).map(disk).collect();
            let mut count = ExposureCount::default();
            count.add(&Vec::from_iter(&disks), 4);
            count.finish().unwrap()
        };
        assert_eq!(exposure(9), Exposure { filesystems: 2, nodes: 1, needed_nodes: vec![] });
        assert_eq!(exposure(2), Exposure { filesystems: 1, nodes: 0, needed_nodes: vec!["a".into(), "c".into()] });
    }
}
