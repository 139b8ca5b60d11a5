//! A transaction over the state store: reads see its own writes; it ends as one batch.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use platform::injected::{InjectedBug, InjectedBugs};
use proto::Encodable;
use proto::keys::{self, Counter};
use types::ids::Partition;

use super::changed_units::ChangedUnits;
use super::counters::Counters;
use crate::store::{Batch, FrozenState, StoreFault};

/// A protobuf message as the value of a row.
pub trait Row: Encodable {
    /// Decodes a stored value; damage is the store's fault.
    fn from_bytes(bytes: &[u8]) -> Result<Self, StoreFault> {
        proto::decode(bytes).map_err(|error| StoreFault(error.to_string()))
    }
}

impl<M: Encodable> Row for M {}

/// A row's value in a transaction; none: the row is deleted.
type Change = Option<Vec<u8>>;

type KeyValue = (Vec<u8>, Vec<u8>);

/// Changes on top of a store. A read fails only if the store is damaged.
pub struct Txn<'a> {
    store: &'a dyn FrozenState,
    changes: BTreeMap<Vec<u8>, Change>,
    /// What each change since the savepoint replaced, newest last.
    undo: Option<Vec<(Vec<u8>, Option<Change>)>>,
    injected: InjectedBugs,
    /// Of the command that is being applied.
    pub(super) changed_units: ChangedUnits,
    pub(super) counters: Counters,
    /// The units of trees on which results have depended, if they are gathered.
    read_units: Option<RefCell<BTreeSet<u64>>>,
}

/// The state with the transaction's own changes, for code that reads it through a transaction of its own.
impl FrozenState for Txn<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        self.get_bytes(key)
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut crate::store::Visit<'_>) -> Result<(), StoreFault> {
        if end.is_some_and(|end| end <= start) {
            return Ok(());
        }
        let upper = end.map_or(Bound::Unbounded, Bound::Excluded);
        let mut own = self.changes.range::<[u8], _>((Bound::Included(start), upper)).peekable();
        let mut goes_on = true;
        self.store.scan(start, end, &mut |key, value| {
            let mut is_replaced = false;
            while let Some((own_key, change)) = own.next_if(|(own_key, _)| goes_on && &own_key[..] <= key) {
                is_replaced = own_key == key;
                goes_on = change.as_ref().is_none_or(|value| visit(own_key, value));
            }
            goes_on = goes_on && (is_replaced || visit(key, value));
            goes_on
        })?;
        while let Some((key, change)) = own.next_if(|_| goes_on) {
            goes_on = change.as_ref().is_none_or(|value| visit(key, value));
        }
        Ok(())
    }
}

impl<'a> Txn<'a> {
    pub fn new(store: &'a dyn FrozenState) -> Txn<'a> {
        Txn {
            store,
            changes: BTreeMap::new(),
            undo: None,
            injected: InjectedBugs::default(),
            changed_units: ChangedUnits::default(),
            counters: Counters::default(),
            read_units: None,
        }
    }

    /// For a query or a dry run, after which the leader revokes the delegations of what it has read.
    pub(crate) fn gathering_units(store: &'a dyn FrozenState) -> Txn<'a> {
        Txn { read_units: Some(RefCell::default()), ..Txn::new(store) }
    }

    pub(super) fn note_read(&self, unit: u64) {
        self.read_units.as_ref().inspect(|units| _ = units.borrow_mut().insert(unit));
    }

    /// Takes the units that were read so far, in ascending order.
    pub(crate) fn take_read_units(&self) -> Vec<u64> {
        self.read_units.iter().flat_map(RefCell::take).collect()
    }

    /// Switches these injected bugs on.
    pub fn with_mistakes(self, injected: InjectedBugs) -> Txn<'a> {
        Txn { injected, ..self }
    }

    /// Whether an injected bug is switched on.
    pub fn injected(&self, bug: InjectedBug) -> bool {
        self.injected.has(bug)
    }

    pub fn get<R: Row>(&self, key: &[u8]) -> Result<Option<R>, StoreFault> {
        match self.read(key)? {
            Some(bytes) => R::from_bytes(&bytes).map(Some),
            None => Ok(None),
        }
    }

    pub fn get_bytes(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        Ok(self.read(key)?.map(Cow::into_owned))
    }

    fn read(&self, key: &[u8]) -> Result<Option<Cow<'_, [u8]>>, StoreFault> {
        match self.changes.get(key) {
            Some(change) => Ok(change.as_deref().map(Cow::Borrowed)),
            None => Ok(self.store.get(key)?.map(Cow::Owned)),
        }
    }

