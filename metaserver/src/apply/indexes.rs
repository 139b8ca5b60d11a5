//! Secondary indexes, by which a command finds a few rows of a large table by a field that is not in their keys.
//!
//! Commands do not write an index. After each command, [`follow`] derives the entries from the rows that it has changed.
//! Invariant, from [`level::SECONDARY_INDEXES`] on: between commands, there is an entry exactly for each term that a row has.

use std::collections::BTreeSet;

use proto::bucket_snapshot::CloneRow;
use proto::keys::{self, table};
use proto::level;
use proto::rows::{AccessKeyRow, ClusterRow, TrashRow};
use proto::trash::TrashedVolumeRow;
use proto::volume::VolumeRow;
use types::names::ROOT_ACCOUNT;
use types::volume::account_of;

use super::txn::{Row, Txn};
use crate::store::StoreFault;

const ROWS_AT_ONCE: usize = 256;

/// An index of one table. If a table has several, they share their entries, and a lookup passes over those of the others.
pub(super) struct Index<R> {
    table: u8,
    /// The text under which a row is found. The index leaves out the rows for which it is empty.
    term: fn(&R) -> &str,
}

pub(super) const VOLUMES_OF_GROUP: Index<VolumeRow> = Index { table: table::VOLUME, term: |row| &row.group };
pub(super) const TRASHED_VOLUMES_OF_GROUP: Index<TrashedVolumeRow> =
    Index { table: table::TRASHED_VOLUME, term: |row| &row.volume.group };
pub(super) const TRASHED_VOLUMES_OF_ACCOUNT: Index<TrashedVolumeRow> =
    Index { table: table::TRASHED_VOLUME, term: |row| account_of(&row.volume.name) };
pub(super) const DELETED_VOLUMES_OF_ACCOUNT: Index<VolumeRow> =
    Index { table: table::DELETED_VOLUME, term: |row| account_of(&row.name) };
pub(super) const TRASHED_BUCKETS_OF_ACCOUNT: Index<TrashRow> =
    Index { table: table::TRASH, term: |row| &row.bucket.owner };
pub(super) const CLONES_OF_ACCOUNT: Index<CloneRow> = Index { table: table::CLONE, term: |row| &row.bucket.owner };
const ROOT_KEYS: Index<AccessKeyRow> =
    Index { table: table::ACCESS_KEY, term: |row| if row.is_root { ROOT_ACCOUNT } else { "" } };

const ALL: [&dyn AnyIndex; 7] = [
    &VOLUMES_OF_GROUP,
    &TRASHED_VOLUMES_OF_GROUP,
    &TRASHED_VOLUMES_OF_ACCOUNT,
    &DELETED_VOLUMES_OF_ACCOUNT,
    &TRASHED_BUCKETS_OF_ACCOUNT,
    &CLONES_OF_ACCOUNT,
    &ROOT_KEYS,
];

impl<R: Row> Index<R> {
    /// The rows that have this term, in the order of their keys. Below the level of the indexes it reads the whole table.
    pub(super) fn find(&self, txn: &Txn<'_>, term: &str) -> Result<Vec<R>, StoreFault> {
        if !are_kept(txn)? {
            return txn.find(&[self.table], usize::MAX, |row| Ok((self.term)(row) == term));
        }
        if term.is_empty() {
            return Ok(Vec::new());
        }
        let of_term = keys::index_entry(term, &[]);
        let entries = txn.scan_prefix(&keys::index_entry(term, &[self.table]), usize::MAX)?;
        let indexed = entries.iter().map(|(entry, _)| &entry[of_term.len()..]);
        // The entries do not yet show what the present command has changed.
        let changed = txn.keys_put_in(self.table)?;
        let mut rows = Vec::new();
        for key in indexed.chain(changed.iter().map(Vec::as_slice)).collect::<BTreeSet<_>>() {
            rows.extend(txn.get(key)?.filter(|row| (self.term)(row) == term));
        }
        Ok(rows)
    }
}

