//! Queries for versions: one by its id, and listings, which merge the tables of current and of old versions.

use proto::ask::VersionListing;
use proto::keys::{self, table};
use proto::query::{AskObject, AskObjects, AskVersions, ListedObject, ListedVersion};
use proto::rows::{ObjectRow, Versioning};
use proto::version::NULL;
use types::ids::BucketId;

use crate::apply::txn::Txn;
use crate::apply::{bucket_lookup, imports, versions};
use crate::store::StoreFault;

/// The most rows of one page.
const PAGE_MAX: usize = 1000;

/// The version asked for, or the latest. Either may be a delete marker.
pub(super) fn lookup(txn: &Txn<'_>, ask: &AskObject) -> Result<Option<ObjectRow>, StoreFault> {
    let mut found = match ask.version {
        Some(id) => versions::find(txn, ask.bucket(), &ask.key, id)?,
        None => versions::current(txn, ask.bucket(), &ask.key)?,
    };
    if found.is_none()
        && ask.version.is_none()
        && bucket_lookup::by_number(txn, ask.bucket())?.is_some_and(|row| row.versioning() != Versioning::Unversioned)
    {
        found = versions::marker(txn, ask.bucket(), &ask.key)?;
    }
    // To a gateway a tombstone looks like a delete marker, so it does not ask the source.
    if found.is_none() && ask.version.is_none() && imports::is_deleted(txn, ask.bucket(), &ask.key)? {
        return Ok(Some(ObjectRow { delete_marker: true, ..ObjectRow::default() }));
    }
    Ok(found.map(|found| found.row))
}

pub(crate) fn list(txn: &Txn<'_>, ask: &AskVersions) -> Result<VersionListing, StoreFault> {
    let AskObjects { bucket, prefix, after, max, .. } = &ask.objects;
    let mut page = VersionPage {
        txn,
        bucket: BucketId(*bucket),
        room: (*max as usize).min(PAGE_MAX),
        listing: VersionListing::default(),
    };
    let is_inside = !after.is_empty() && after.starts_with(prefix);
    let rolled = ask.objects.common_prefix(after).filter(|_| is_inside);
    if is_inside && rolled.is_none() {
        let null = versions::find(txn, BucketId(*bucket), after, NULL)?;
        page.add_key(after, if ask.after_null { null.map_or(u64::MAX, |null| null.row.version) } else { ask.below() })?;
    }
    let mut cursors =
        [table::OBJECT, table::OLD_VERSION].map(|table| KeyCursor { ask: &ask.objects, table, key: None });
    for cursor in &mut cursors {
        cursor.seek(txn, after, rolled.filter(|rolled| rolled == after))?;
    }
    while !page.listing.truncated
        && let Some(key) = cursors.iter().filter_map(|cursor| cursor.key.clone()).min()
    {
        let rolled = ask.objects.common_prefix(&key);
        match rolled {
            Some(rolled) => page.add_prefix(rolled),
            None => page.add_key(&key, u64::MAX)?,
        }
        let is_listed = |other: &String| rolled.map_or(*other == key, |rolled| other.starts_with(rolled));
        for cursor in cursors.iter_mut().filter(|cursor| cursor.key.as_ref().is_some_and(is_listed)) {
            cursor.seek(txn, &key, rolled)?;
        }
    }
    Ok(page.listing)
}

/// Walks the distinct keys of one table.
struct KeyCursor<'a> {
    ask: &'a AskObjects,
    table: u8,
    key: Option<String>,
}

impl KeyCursor<'_> {
    /// Moves behind a key, or behind all keys of its common prefix.
    fn seek(&mut self, txn: &Txn<'_>, key: &str, rolled: Option<&str>) -> Result<(), StoreFault> {
        let rows_of = |prefix: &str| keys::content(self.table, self.ask.bucket(), prefix);
        let from = rolled
            .and_then(|rolled| keys::after_prefix(&rows_of(rolled)))
            .unwrap_or_else(|| rows_of(&format!("{key}\0")));
        let next = txn.scan_prefix_from(&rows_of(&self.ask.prefix), &from, 1)?.pop();
        self.key = next.and_then(|(place, _)| keys::object_key_of(&place));
        Ok(())
    }
}

struct VersionPage<'a> {
    txn: &'a Txn<'a>,
    bucket: BucketId,
    room: usize,
    listing: VersionListing,
}

impl VersionPage<'_> {
    fn add_prefix(&mut self, prefix: &str) {
        if self.admit(prefix) {
            self.listing.prefixes.push(prefix.to_owned());
        }
    }

    /// Adds the versions of a key whose numbers are lower than `below`.
    fn add_key(&mut self, key: &str, below: u64) -> Result<(), StoreFault> {
        let current = versions::current(self.txn, self.bucket, key)?.filter(|current| current.row.version < below);
        for version in current.into_iter().chain(versions::older(self.txn, self.bucket, key, below, self.room + 1)?) {
            if self.admit(key) {
                self.listing.versions.push(listed(key, version.row));
            }
        }
        Ok(())
    }

    /// Takes room for one row, or marks the page as truncated.
    fn admit(&mut self, name: &str) -> bool {
        self.listing.truncated = self.room == 0;
        if self.room > 0 {
            self.room -= 1;
            name.clone_into(&mut self.listing.next_after);
        }
        !self.listing.truncated
    }
}

fn listed(key: &str, row: ObjectRow) -> ListedVersion {
    ListedVersion {
        number: row.version,
        is_null: row.id() == NULL,
        is_latest: row.is_latest(),
        delete_marker: row.delete_marker,
        object: ListedObject {
            key: key.to_owned(),
            size: row.size,
            modified_ms: row.modified_ms,
            etag: row.meta.etag,
            owner: row.meta.owner,
            storage_class: row.meta.storage_class,
            checksum_kinds: row.meta.checksums.into_iter().map(|pair| pair.name).collect(),
            checksum_type: row.meta.checksum_type,
        },
    }
}