    pub fn put<R: Row>(&mut self, key: Vec<u8>, row: &R) {
        self.change(key, Some(proto::encode(row)));
    }

    pub fn put_bytes(&mut self, key: Vec<u8>, bytes: Vec<u8>) {
        self.change(key, Some(bytes));
    }

    pub fn delete(&mut self, key: Vec<u8>) {
        self.change(key, None);
    }

    fn change(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        let before = self.changes.insert(key.clone(), value);
        if let Some(undo) = &mut self.undo {
            undo.push((key, before));
        }
    }

    /// Runs a step. If it fails, its changes are undone and its error is returned.
    pub fn all_or_nothing<T, E>(&mut self, step: impl FnOnce(&mut Self) -> Result<T, E>) -> Result<T, E> {
        assert!(self.undo.is_none(), "steps do not nest");
        self.undo = Some(Vec::new());
        let done = step(self);
        let undo = self.undo.take().unwrap_or_default();
        if done.is_err() {
            for (key, before) in undo.into_iter().rev() {
                match before {
                    Some(value) => self.changes.insert(key, value),
                    None => self.changes.remove(&key),
                };
            }
        }
        done
    }

    /// All rows of a small table.
    pub(crate) fn table<R: Row>(&self, table: u8) -> Result<Vec<R>, StoreFault> {
        self.scan_prefix(&[table], usize::MAX)?.iter().map(|(_, value)| R::from_bytes(value)).collect()
    }

    /// Visits the values of all rows with a prefix, and has no more than `at_once` in memory.
    pub(crate) fn for_each_value(
        &self,
        prefix: &[u8],
        at_once: usize,
        mut visit: impl FnMut(&[u8]) -> Result<(), StoreFault>,
    ) -> Result<(), StoreFault> {
        let mut from = prefix.to_vec();
        loop {
            let rows = self.scan_prefix_from(prefix, &from, at_once)?;
            rows.iter().try_for_each(|(_, value)| visit(value))?;
            let Some((last, _)) = rows.last() else { return Ok(()) };
            from = keys::after(last);
        }
    }

    /// All rows with a prefix, at most `max`, own changes included.
    pub fn scan_prefix(&self, prefix: &[u8], max: usize) -> Result<Vec<KeyValue>, StoreFault> {
        self.scan_prefix_from(prefix, prefix, max)
    }

    /// Rows with a prefix whose keys are not below `from`, at most `max`, own changes included.
    pub fn scan_prefix_from(&self, prefix: &[u8], from: &[u8], max: usize) -> Result<Vec<KeyValue>, StoreFault> {
        let end = keys::after_prefix(prefix);
        let start = prefix.max(from);
        if end.as_deref().is_some_and(|end| end <= start) {
            return Ok(Vec::new());
        }
        let upper = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let own: Vec<(&Vec<u8>, &Change)> = self.changes.range::<[u8], _>((Bound::Included(start), upper)).collect();
        let mut rows = BTreeMap::new();
        // Own deletions may hide stored rows: read that many more.
        let wanted = max.saturating_add(own.len());
        self.store.scan(start, end.as_deref(), &mut |key, value| {
            rows.insert(key.to_vec(), value.to_vec());
            rows.len() < wanted
        })?;
        for (key, change) in own {
            match change {
                Some(value) => rows.insert(key.clone(), value.clone()),
                None => rows.remove(key),
            };
        }
        Ok(rows.into_iter().take(max).collect())
    }

    /// The next number of a counter of a partition; numbers start at 1 and are never reused.
    pub fn next(&mut self, partition: Partition, which: Counter) -> Result<u64, StoreFault> {
        let key = keys::counter(partition, which);
        let last = self.get::<proto::rows::CounterRow>(&key)?.map_or(0, |row| row.last);
        self.put(key, &proto::rows::CounterRow { last: last + 1 });
        Ok(last + 1)
    }

    pub fn into_batch(self) -> Batch {
        self.changes.into_iter().collect()
    }
}
