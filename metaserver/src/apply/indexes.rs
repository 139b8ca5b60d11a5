//! Secondary indexes, by which a command finds a few rows of a large table by something that their keys do not begin with.
//!
//! Commands do not write an index. After each command, [`follow`] derives the entries from the rows that it has changed.
//! Invariant, from the feature level of an index on: between commands, there is an entry exactly for each term that a row has.

use std::collections::BTreeSet;

use proto::bucket_snapshot::CloneRow;
use proto::encryption::KmsKeyRow;
use proto::keys::{self, table};
use proto::level;
use proto::rows::{AccessKeyRow, ClusterRow, TrashRow};
use proto::trash::TrashedVolumeRow;
use proto::volume::VolumeRow;
use types::ids::BucketId;
use types::names::ROOT_ACCOUNT;
use types::volume::account_of;

use super::txn::{ROWS_AT_ONCE, Row, Txn};
use crate::store::StoreFault;

/// The term of a KMS key that waits for its deletion.
const RETIRED: &str = "retired";

/// An index of the rows with one prefix. If they have several, those share their entries, and a lookup passes over the others'.
pub(super) struct Index<R> {
    /// The feature level from which it has entries.
    since: u64,
    prefix: &'static [u8],
    /// The text under which a row with this key is found. The index leaves out the rows for which it is empty.
    term: fn(&[u8], &R) -> String,
}

pub(super) const VOLUMES_OF_GROUP: Index<VolumeRow> =
    Index { since: level::SECONDARY_INDEXES, prefix: &[table::VOLUME], term: |_, row| row.group.clone() };
pub(super) const TRASHED_VOLUMES_OF_GROUP: Index<TrashedVolumeRow> = Index {
    since: level::SECONDARY_INDEXES,
    prefix: &[table::TRASHED_VOLUME],
    term: |_, row| row.volume.group.clone(),
};
pub(super) const TRASHED_VOLUMES_OF_ACCOUNT: Index<TrashedVolumeRow> = Index {
    since: level::SECONDARY_INDEXES,
    prefix: &[table::TRASHED_VOLUME],
    term: |_, row| account_of(&row.volume.name).into(),
};
pub(super) const DELETED_VOLUMES_OF_ACCOUNT: Index<VolumeRow> = Index {
    since: level::SECONDARY_INDEXES,
    prefix: &[table::DELETED_VOLUME],
    term: |_, row| account_of(&row.name).into(),
};
pub(super) const TRASHED_BUCKETS_OF_ACCOUNT: Index<TrashRow> =
    Index { since: level::SECONDARY_INDEXES, prefix: &[table::TRASH], term: |_, row| row.bucket.owner.clone() };
pub(super) const CLONES_OF_ACCOUNT: Index<CloneRow> =
    Index { since: level::SECONDARY_INDEXES, prefix: &[table::CLONE], term: |_, row| row.bucket.owner.clone() };
const ROOT_KEYS: Index<AccessKeyRow> = Index {
    since: level::SECONDARY_INDEXES,
    prefix: &[table::ACCESS_KEY],
    term: |_, row| if row.is_root { ROOT_ACCOUNT.into() } else { String::new() },
};
const CLONES_OF_BUCKET: Index<CloneRow> =
    Index { since: level::KEY_AND_CLONE_INDEXES, prefix: &[table::CLONE], term: |_, row| term_of(row.source()) };
const KMS_USES_OF_BUCKET: Index<()> = Index {
    since: level::KEY_AND_CLONE_INDEXES,
    prefix: keys::KMS_USES,
    term: |key, _| keys::last_u64(key).map(BucketId).map(term_of).unwrap_or_default(),
};
const RETIRED_KMS_KEYS: Index<KmsKeyRow> = Index {
    since: level::KEY_AND_CLONE_INDEXES,
    prefix: keys::KMS_KEYS,
    term: |_, row| if row.retired_clock_ms.is_some() { RETIRED.into() } else { String::new() },
};

