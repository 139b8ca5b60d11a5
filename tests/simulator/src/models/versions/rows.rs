//! Reads the real rows and compares them with a plain bucket.

use std::cmp::Reverse;

use metaserver::apply::txn::{Row, Txn};
use metaserver::store::StateStore;
use proto::bucket::UsageRow;
use proto::keys::{self, table};
use proto::rows::{BodyRow, ObjectRow, PartRow, UploadRow};
use types::ids::BucketId;

use super::bucket::{Moment, PlainBucket, PlainLock, PlainVersion};

/// A row, or an empty one if there is none.
pub(super) fn get<R: Row + Default>(store: &StateStore, key: &[u8]) -> R {
    Txn::new(store).get(key).expect("apply wrote the row").unwrap_or_default()
}

pub(super) fn blobs(body: &BodyRow) -> Vec<u64> {
    body.blobs.iter().map(|part| part.blob).collect()
}

/// The number of a delete marker that a lifecycle rule has just added, which no outcome tells.
pub(super) fn newest_old_number(store: &StateStore, bucket: BucketId, key: &str) -> u64 {
    scan::<ObjectRow>(store, &keys::old_versions(bucket, key)).iter().map(|(_, row)| row.version).max().unwrap_or(0)
}

/// Checks the versions under a prefix of keys, the uploads and the usage.
pub(super) fn check(store: &StateStore, bucket: &PlainBucket, prefix: &str) {
    let of_table = |table| scan::<ObjectRow>(store, &keys::content(table, bucket.id, prefix));
    let mut found: Vec<_> = [table::OBJECT, table::OLD_VERSION].into_iter().flat_map(of_table).collect();
    found.sort_by_cached_key(|(place, row)| (keys::object_key_of(place), Reverse(row.version)));
    let mut found = found.into_iter().map(|(place, row)| (place, plain(&row)));
    for (key, version) in bucket.all_versions() {
        assert_eq!(found.next(), Some((bucket.place(key, version), version.clone())), "a version of {key:?}");
    }
    assert_eq!(found.next(), None, "a version too many");
    check_uploads(store, bucket);
    let totals: UsageRow = get(store, &keys::usage(bucket.id));
    let holds = bucket.all_versions().filter(|(_, version)| version.lock.is_held).count() as u64;
    let expected = (bucket.usage(), holds, bucket.uncounted_from.is_none());
    assert_eq!((totals.usage, totals.holds, totals.is_counted), expected, "the bucket's totals");
}

fn check_uploads(store: &StateStore, bucket: &PlainBucket) {
    let partition = keys::partition_of(bucket.id);
    assert_eq!(scan::<UploadRow>(store, &keys::uploads(partition, bucket.id)).len(), bucket.uploads.len(), "uploads");
    for (id, upload) in &bucket.uploads {
        let found = scan::<PartRow>(store, &keys::parts(partition, *id));
        let found = found.iter().map(|(place, row)| (keys::part_of(place), row.size, blobs(&row.body)));
        let expected = upload.parts.iter().map(|(number, part)| (Some(*number), part.size, part.blobs.clone()));
        assert!(found.eq(expected), "the parts of upload {id} differ");
    }
}

fn scan<R: Row>(store: &StateStore, prefix: &[u8]) -> Vec<(Vec<u8>, R)> {
    let found = Txn::new(store).scan_prefix(prefix, usize::MAX).expect("a map cannot be damaged");
    found.into_iter().map(|(key, value)| (key, R::from_bytes(&value).expect("apply wrote the row"))).collect()
}

fn plain(row: &ObjectRow) -> PlainVersion {
    let lock = row.meta.lock.unwrap_or_default();
    let until = Moment { wall_ms: lock.retention.until_ms, true_ms: lock.retention.until_clock_ms };
    let true_ms = if row.clock_ms == 0 { row.modified_ms } else { row.clock_ms };
    PlainVersion {
        id: row.id(),
        is_marker: row.delete_marker,
        is_tagged: !row.meta.tags.is_empty(),
        size: row.size,
        blobs: blobs(&row.body),
        lock: PlainLock { mode: lock.retention.mode(), until, is_held: lock.legal_hold() },
        written: Moment { wall_ms: row.modified_ms, true_ms },
        replaced_ms: row.replaced_clock_ms,
    }
}
