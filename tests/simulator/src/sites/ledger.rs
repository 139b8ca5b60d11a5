//! Every state that a dataset has had at a primary, and the writes that led to it.
//!
//! A state says which write each slot holds. The slot of the latest write is never emptied, so no history comes back to an
//! earlier state, and a state tells which writes it includes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use platform::clock::Instant;

use crate::slots::SlotState;

pub struct Acknowledged {
    pub write: u64,
    pub at: Instant,
    /// The dataset's epoch at the time of the write; 0 before the dataset was mirrored.
    pub epoch: u64,
    /// The site that has acknowledged it.
    pub side: usize,
}

/// A failover to an earlier time. Only the site that runs it keeps the writes that it takes back.
struct GoingBack {
    side: usize,
    began: Instant,
    /// When those writes were acknowledged.
    taken_back: Range<Instant>,
}

#[derive(Default)]
pub struct Ledger {
    /// Every state that the dataset has had, with the writes that it includes. The empty state is implied.
    states: BTreeMap<SlotState, BTreeSet<u64>>,
    acknowledged: Vec<Acknowledged>,
    /// The writes of the final state and of the diverged ones.
    kept: BTreeSet<u64>,
    /// The writes that each site was seen to hold in its copy.
    mirrored: [BTreeSet<u64>; 2],
    /// The writes that a site forgot when it was restored from an image.
    forgotten: BTreeSet<u64>,
    goings_back: Vec<GoingBack>,
    /// The writes that were kept only as diverged, by a site that was then restored from an image.
    forgotten_diverged: BTreeSet<u64>,
}

impl Ledger {
    pub fn has_had(&self, state: &SlotState) -> bool {
        state.iter().all(Option::is_none) || self.states.contains_key(state)
    }

    /// Records a write before it is sent, since it may take effect without being acknowledged.
    pub fn begin(&mut self, write: u64, before: &SlotState, after: SlotState) {
        let included = self.states.get(before).cloned().unwrap_or_default();
        self.states.entry(after).or_default().extend(included.into_iter().chain([write]));
    }

    pub fn acknowledge(&mut self, write: Acknowledged) {
        self.acknowledged.push(write);
    }

    /// A write of this epoch that was acknowledged before a time, and that the state lacks.
    pub fn lacking(&self, state: &SlotState, epoch: u64, before: Instant) -> Option<u64> {
        let due = self.acknowledged.iter().filter(|one| one.epoch == epoch && one.at < before);
        let due = due.filter(|one| !self.forgotten.contains(&one.write));
        due.map(|one| one.write).find(|write| !self.states.get(state).is_some_and(|included| included.contains(write)))
    }

    pub fn note_mirrored(&mut self, side: usize, state: &SlotState) {
        self.mirrored[side].extend(self.states.get(state).into_iter().flatten());
    }

    /// Records a failover to an earlier time before it is run. Until it has an outcome, it may take any write back.
    pub fn begin_going_back(&mut self, side: usize, began: Instant) {
        self.goings_back.push(GoingBack { side, began, taken_back: Instant(0)..Instant(u64::MAX) });
    }

    pub fn end_going_back(&mut self, side: usize, taken_back: Range<Instant>) {
        let last = self.goings_back.iter_mut().rfind(|one| one.side == side);
        last.expect("it has begun").taken_back = taken_back;
    }

    /// Records that a site has forgotten what it acknowledged since a time, and what it has kept as diverged since then.
    pub fn roll_back(&mut self, side: usize, to: Instant) {
        let since = self.acknowledged.iter().filter(|one| one.side == side && one.at >= to);
        self.forgotten.extend(since.map(|one| one.write));
        for going_back in self.goings_back.iter().filter(|one| one.side == side && one.began >= to) {
            let taken_back = self.acknowledged.iter().filter(|one| going_back.taken_back.contains(&one.at));
            self.forgotten_diverged.extend(taken_back.map(|one| one.write));
        }
    }

    pub fn keep(&mut self, state: &SlotState) {
        self.kept.extend(self.states.get(state).into_iter().flatten());
    }

    /// Checks the final result, and describes the acknowledged writes that are neither live nor kept as diverged, if
    /// there are any. A write that its site has forgotten counts only if it had reached the other site.
    pub fn lost(&self) -> Option<String> {
        let must_stay = |one: &&Acknowledged| {
            !self.forgotten.contains(&one.write) || self.mirrored[1 - one.side].contains(&one.write)
        };
        let writes = self.acknowledged.iter().filter(must_stay).map(|one| one.write);
        let lost = Vec::from_iter(
            writes.filter(|write| !self.kept.contains(write) && !self.forgotten_diverged.contains(write)),
        );
        (!lost.is_empty()).then(|| format!("the acknowledged writes {lost:?} are neither live nor diverged"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_on_a_branch_is_lost_unless_that_branch_is_kept() {
        let mut ledger = Ledger::default();
        let first = vec![Some(1)];
        let east = vec![Some(2)];
        let west = vec![Some(3)];
        for (write, before, after) in [(1, &vec![None], &first), (2, &first, &east), (3, &first, &west)] {
            ledger.begin(write, before, after.clone());
            ledger.acknowledge(Acknowledged { write, at: Instant(write), epoch: 1, side: 0 });
        }
        assert!(ledger.has_had(&east) && !ledger.has_had(&vec![Some(4)]));
        assert_eq!([Instant(2), Instant(3)].map(|before| ledger.lacking(&first, 1, before)), [None, Some(2)]);
        ledger.keep(&west);
        assert!(ledger.lost().is_some_and(|what| what.contains("[2]")));
        ledger.keep(&east);
        assert_eq!(ledger.lost(), None);
    }

    #[test]
    fn a_write_that_its_site_has_forgotten_must_stay_only_if_it_was_mirrored() {
        let mut ledger = Ledger::default();
        for write in 1..=2 {
            ledger.begin(write, &vec![Some(write - 1)], vec![Some(write)]);
            ledger.acknowledge(Acknowledged { write, at: Instant(write), epoch: 1, side: 0 });
        }
        ledger.note_mirrored(1, &vec![Some(1)]);
        ledger.roll_back(0, Instant(0));
        assert_eq!(ledger.lacking(&vec![None], 1, Instant(3)), None);
        assert!(ledger.lost().is_some_and(|what| what.contains("[1]")));
    }

    #[test]
    fn writes_that_a_site_has_taken_back_since_its_image_go_with_that_site() {
        let lost = |going_back_side: usize, image: Instant| {
            let mut ledger = Ledger::default();
            for write in 1..=3 {
                ledger.acknowledge(Acknowledged { write, at: Instant(write), epoch: 1, side: 1 });
            }
            ledger.begin_going_back(going_back_side, Instant(3));
            ledger.end_going_back(going_back_side, Instant(2)..Instant(3));
            ledger.roll_back(0, image);
            ledger.lost().expect("nothing is kept")
        };
        assert!(lost(0, Instant(0)).contains("[1, 3]"));
        assert!(lost(0, Instant(4)).contains("[1, 2, 3]"));
        assert!(lost(1, Instant(0)).contains("[1, 2, 3]"));
    }
}