const ALL: [&dyn AnyIndex; 10] = [
    &VOLUMES_OF_GROUP,
    &TRASHED_VOLUMES_OF_GROUP,
    &TRASHED_VOLUMES_OF_ACCOUNT,
    &DELETED_VOLUMES_OF_ACCOUNT,
    &TRASHED_BUCKETS_OF_ACCOUNT,
    &CLONES_OF_ACCOUNT,
    &ROOT_KEYS,
    &CLONES_OF_BUCKET,
    &KMS_USES_OF_BUCKET,
    &RETIRED_KMS_KEYS,
];

impl<R: Row> Index<R> {
    /// The rows that have this term, in the order of their keys. Below the level of the index it reads the whole table.
    pub(super) fn find(&self, txn: &Txn<'_>, term: &str) -> Result<Vec<R>, StoreFault> {
        let mut found = Vec::new();
        self.for_each(txn, term, |_, row| {
            found.push(row);
            Ok(())
        })?;
        Ok(found)
    }

    /// Like [`Index::find`], with the keys. It holds only one row at a time.
    pub(super) fn for_each(
        &self,
        txn: &Txn<'_>,
        term: &str,
        mut visit: impl FnMut(&[u8], R) -> Result<(), StoreFault>,
    ) -> Result<(), StoreFault> {
        let mut visit_if_of_term = |key: &[u8], value: &[u8]| {
            let row = R::from_bytes(value)?;
            if (self.term)(key, &row) == term { visit(key, row) } else { Ok(()) }
        };
        if stored_level(txn)? < self.since {
            txn.for_each_row(self.prefix, ROWS_AT_ONCE, visit_if_of_term)?;
        } else if !term.is_empty() {
            for key in self.candidates(txn, term)? {
                txn.get_bytes(&key)?.map(|value| visit_if_of_term(&key, &value)).transpose()?;
            }
        }
        Ok(())
    }

    /// The keys of the rows that may have this term.
    fn candidates(&self, txn: &Txn<'_>, term: &str) -> Result<BTreeSet<Vec<u8>>, StoreFault> {
        let key_start = keys::index_entry(term, &[]).len();
        let entries = txn.scan_prefix(&keys::index_entry(term, self.prefix), usize::MAX)?;
        let indexed = entries.into_iter().map(|(entry, _)| entry[key_start..].to_vec());
        // The entries do not yet show what the present command has changed.
        Ok(indexed.chain(txn.keys_put_with(self.prefix)?).collect())
    }
}

pub(super) fn root_key_count(txn: &Txn<'_>) -> Result<usize, StoreFault> {
    Ok(ROOT_KEYS.find(txn, ROOT_ACCOUNT)?.len())
}

/// The clones that are being filled from a bucket.
pub(super) fn clones_of(txn: &Txn<'_>, source: BucketId) -> Result<Vec<CloneRow>, StoreFault> {
    CLONES_OF_BUCKET.find(txn, &term_of(source))
}

/// The names of the KMS keys that a bucket has used. Some may have been deleted since.
pub(super) fn kms_keys_used_by(txn: &Txn<'_>, bucket: BucketId) -> Result<Vec<String>, StoreFault> {
    let mut names = Vec::new();
    KMS_USES_OF_BUCKET.for_each(txn, &term_of(bucket), |key, ()| {
        names.extend(keys::name_of_kms_use(key).map(str::to_owned));
        Ok(())
    })?;
    Ok(names)
}

/// The KMS keys that the other site has deleted, and that this one still keeps for its history.
pub(crate) fn retired_kms_keys(txn: &Txn<'_>) -> Result<Vec<KmsKeyRow>, StoreFault> {
    RETIRED_KMS_KEYS.find(txn, RETIRED)
}

fn term_of(bucket: BucketId) -> String {
    bucket.0.to_string()
}

/// An index, whatever the type of its rows.
trait AnyIndex {
    fn since(&self) -> u64;

    fn prefix(&self) -> &'static [u8];

