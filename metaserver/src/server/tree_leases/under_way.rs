//! The changes of one tree that are under way, and the reads that they spoil for caching.
//!
//! A change is under way from before their recall until it is applied. A read may run on another thread, so it can also be
//! spoilt by a change that has ended by the time it returns.

use std::collections::{BTreeMap, BTreeSet};

use proto::tree::lease::Units;

/// A unit number that stands for the whole tree. No inode has this number.
const WHOLE_TREE: u64 = 0;

#[derive(Default)]
pub(super) struct UnderWay {
    /// By unit and the lease of the sender, how many changes are under way.
    counts: BTreeMap<(u64, u64), usize>,
    /// By ticket, the lease of each read under way and the units that others have changed since it began.
    reads: BTreeMap<u64, (u64, BTreeSet<u64>)>,
    last_ticket: u64,
}

impl UnderWay {
    pub fn is_empty(&self) -> bool {
        self.counts.is_empty() && self.reads.is_empty()
    }

    pub fn begin_change(&mut self, units: &Units, sender: u64) {
        keys(units).for_each(|unit| *self.counts.entry((unit, sender)).or_default() += 1);
    }

    pub fn end_change(&mut self, units: &Units, sender: u64) {
        for unit in keys(units) {
            if let Some(count @ 2..) = self.counts.remove(&(unit, sender)) {
                self.counts.insert((unit, sender), count - 1);
            }
        }
        for (_, changed) in self.reads.values_mut().filter(|(lease, _)| *lease != sender) {
            changed.extend(keys(units));
        }
    }

    pub fn begin_read(&mut self, lease: u64) -> u64 {
        self.last_ticket += 1;
        self.reads.insert(self.last_ticket, (lease, BTreeSet::new()));
        self.last_ticket
    }

    pub fn end_read(&mut self, ticket: u64) {
        self.reads.remove(&ticket);
    }

    /// Whether only the reader itself can have changed a unit since the read began, or be about to.
    pub fn is_undisturbed(&self, ticket: u64, unit: u64) -> bool {
        let Some((lease, changed)) = self.reads.get(&ticket) else { return false };
        !changed.contains(&unit) && !changed.contains(&WHOLE_TREE) && !self.is_changed_by_another(unit, *lease)
    }

    /// Whether a change of the unit is under way whose sender has another lease.
    pub fn is_changed_by_another(&self, unit: u64, lease: u64) -> bool {
        let mut changes =
            [unit, WHOLE_TREE].into_iter().flat_map(|unit| self.counts.range((unit, 0)..=(unit, u64::MAX)));
        changes.any(|((_, sender), _)| *sender != lease)
    }
}

fn keys(units: &Units) -> impl Iterator<Item = u64> {
    units.units.iter().copied().chain(units.is_whole_tree.then_some(WHOLE_TREE))
}

#[cfg(test)]
mod tests {
    use proto::tree::lease::Units;
    use types::ids::BucketId;

    use super::UnderWay;

    #[test]
    fn change_spoils_the_reads_of_other_mounts_that_it_overlaps() {
        let mut under_way = UnderWay::default();
        let units = Units { bucket: 1, units: vec![7], is_whole_tree: false };
        let [own, other] = [1, 2].map(|lease| under_way.begin_read(lease));
        under_way.begin_change(&units, 1);
        assert!(
            under_way.is_undisturbed(own, 7)
                && !under_way.is_undisturbed(other, 7)
                && under_way.is_undisturbed(other, 8)
        );
        under_way.end_change(&units, 1);
        let later = under_way.begin_read(2);
        assert!(!under_way.is_undisturbed(other, 7) && under_way.is_undisturbed(later, 7));
        under_way.begin_change(&Units::whole_tree(BucketId(1)), 0);
        assert!(!under_way.is_undisturbed(own, 8));
    }
}
