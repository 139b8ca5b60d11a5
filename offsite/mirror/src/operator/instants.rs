//! Chooses snapshots so that the volumes of a group get those of one instant. No IO, no clock.
//!
//! Their lists need not agree. Each member's snapshots expire by themselves, and a transfer that broke off leaves the members
//! with different times for the same instant.

use std::collections::BTreeMap;

use proto::site::rows::MirrorSnapshotRow;
use types::ids::DatasetId;

/// A dataset with the snapshots that would be suitable if it were chosen alone, oldest first.
pub(super) struct Candidates<'a> {
    pub dataset: DatasetId,
    /// The name of the dataset's group; empty if it is in none.
    pub group: &'a str,
    pub snapshots: Vec<&'a MirrorSnapshotRow>,
    /// The time on the cluster clock until which the dataset is known to have received nothing after the last of
    /// `snapshots`.
    pub unchanged_until_clock_ms: u64,
}

impl Candidates<'_> {
    fn has(&self, snapshot: &MirrorSnapshotRow) -> bool {
        self.snapshots.iter().any(|own| own.instant == snapshot.instant)
    }

    /// Whether another member's `snapshot` arrived without a matching one for this dataset. That happens while this
    /// dataset is deleted at the primary.
    fn was_left_out_of(&self, snapshot: &MirrorSnapshotRow) -> bool {
        let arrived = |snapshot: &MirrorSnapshotRow| snapshot.history.map(|period| period.arrived_clock_ms);
        let since = self.snapshots.last().and_then(|last| arrived(last));
        since.zip(arrived(snapshot)).is_some_and(|(since, then)| since < then && then < self.unchanged_until_clock_ms)
    }
}

/// Chooses the newest snapshot of each dataset, by dataset id. A group member skips the instants that another member
/// lacks, unless that member took no part in them: it was left out, or it joined the group later, so that the two have
/// no older instant in common either.
pub(super) fn newest<'a>(all: &[Candidates<'a>]) -> BTreeMap<DatasetId, &'a MirrorSnapshotRow> {
    let mut groups: BTreeMap<&str, Vec<&Candidates<'a>>> = BTreeMap::new();
    all.iter().filter(|one| !one.group.is_empty()).for_each(|one| groups.entry(one.group).or_default().push(one));
    let choose = |one: &Candidates<'a>| {
        let members = groups.get(one.group).map_or(&[][..], Vec::as_slice);
        let is_whole = |index: &usize| {
            let snapshot = one.snapshots[*index];
            let older = &one.snapshots[..*index];
            members.iter().all(|other| {
                other.has(snapshot)
                    || other.was_left_out_of(snapshot)
                    || !older.iter().rev().any(|older| other.has(older))
            })
        };
        Some((one.dataset, one.snapshots[(0..one.snapshots.len()).rfind(is_whole)?]))
    };
    all.iter().filter_map(choose).collect()
}

#[cfg(test)]
mod tests {
    use proto::site::rows::HistoryPeriod;
    use types::ids::DatasetId;

    use super::{Candidates, MirrorSnapshotRow, newest};

    /// Takes each dataset's group and instants, and gives the chosen instants; 0 = none.
    fn chosen(all: &[(&str, &[usize])]) -> Vec<u64> {
        chosen_if_unchanged_until(0, all)
    }

    /// Each instant is also the time of its arrival.
    fn chosen_if_unchanged_until(unchanged_until_clock_ms: u64, all: &[(&str, &[usize])]) -> Vec<u64> {
        let rows = Vec::from_iter((0..10).map(|instant| MirrorSnapshotRow {
            instant,
            history: Some(HistoryPeriod { arrived_clock_ms: instant, replaced_clock_ms: None }),
            ..MirrorSnapshotRow::default()
        }));
        let candidates = Vec::from_iter(all.iter().zip(0..).map(|((group, instants), dataset)| Candidates {
            dataset: DatasetId(dataset),
            group,
            snapshots: instants.iter().map(|instant| &rows[*instant]).collect(),
            unchanged_until_clock_ms,
        }));
        let found = newest(&candidates);
        candidates.iter().map(|one| found.get(&one.dataset).map_or(0, |snapshot| snapshot.instant)).collect()
    }

    #[test]
    fn members_get_the_newest_instant_that_all_have() {
        assert_eq!(chosen(&[("db", &[1, 2, 3]), ("db", &[1, 2]), ("", &[1, 4]), ("", &[1])]), [2, 2, 4, 1]);
        assert_eq!(chosen(&[("db", &[1, 3]), ("db", &[1, 2]), ("other", &[1, 5])]), [1, 1, 5]);
    }

    #[test]
    fn a_member_that_has_stopped_receiving_does_not_take_the_others_back() {
        let group: [(&str, &[usize]); 2] = [("db", &[1, 2, 3, 4]), ("db", &[1])];
        assert_eq!(chosen_if_unchanged_until(9, &group), [4, 1]);
        assert_eq!(chosen_if_unchanged_until(4, &group), [3, 1], "it has received 4, and lost it since");
    }

    #[test]
    fn a_member_that_joined_later_holds_the_others_to_nothing() {
        assert_eq!(chosen(&[("db", &[1, 2, 3]), ("db", &[1, 2]), ("db", &[7]), ("db", &[])]), [2, 2, 7, 0]);
    }
}
