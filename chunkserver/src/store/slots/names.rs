//! Which slots may be taken while a store has a journal: those that its last record names, because a start reads no
//! others. Pure.

use std::collections::BTreeSet;

use super::set::SlotSet;

#[derive(Debug, Default)]
pub(super) struct NamedSlots {
    /// Named and not taken since. `None`: there is no journal, and any slot may be taken.
    usable: Option<BTreeSet<u64>>,
}

impl NamedSlots {
    pub(super) fn allows(&self, slot: u64) -> bool {
        self.usable.as_ref().is_none_or(|usable| usable.contains(&slot))
    }

    /// The lowest slot of `set` that may be taken.
    pub(super) fn first_of(&self, set: &SlotSet) -> Option<u64> {
        match &self.usable {
            Some(_) => self.iter().find(|slot| set.contains(*slot)),
            None => set.iter().next(),
        }
    }

    /// The slots of `set`, the named ones first.
    pub(super) fn prefer<'a>(&'a self, set: &'a SlotSet) -> impl Iterator<Item = u64> {
        let is_unnamed = |slot: &u64| self.usable.as_ref().is_none_or(|usable| !usable.contains(slot));
        self.iter().filter(|slot| set.contains(*slot)).chain(set.iter().filter(is_unnamed))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = u64> {
        self.usable.iter().flatten().copied()
    }

    pub(super) fn remove(&mut self, slot: u64) {
        if let Some(usable) = &mut self.usable {
            usable.remove(&slot);
        }
    }

    pub(super) fn extend(&mut self, slots: impl IntoIterator<Item = u64>) {
        if let Some(usable) = &mut self.usable {
            usable.extend(slots);
        }
    }

    /// Called before a journal record that names `slots` is written. After a crash either this record or the previous
    /// one may be the last, so only the slots that both name stay usable. Returns the rest of `slots`.
    pub(super) fn narrow_to(&mut self, slots: &BTreeSet<u64>) -> Vec<u64> {
        let (both, new): (Vec<u64>, Vec<u64>) = slots.iter().partition(|slot| self.allows(**slot));
        self.usable = Some(both.into_iter().collect());
        new
    }
}
