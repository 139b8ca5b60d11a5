//! A transaction over the state store: reads see its own writes; it ends as one batch.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeSet;

use platform::injected::{InjectedBug, InjectedBugs};
use proto::Encodable;
use proto::home::RowHome;
use proto::keys::{self, Counter};
use types::ids::Partition;

use super::changed_units::ChangedUnits;
use super::counters::Counters;
use crate::store::changes::{Change, Changes};
use crate::store::{Batch, FrozenState, StoreFault, Visit};

/// The rows that a walk through a whole table has in memory.
pub(super) const ROWS_AT_ONCE: usize = 256;

/// A protobuf message as the value of a row.
pub trait Row: Encodable {
    /// Decodes a stored value; damage is the store's fault.
    fn from_bytes(bytes: &[u8]) -> Result<Self, StoreFault> {
        proto::decode(bytes).map_err(|error| StoreFault(error.to_string()))
    }
}

impl<M: Encodable> Row for M {}

type KeyValue = (Vec<u8>, Vec<u8>);

/// Changes on top of a store. A read fails only if the store is damaged.
pub struct Txn<'a> {
    store: &'a dyn FrozenState,
    changes: Changes,
    /// What each change since the savepoint replaced, newest last.
    undo: Option<Vec<(Vec<u8>, Option<Change>)>>,
    injected: InjectedBugs,
    /// Of the command that is being applied.
    pub(super) changed_units: ChangedUnits,
    pub(super) counters: Counters,
    /// The blobs and extents that this command has released.
    pub(super) released_rows: usize,
    /// The units of trees on which results have depended, if they are gathered.
    read_units: Option<RefCell<BTreeSet<u64>>>,
    /// What the present command has used, if homes are checked.
    accesses: Option<RefCell<BTreeSet<Access>>>,
}

/// A command's use of some rows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Access {
    pub table: &'static str,
    pub home: RowHome,
    pub is_write: bool,
}

/// The state with the transaction's own changes, for code that reads it through a transaction of its own.
impl FrozenState for Txn<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        self.get_bytes(key)
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault> {
        let scan = |visit: &mut Visit<'_>| {
            self.changes.scan_over(start, end, visit, |visit| self.store.scan(start, end, visit))
        };
        if self.accesses.is_none() {
            return scan(visit);
        }
        self.note_access(start, None, false);
        scan(&mut |key, value| {
            self.note_access(key, Some(value), false);
            visit(key, value)
        })
    }
}