pub(super) fn root_key_count(txn: &Txn<'_>) -> Result<usize, StoreFault> {
    Ok(ROOT_KEYS.find(txn, ROOT_ACCOUNT)?.len())
}

/// An index, whatever the type of its rows.
trait AnyIndex {
    fn table(&self) -> u8;

    /// The key of a row's entry, if it has one.
    fn entry(&self, key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, StoreFault>;
}

impl<R: Row> AnyIndex for Index<R> {
    fn table(&self) -> u8 {
        self.table
    }

    fn entry(&self, key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        let row = R::from_bytes(value)?;
        let term = (self.term)(&row);
        Ok((!term.is_empty()).then(|| keys::index_entry(term, key)))
    }
}

fn indexes_of(key: &[u8]) -> impl Iterator<Item = &'static dyn AnyIndex> {
    ALL.into_iter().filter(move |index| key.first() == Some(&index.table()))
}

/// The keys of the entries that a row has with this value. A row that is absent has none.
fn entries_of(key: &[u8], value: Option<&[u8]>) -> Result<BTreeSet<Vec<u8>>, StoreFault> {
    indexes_of(key).filter_map(|index| index.entry(key, value?).transpose()).collect()
}

fn are_kept(txn: &Txn<'_>) -> Result<bool, StoreFault> {
    let cluster = txn.get::<ClusterRow>(&keys::cluster())?;
    Ok(cluster.is_some_and(|row| row.feature_level >= level::SECONDARY_INDEXES))
}

/// Brings the entries up to date at the end of a command.
pub(super) fn follow(txn: &mut Txn<'_>) -> Result<(), StoreFault> {
    for (key, value) in txn.rows_before_step(|key| indexes_of(key).next().is_some())? {
        let before = entries_of(&key, value.as_deref())?;
        let after = entries_of(&key, txn.get_bytes(&key)?.as_deref())?;
        before.difference(&after).for_each(|entry| txn.delete(entry.clone()));
        after.difference(&before).for_each(|entry| txn.put_bytes(entry.clone(), Vec::new()));
    }
    Ok(())
}

/// Visits the entries that the rows should have.
fn for_each_wanted_entry(
    txn: &Txn<'_>,
    mut visit: impl FnMut(Vec<u8>) -> Result<(), StoreFault>,
) -> Result<(), StoreFault> {
    BTreeSet::from_iter(ALL.map(AnyIndex::table)).into_iter().try_for_each(|table| {
        txn.for_each_row(&[table], ROWS_AT_ONCE, |key, value| {
            entries_of(key, Some(value))?.into_iter().try_for_each(&mut visit)
        })
    })
}

/// Writes all entries, when the cluster rises to their level.
pub(super) fn fill(txn: &mut Txn<'_>) -> Result<(), StoreFault> {
    let mut entries = Vec::new();
    for_each_wanted_entry(txn, |entry| {
        entries.push(entry);
        Ok(())
    })?;
    entries.into_iter().for_each(|entry| txn.put_bytes(entry, Vec::new()));
    Ok(())
}

/// Says how the entries differ from those that the rows should have, if they do.
pub(super) fn problem(txn: &Txn<'_>) -> Result<Option<String>, StoreFault> {
    let mut found_count = 0_u64;
    let mut missing_count = 0_u64;
    if are_kept(txn)? {
        for_each_wanted_entry(txn, |entry| {
            let count = if txn.get_bytes(&entry)?.is_some() { &mut found_count } else { &mut missing_count };
            *count += 1;
            Ok(())
        })?;
    }
    let mut stored_count = 0_u64;
    txn.for_each_value(&[table::INDEX], ROWS_AT_ONCE, |_| {
        stored_count += 1;
        Ok(())
    })?;
    let stale_count = stored_count.saturating_sub(found_count);
    Ok((missing_count + stale_count > 0)
        .then(|| format!("the secondary indexes lack {missing_count} entries, and have {stale_count} that fit no row")))
}