    /// The key of a row's entry, if it has one.
    fn entry(&self, key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, StoreFault>;
}

impl<R: Row> AnyIndex for Index<R> {
    fn since(&self) -> u64 {
        self.since
    }

    fn prefix(&self) -> &'static [u8] {
        self.prefix
    }

    fn entry(&self, key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        let term = (self.term)(key, &R::from_bytes(value)?);
        Ok((!term.is_empty()).then(|| keys::index_entry(&term, key)))
    }
}

fn indexes_of(key: &[u8], level: u64) -> impl Iterator<Item = &'static dyn AnyIndex> {
    ALL.into_iter().filter(move |index| key.starts_with(index.prefix()) && index.since() <= level)
}

/// The keys of the entries that a row has with this value. A row that is absent has none.
fn entries_of(key: &[u8], value: Option<&[u8]>, level: u64) -> Result<BTreeSet<Vec<u8>>, StoreFault> {
    indexes_of(key, level).filter_map(|index| index.entry(key, value?).transpose()).collect()
}

fn stored_level(txn: &Txn<'_>) -> Result<u64, StoreFault> {
    Ok(txn.get::<ClusterRow>(&keys::cluster())?.map_or(0, |row| row.feature_level))
}

/// Brings the entries up to date at the end of a command.
pub(super) fn follow(txn: &mut Txn<'_>, level: u64) -> Result<(), StoreFault> {
    for (key, value) in txn.rows_before_step(|key| indexes_of(key, level).next().is_some())? {
        let before = entries_of(&key, value.as_deref(), level)?;
        let after = entries_of(&key, txn.get_bytes(&key)?.as_deref(), level)?;
        before.difference(&after).for_each(|entry| txn.delete(entry.clone()));
        after.difference(&before).for_each(|entry| txn.put_bytes(entry.clone(), Vec::new()));
    }
    Ok(())
}

/// Visits the entries that the rows should have at a feature level.
fn for_each_wanted_entry(
    txn: &Txn<'_>,
    level: u64,
    mut visit: impl FnMut(Vec<u8>) -> Result<(), StoreFault>,
) -> Result<(), StoreFault> {
    let indexes = ALL.into_iter().filter(|index| index.since() <= level);
    BTreeSet::from_iter(indexes.map(AnyIndex::prefix)).into_iter().try_for_each(|prefix| {
        txn.for_each_row(prefix, ROWS_AT_ONCE, |key, value| {
            entries_of(key, Some(value), level)?.into_iter().try_for_each(&mut visit)
        })
    })
}

/// Writes the entries of the indexes that a feature level adds, when the cluster rises to it.
pub(super) fn fill(txn: &mut Txn<'_>, level: u64) -> Result<(), StoreFault> {
    let added = ALL.into_iter().filter(|index| index.since() == level);
    BTreeSet::from_iter(added.map(AnyIndex::prefix)).into_iter().try_for_each(|prefix| {
        txn.update_for_each_row(prefix, ROWS_AT_ONCE, |txn, key, value| {
            entries_of(key, Some(value), level)?.into_iter().for_each(|entry| txn.put_bytes(entry, Vec::new()));
            Ok(())
        })
    })
}

/// Says how the entries differ from those that the rows should have, if they do.
pub(super) fn problem(txn: &Txn<'_>) -> Result<Option<String>, StoreFault> {
    let level = stored_level(txn)?;
    let mut found_count = 0_u64;
    let mut missing_count = 0_u64;
    for_each_wanted_entry(txn, level, |entry| {
        let count = if txn.get_bytes(&entry)?.is_some() { &mut found_count } else { &mut missing_count };
        *count += 1;
        Ok(())
    })?;
    let mut stored_count = 0_u64;
    txn.for_each_value(&[table::INDEX], ROWS_AT_ONCE, |_| {
        stored_count += 1;
        Ok(())
    })?;
    let stale_count = stored_count.saturating_sub(found_count);
    Ok((missing_count + stale_count > 0)
        .then(|| format!("the secondary indexes lack {missing_count} entries, and have {stale_count} that fit no row")))
}
