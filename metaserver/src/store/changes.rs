//! Changes that lie on top of a state: those of a transaction, or those of a map in the write buffer. No IO.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;

use bytes::Bytes;

use super::fault::StoreFault;

/// Puts (Some) and deletes (None), applied together.
pub type Batch = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// Visits keys and values until it returns `false`.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> bool + 'a;

#[derive(Clone)]
pub(crate) struct Change {
    /// `None` deletes the row.
    pub value: Option<Bytes>,
    /// The state below is known not to have the row, so its deletion need not be stored.
    pub is_new: bool,
}

/// Puts and deletes, sorted by key.
#[derive(Clone, Default)]
pub struct Changes(BTreeMap<Vec<u8>, Change>);

impl Changes {
    /// Each key with its new value, or with `None` if the row is deleted.
    pub fn rows(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> + Clone {
        self.0.iter().map(|(key, change)| (key.as_slice(), change.value.as_deref()))
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Change> {
        self.0.get(key)
    }

    /// Returns the change that this one replaces.
    pub(crate) fn set(&mut self, key: Vec<u8>, change: Change) -> Option<Change> {
        match self.0.entry(key) {
            Entry::Occupied(mut earlier) => Some(earlier.insert(Change { is_new: earlier.get().is_new, ..change })),
            Entry::Vacant(place) => {
                place.insert(change);
                None
            }
        }
    }

    /// Reverses a call of [`Changes::set`] that has returned `replaced`.
    pub(crate) fn undo(&mut self, key: Vec<u8>, replaced: Option<Change>) {
        match replaced {
            Some(change) => self.0.insert(key, change),
            None => self.0.remove(&key),
        };
    }

    /// Adds changes that were made on top of these. A new row that they delete leaves no trace.
    pub(super) fn merge(&mut self, later: &Changes) {
        for (key, change) in &later.0 {
            match self.0.get_mut(key) {
                Some(earlier) if earlier.is_new && change.value.is_none() => _ = self.0.remove(key),
                Some(earlier) => earlier.value.clone_from(&change.value),
                None if change.is_new && change.value.is_none() => {}
                None => _ = self.0.insert(key.clone(), change.clone()),
            }
        }
    }

    /// Visits the rows of `start..end` as they are with these changes. `scan_below` visits the same range without them.
    pub(crate) fn scan_over(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut Visit<'_>,
        scan_below: impl FnOnce(&mut Visit<'_>) -> Result<(), StoreFault>,
    ) -> Result<(), StoreFault> {
        if end.is_some_and(|end| end <= start) {
            return Ok(());
        }
        let upper = end.map_or(Bound::Unbounded, Bound::Excluded);
        let mut own = self.0.range::<[u8], _>((Bound::Included(start), upper)).peekable();
        let mut goes_on = true;
        scan_below(&mut |key, value| {
            let mut is_replaced = false;
            while let Some((own_key, change)) = own.next_if(|(own_key, _)| goes_on && &own_key[..] <= key) {
                is_replaced = own_key == key;
                goes_on = change.value.as_ref().is_none_or(|value| visit(own_key, value));
            }
            goes_on = goes_on && (is_replaced || visit(key, value));
            goes_on
        })?;
        while let Some((key, change)) = own.next_if(|_| goes_on) {
            goes_on = change.value.as_ref().is_none_or(|value| visit(key, value));
        }
        Ok(())
    }

    pub(crate) fn into_batch(self) -> Batch {
        self.0.into_iter().map(|(key, change)| (key, change.value.map(Vec::from))).collect()
    }
}

impl From<&Batch> for Changes {
    fn from(batch: &Batch) -> Changes {
        let change = |value: &Option<Vec<u8>>| Change { value: value.clone().map(Bytes::from), is_new: false };
        Changes(batch.iter().map(|(key, value)| (key.clone(), change(value))).collect())
    }
}
