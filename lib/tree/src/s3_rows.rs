//! Objects, versions, uploads, parts and tombstones as rows that snapshots see.
//!
//! They stay in the metadata's own tables, where requests read them without knowing of snapshots. Here they have keys relative
//! to their bucket. Their tick is stored as protobuf field 15 in front of the row, which other readers skip:
//!
//! ```text
//! 7d | tick u32, little-endian | the row          a row without this field has tick 0
//! ```
//!
//! A row that is kept aside counts as a reference to each of its blobs.

use proto::keys::{self as metadata, table};
use proto::rows::{BodyRow, ObjectRow, PartRow};
use proto::tree::errno::Errno;
use proto::tree::rows::OldRow;
use types::ids::{BucketId, Tick};

use crate::keys;
use crate::rows::Result;
use crate::store::{self, Tree};

/// Field 15 with the wire type of a `fixed32`.
const TICK_FIELD: u8 = 15 << 3 | 5;

/// Pairs each table's number in a tree's key space with its number in the metadata.
const TABLES: [(u8, u8); 5] = [
    (keys::OBJECT, table::OBJECT),
    (keys::OLD_VERSION, table::OLD_VERSION),
    (keys::UPLOAD, table::UPLOAD),
    (keys::UPLOAD_PART, table::PART),
    (keys::TOMBSTONE, table::TOMBSTONE),
];

/// The key in the metadata, if the key or prefix is of one of these tables.
///
/// Parts are not grouped by bucket there, so a prefix of parts must name their upload.
pub fn place_of(bucket: BucketId, key: &[u8]) -> Option<Vec<u8>> {
    let (_, table) = TABLES.into_iter().find(|(own, _)| *own == keys::table(key))?;
    let partition = metadata::partition_of(bucket).0.to_be_bytes();
    let bucket = bucket.0.to_be_bytes();
    Some([&[table][..], &partition, if table == table::PART { &[] } else { &bucket }, &key[1..]].concat())
}

/// The reverse of [`place_of`].
pub fn key_of(place: &[u8]) -> Vec<u8> {
    let (own, table) = TABLES.into_iter().find(|(_, table)| *table == place[0]).expect("a table that snapshots see");
    [&[own][..], &place[if table == table::PART { 3 } else { 11 }..]].concat()
}

/// A value that begins with its tick, as the metadata's tables hold it.
pub fn to_stored(value: &[u8]) -> Vec<u8> {
    [&[TICK_FIELD][..], &store::since(value).0.to_le_bytes(), store::unstamped(value)].concat()
}

/// The reverse of [`to_stored`].
pub fn from_stored(stored: &[u8]) -> Vec<u8> {
    match stored.split_first_chunk() {
        Some((&[TICK_FIELD, a, b, c, d], row)) => store::stamp(Tick(u32::from_le_bytes([a, b, c, d])), row),
        _ => store::stamp(Tick::NONE, stored),
    }
}

/// The blobs that a row refers to, if it is the old row of an object version or a part that is kept for a snapshot.
pub fn kept_body(key: &[u8], value: &[u8]) -> Result<BodyRow> {
    Ok(match key {
        [keys::OLD, keys::OBJECT | keys::OLD_VERSION, ..] => store::decode::<ObjectRow>(value)?.body,
        [keys::OLD, keys::UPLOAD_PART, ..] => store::decode::<PartRow>(value)?.body,
        _ => BodyRow::default(),
    })
}

/// Counts a version whose bytes have left the bucket, if a user's snapshot still has them. Returns the bytes that it has counted.
pub fn count_removed(tree: &mut Tree<'_>, key: &[u8], version: &ObjectRow) -> Result<u64> {
    count_at(tree, tree.head.newest_snapshot(), key, version)
}

