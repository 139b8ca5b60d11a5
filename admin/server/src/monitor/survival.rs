//! How many disks and machines can be lost while everything stays readable.
//!
//! Directories of one file system are one disk. A chunk is lost with more shards than its redundancy can spare, and
//! everything is lost with the majority of the metadata's replicas.

use std::collections::BTreeSet;

use proto::query::{DiskEntry, StatusView};
use proto::rows::DiskState;
use types::redundancy::Redundancy;

/// A number of disks and of machines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Spread {
    /// File systems.
    pub disks: u64,
    pub nodes: u64,
}

/// Spreads `pieces`, of which `spare` may be lost, evenly over `parts` disks or machines. Returns how many parts are
/// used and how many of those may fail.
pub fn folded(pieces: u64, spare: u64, parts: u64) -> (u64, u64) {
    let each = pieces.div_ceil(parts.max(1)).max(1);
    (pieces.div_ceil(each), spare / each)
}

/// The failure domains available to chunks, and those that hold metadata replicas.
pub fn spreads(disks: &[DiskEntry], voters: u64) -> (Spread, Spread) {
    let in_use = || disks.iter().filter(|entry| entry.row.state() == DiskState::In && !entry.row.removed);
    let spread = |entries: Vec<&DiskEntry>| {
        let nodes: BTreeSet<&str> = entries.iter().map(|entry| entry.row.node.as_str()).collect();
        Spread {
            disks: entries.iter().map(|entry| entry.place()).collect::<BTreeSet<_>>().len() as u64,
            nodes: nodes.len() as u64,
        }
    };
    let beside: Vec<&DiskEntry> = in_use().filter(|entry| !entry.row.replica.is_empty()).collect();
    // A replica that shares no directory with a store has its own process and directory.
    let apart = voters.saturating_sub(beside.len() as u64);
    let metadata = spread(beside);
    let for_shards = in_use().filter(|entry| !entry.row.is_metadata_only).collect();
    (spread(for_shards), Spread { disks: metadata.disks + apart, nodes: metadata.nodes + apart })
}

/// How many arbitrary disks, and machines, can fail now.
pub fn survives(policy: Redundancy, status: &StatusView, (chunks, metadata): (Spread, Spread)) -> Spread {
    let voters = status.voters.len() as u64;
    let answering = if status.answering.is_empty() { voters } else { status.answering.len() as u64 };
    let spare = answering.saturating_sub(voters / 2 + 1);
    let shards = policy.shards() as u64;
    // 255 means that no chunk exists.
    let least = u64::from(status.survives);
    let of = |chunks: u64, metadata: u64| {
        let of_chunks = if least == 255 { u64::MAX } else { folded(shards, least, chunks).1 };
        of_chunks.min(folded(voters, spare, metadata).1)
    };
    Spread { disks: of(chunks.disks, metadata.disks), nodes: of(chunks.nodes, metadata.nodes) }
}

/// Returns the total and the free bytes of all disks. Directories on the same file system are counted once.
pub fn space(disks: &[DiskEntry]) -> (u64, u64) {
    let mut seen = std::collections::BTreeMap::<(u64, u64), (u64, u64)>::new();
    for entry in disks.iter().filter(|entry| !entry.row.is_metadata_only) {
        let known = seen.entry(entry.place()).or_default();
        *known = (known.0.max(entry.total_bytes), known.1.max(entry.available_bytes));
    }
    seen.values().fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
}

#[cfg(test)]
mod tests {
    use proto::rows::DiskRow;

    use super::*;

    fn disks(places: &[(&str, u64, bool)]) -> Vec<DiskEntry> {
        let entry = |(disk, (node, filesystem, holds)): (u64, &(&str, u64, bool))| DiskEntry {
            disk,
            row: DiskRow {
                node: (*node).to_owned(),
                replica: if *holds { format!("replica-{disk}") } else { String::new() },
                ..DiskRow::default()
            },
            filesystem: *filesystem,
            total_bytes: 100,
            available_bytes: 40 + disk,
            ..DiskEntry::default()
        };
        (0..).zip(places).map(entry).collect()
    }

    fn survive(policy: &str, voters: u64, places: &[(&str, u64, bool)]) -> (u64, u64) {
        let policy: Redundancy = policy.parse().expect("a policy");
        let status = StatusView {
            voters: (0..voters).collect(),
            survives: u32::try_from(policy.parity()).expect("few"),
            ..StatusView::default()
        };
        let survives = survives(policy, &status, spreads(&disks(places), voters));
        (survives.disks, survives.nodes)
    }

    #[test]
    fn what_shares_a_disk_or_a_machine_is_lost_together() {
        let three = [("a", 1, true), ("a", 2, true), ("a", 3, true)];
        assert_eq!(survive("copies:3", 3, &three), (1, 0), "the metadata bears one");
        assert_eq!(survive("copies:3", 3, &[("a", 1, true), ("a", 1, true), ("a", 1, true)]), (0, 0));
        assert_eq!(survive("copies:3", 3, &[("a", 1, true), ("b", 2, true), ("c", 3, true)]), (1, 1));
        assert_eq!(survive("copies:3", 1, &[("a", 1, true), ("b", 2, false), ("c", 3, false)]), (0, 0));
        // Replicas with directories of their own.
        assert_eq!(survive("copies:3", 3, &[("a", 1, false), ("b", 2, false), ("c", 3, false)]), (1, 1));
        // An older release reports no file system.
        assert_eq!(survive("copies:3", 5, &[("a", 0, true), ("b", 0, true), ("c", 0, true)]), (2, 2));
        assert_eq!(folded(6, 2, 3), (3, 1));
        assert_eq!(folded(6, 2, 2), (2, 0));
        assert_eq!(folded(3, 2, 1), (1, 0));
    }

    #[test]
    fn shared_space_counts_once() {
        assert_eq!(space(&disks(&[("a", 7, true), ("a", 7, true), ("a", 8, true)])), (200, 83));
        assert_eq!(space(&disks(&[("a", 0, true), ("b", 0, true)])), (200, 81));
    }
}
