//! How long a silent disk is waited for, and whether the others can take the data of silent machines. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::members::DiskLoad;
use proto::query::DiskEntry;
use proto::rows::DiskRow;
use types::redundancy::Redundancy;

/// A rebuild of whole machines leaves this part of each file system free.
const KEPT_FREE_SHARE: u64 = 10;

/// The settings by which silence is judged, at one moment.
#[derive(Clone, Copy)]
pub(crate) struct Patience {
    pub rebuild_delay: Duration,
    /// The cluster clock.
    pub clock_ms: u64,
}

impl Patience {
    pub(crate) fn maintenance_left_ms(&self, row: &DiskRow) -> Option<u64> {
        row.maintenance_until_clock_ms?.checked_sub(self.clock_ms)
    }

    /// Whether a disk has been silent for too long.
    pub(crate) fn has_ended(&self, row: &DiskRow, silence: Duration) -> bool {
        silence > self.rebuild_delay && self.maintenance_left_ms(row).is_none()
    }
}

/// Whether the working disks can take what the overdue ones hold, so that no one machine holds too much of a chunk.
pub(crate) fn can_rebuild_machines(policy: Redundancy, disks: &[DiskEntry], loads: &[DiskLoad]) -> bool {
    let targets = || disks.iter().filter(|entry| entry.is_working() && entry.row.takes_shards());
    let machines: BTreeSet<&str> = targets().map(|entry| entry.row.node.as_str()).collect();
    let machines_needed = match policy {
        Redundancy::Copies(copies) => usize::from(copies),
        Redundancy::Erasure { .. } => policy.shards().div_ceil(policy.parity().max(1)),
    };
    let room_of = |entry: &DiskEntry| entry.available_bytes.saturating_sub(entry.total_bytes / KEPT_FREE_SHARE);
    let room: BTreeMap<_, u64> = targets().map(|entry| (entry.place(), room_of(entry))).collect();
    let is_away = |entry: &&DiskEntry| entry.is_overdue || entry.row.may_return;
    let away: BTreeSet<u64> = disks.iter().filter(is_away).map(|entry| entry.disk).collect();
    let bytes: u64 = loads.iter().filter(|load| away.contains(&load.disk)).map(|load| load.bytes).sum();
    machines.len() >= machines_needed && bytes <= room.values().sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Machines with one disk of 1,000 bytes each, of which the first `silent` are overdue.
    fn can_rebuild(policy: &str, machines: u64, silent: u64, held_bytes: u64) -> bool {
        let entry = |disk: u64| DiskEntry {
            disk,
            row: DiskRow { node: format!("n{disk}"), ..DiskRow::default() },
            alive: disk >= silent,
            is_overdue: disk < silent,
            total_bytes: 1000,
            available_bytes: 1000 - held_bytes,
            ..DiskEntry::default()
        };
        let disks: Vec<DiskEntry> = (0..machines).map(entry).collect();
        let loads: Vec<DiskLoad> = (0..machines).map(|disk| DiskLoad { disk, shards: 1, bytes: held_bytes }).collect();
        can_rebuild_machines(policy.parse().expect("a policy"), &disks, &loads)
    }

    #[test]
    fn a_rebuild_needs_enough_machines() {
        assert_eq!([3, 4].map(|machines| can_rebuild("copies:3", machines, 1, 10)), [false, true]);
        assert_eq!([3, 4].map(|machines| can_rebuild("ec:4+2", machines, 1, 10)), [false, true]);
    }

    #[test]
    fn a_rebuild_needs_room_for_all_that_are_silent() {
        assert_eq!([670, 680].map(|held_bytes| can_rebuild("copies:3", 4, 1, held_bytes)), [true, false]);
        assert_eq!([1, 2].map(|silent| can_rebuild("copies:3", 6, silent, 700)), [true, false]);
    }

    #[test]
    fn maintenance_outlasts_the_rebuild_delay() {
        let row = DiskRow { maintenance_until_clock_ms: Some(5000), ..DiskRow::default() };
        let has_ended = |clock_ms, silence_s| {
            Patience { rebuild_delay: Duration::from_secs(10), clock_ms }
                .has_ended(&row, Duration::from_secs(silence_s))
        };
        assert_eq!([has_ended(4000, 11), has_ended(6000, 9), has_ended(6000, 11)], [false, false, true]);
    }
}