/// Counts a version's bytes at its row in the snapshot of a tick (0: none), if it has one there.
///
/// A version has several old rows if it was tagged or became noncurrent between snapshots. Only the newest that a user's snapshot
/// sees counts, and the sweep passes the count on.
pub(crate) fn count_at(tree: &mut Tree<'_>, tick: Tick, key: &[u8], version: &ObjectRow) -> Result<u64> {
    if tick == Tick::NONE || version.size == 0 {
        return Ok(0);
    }
    for key in places_of_version(key, version)? {
        let Some(old) = tree.old_at_tick(tick, &key)? else { continue };
        let kept: ObjectRow = store::decode(&old.value)?;
        let entry = keys::by_tick(keys::OLD_BY_TICK, old.until, &key);
        if has_bytes_of(version, &kept)
            && let Some(uncounted) = tree.get::<OldRow>(store::LIVE, &entry)?.filter(|row| row.snapshot_bytes == 0)
        {
            // What was appended after the snapshot is not kept for it.
            let row = OldRow { snapshot_bytes: tree.hold_bytes(kept.size), ..uncounted };
            tree.put_as_of(store::since(&old.value), &entry, &proto::encode(&row));
            return Ok(row.snapshot_bytes);
        }
    }
    Ok(0)
}

/// Whether a later row of a key still has the bytes of an earlier one. Tags, appends and a copy onto itself keep them, and an overwrite does not.
pub fn has_bytes_of(later: &ObjectRow, earlier: &ObjectRow) -> bool {
    (later.id(), later.body.first_blob()) == (earlier.id(), earlier.body.first_blob())
}

/// Whether the bytes of an old row are counted elsewhere: in the snapshot of this later tick, or else in the bucket itself.
pub(crate) fn is_counted_later(tree: &Tree<'_>, later: Option<Tick>, key: &[u8], version: &ObjectRow) -> Result<bool> {
    for key in places_of_version(key, version)? {
        if let Some(value) = later.map_or_else(|| tree.rows.get(&key), |tick| tree.value_at_tick(tick, &key))?
            && has_bytes_of(&store::decode(&value)?, version)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The keys that a version has as the current object and as an old version. `key` is one of them.
pub(crate) fn places_of_version(key: &[u8], version: &ObjectRow) -> Result<[Vec<u8>; 2]> {
    let name = object_key(key)?;
    Ok([
        keys::named(keys::OBJECT, &[], name.as_bytes()),
        key_of(&metadata::old_version(BucketId(0), &name, version.id())),
    ])
}

/// The S3 key in the key of a version's row.
pub fn object_key(key: &[u8]) -> Result<String> {
    Ok(place_of(BucketId(0), key).and_then(|place| metadata::object_key_of(&place)).ok_or(Errno::Io)?)
}

#[cfg(test)]
mod tests {
    use proto::keys;
    use proto::rows::ObjectRow;
    use types::ids::{BucketId, Partition, Tick};

    use crate::store;

    #[test]
    fn readers_that_know_no_ticks_read_the_same_row() {
        let row = ObjectRow { size: 7, ..ObjectRow::default() };
        let stored = super::to_stored(&store::encode(Tick(0x0102), &row));
        assert_eq!(stored, b"\x7d\x02\x01\0\0\x08\x07\x22\0\x2a\0");
        assert_eq!(proto::decode::<ObjectRow>(&stored).ok(), Some(row.clone()));
        assert_eq!(proto::listing_fields::listed_object("k", &stored).map(|listed| listed.size), Some(7));
        assert_eq!(super::from_stored(&stored), store::encode(Tick(0x0102), &row));
        assert_eq!(super::from_stored(&proto::encode(&row)), store::encode(Tick::NONE, &row));
    }

    #[test]
    fn keys_lead_back_to_their_places() {
        let partition = Partition(3);
        let bucket = 3 << 48 | 9;
        for place in [
            keys::object(partition, BucketId(bucket), "a\0b"),
            keys::old_version(BucketId(bucket), "a\0b", 5),
            keys::upload(partition, BucketId(bucket), "k", 4),
            keys::part(partition, 4, 1),
            keys::tombstone(BucketId(bucket), "k", 5),
        ] {
            assert_eq!(super::place_of(BucketId(bucket), &super::key_of(&place)), Some(place));
        }
    }
}