impl<'a> Txn<'a> {
    pub fn new(store: &'a dyn FrozenState) -> Txn<'a> {
        Txn {
            store,
            changes: Changes::default(),
            undo: None,
            injected: InjectedBugs::default(),
            changed_units: ChangedUnits::default(),
            counters: Counters::default(),
            released_rows: 0,
            read_units: None,
            accesses: None,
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

    /// Records which rows each command uses, so that [`super::homes::check`] can judge it. That costs time, so a server does not.
    pub fn checking_homes(self) -> Txn<'a> {
        Txn { accesses: Some(RefCell::default()), ..self }
    }

    pub(super) fn take_accesses(&self) -> BTreeSet<Access> {
        self.accesses.as_ref().map(RefCell::take).unwrap_or_default()
    }

    #[inline]
    fn note_access(&self, key: &[u8], value: Option<&[u8]>, is_write: bool) {
        if let Some(accesses) = &self.accesses {
            // A key of no table is reported as one that no command may use.
            let (table, home) =
                keys::row_home::home_of(key, value).unwrap_or(("an unknown table", RowHome::EachReplica));
            accesses.borrow_mut().insert(Access { table, home, is_write });
        }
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
        let value = match self.changes.get(key) {
            Some(change) => change.value.as_deref().map(Cow::Borrowed),
            None => self.store.get(key)?.map(Cow::Owned),
        };
        self.note_access(key, value.as_deref(), false);
        Ok(value)
    }

    pub fn put<R: Row>(&mut self, key: Vec<u8>, row: &R) {
        self.put_bytes(key, proto::encode(row));
    }

    /// Puts a row that the caller has just found absent. If it is deleted soon, the database never sees it.
    pub(super) fn put_new<R: Row>(&mut self, key: Vec<u8>, row: &R) {
        self.change(key, Change { value: Some(proto::encode(row).into()), is_new: true });
    }

    pub fn put_bytes(&mut self, key: Vec<u8>, bytes: Vec<u8>) {
        self.change(key, Change { value: Some(bytes.into()), is_new: false });
    }

    pub fn delete(&mut self, key: Vec<u8>) {
        self.change(key, Change { value: None, is_new: false });
    }

    /// For a row that is usually absent. RocksDB would store its deletion all the same, as a tombstone that every scan of
    /// the table has to step over.
    pub(super) fn delete_if_present(&mut self, key: Vec<u8>) -> Result<(), StoreFault> {
        if self.read(&key)?.is_some() {
            self.delete(key);
        }
        Ok(())
    }

    fn change(&mut self, key: Vec<u8>, change: Change) {
        self.note_access(&key, change.value.as_deref(), true);
        match &mut self.undo {
            Some(undo) => undo.push((key.clone(), self.changes.set(key, change))),
            None => _ = self.changes.set(key, change),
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
                self.changes.undo(key, before);
            }
        }
        done
    }

    /// The rows that the present step has changed and that `is_wanted` accepts, with the values that they had before it.
    pub(super) fn rows_before_step(&self, is_wanted: impl Fn(&[u8]) -> bool) -> Result<Batch, StoreFault> {
        let mut seen = BTreeSet::new();
        let mut rows = Batch::new();
        for (key, earlier) in self.undo.iter().flatten().filter(|(key, _)| is_wanted(key) && seen.insert(key)) {
            let value = match earlier {
                Some(change) => change.value.as_deref().map(<[u8]>::to_vec),
                None => self.store.get(key)?,
            };
            rows.push((key.clone(), value));
        }
        Ok(rows)
    }

    /// The keys with a prefix that this transaction has put.
    pub(super) fn keys_put_with(&self, prefix: &[u8]) -> Result<Vec<Vec<u8>>, StoreFault> {
        let mut found = Vec::new();
        let mut visit = |key: &[u8], _: &[u8]| {
            found.push(key.to_vec());
            true
        };
        self.changes.scan_over(prefix, keys::after_prefix(prefix).as_deref(), &mut visit, |_| Ok(()))?;
        Ok(found)
    }

    /// All rows of a small table.
    pub(crate) fn table<R: Row>(&self, table: u8) -> Result<Vec<R>, StoreFault> {
        self.scan_prefix(&[table], usize::MAX)?.iter().map(|(_, value)| R::from_bytes(value)).collect()
    }

    /// The first `max` rows of a table that `is_wanted` accepts, from the key `from` on. It keeps no other row in memory.
    pub(crate) fn find<R: Row>(
        &self,
        from: &[u8],
        max: usize,
        mut is_wanted: impl FnMut(&R) -> Result<bool, StoreFault>,
    ) -> Result<Vec<R>, StoreFault> {
        let mut rows = Vec::new();
        let mut judged = Ok(());
        self.scan(from, keys::after_prefix(&from[..1]).as_deref(), &mut |_, value| {
            judged = R::from_bytes(value)
                .and_then(|row| is_wanted(&row).map(|is_wanted| rows.extend(is_wanted.then_some(row))));
            judged.is_ok() && rows.len() < max
        })?;
        judged.map(|()| rows)
    }

    /// Visits the values of all rows with a prefix, and has no more than `at_once` in memory.
    pub(crate) fn for_each_value(
        &self,
        prefix: &[u8],
        at_once: usize,
        mut visit: impl FnMut(&[u8]) -> Result<(), StoreFault>,
    ) -> Result<(), StoreFault> {
        self.for_each_row(prefix, at_once, |_, value| visit(value))
    }

    /// Like [`Txn::for_each_value`], with the keys.
    pub(super) fn for_each_row(
        &self,
        prefix: &[u8],
        at_once: usize,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), StoreFault>,
    ) -> Result<(), StoreFault> {
        let mut from = prefix.to_vec();
        loop {
            let rows = self.scan_prefix_from(prefix, &from, at_once)?;
            rows.iter().try_for_each(|(key, value)| visit(key, value))?;
            let Some((last, _)) = rows.last() else { return Ok(()) };
            from = keys::after(last);
        }
    }

    /// Like [`Txn::for_each_row`], for a visitor that changes rows.
    pub(super) fn update_for_each_row<E: From<StoreFault>>(
        &mut self,
        prefix: &[u8],
        at_once: usize,
        mut visit: impl FnMut(&mut Self, &[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut from = prefix.to_vec();
        loop {
            let rows = self.scan_prefix_from(prefix, &from, at_once)?;
            rows.iter().try_for_each(|(key, value)| visit(self, key, value))?;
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
        let mut rows = Vec::new();
        self.scan(prefix.max(from), keys::after_prefix(prefix).as_deref(), &mut |key, value| {
            rows.push((key.to_vec(), value.to_vec()));
            rows.len() < max
        })?;
        rows.truncate(max);
        Ok(rows)
    }

    /// The next number of a counter of a partition; numbers start at 1 and are never reused.
    pub fn next(&mut self, partition: Partition, which: Counter) -> Result<u64, StoreFault> {
        let key = keys::counter(partition, which);
        let last = self.get::<proto::rows::CounterRow>(&key)?.map_or(0, |row| row.last);
        self.put(key, &proto::rows::CounterRow { last: last + 1 });
        Ok(last + 1)
    }

    pub fn into_batch(self) -> Batch {
        self.changes.into_batch()
    }

    pub(crate) fn into_changes(self) -> Changes {
        self.changes
    }
}
