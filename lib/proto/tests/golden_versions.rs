//! Pins the keys and rows of versions, locks and usage.

use proto::bucket::{Quota, Usage, UsageRow};
use proto::keys;
use proto::lock::{LockMode, LockRow, Retention};
use proto::rows::{BlobRow, ObjectRow};
use types::ids::BucketId;

#[track_caller]
fn assert_bytes(bytes: &[u8], hex: &str) {
    assert_eq!(bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), hex.replace(' ', ""));
}

#[test]
fn keys_are_pinned() {
    let bucket = (1 << 48) + 2;
    assert_bytes(&keys::clock(), "0a");
    assert_bytes(&keys::setting(BucketId(bucket), 3), "13 0001 0001000000000002 03");
    assert_bytes(&keys::usage(BucketId(bucket)), "14 0001 0001000000000002");
    assert_bytes(&keys::lifecycle_scan(BucketId(bucket)), "15 0001 0001000000000002");
    assert_bytes(&keys::account_usage("a"), "16 61");
    assert_bytes(&keys::event_queue("a"), "17 61");
    assert_bytes(&keys::event("a", 1), "18 61 0001 0000000000000001");
    assert_bytes(&keys::old_version(BucketId(bucket), "a", 0), "21 0001 0001000000000002 61 0001 0000000000000000");
    assert_bytes(
        &keys::old_version(BucketId(bucket), "a\0", 1),
        "21 0001 0001000000000002 6100ff 0001 fffffffffffffffe",
    );
    assert_bytes(&keys::tombstone(BucketId(bucket), "a", 1), "24 0001 0001000000000002 61 0001 0000000000000001");
    assert_eq!(keys::object_key_of(&keys::old_version(BucketId(bucket), "a\0", 1)).as_deref(), Some("a\0"));
}

#[test]
fn rows_are_pinned() {
    let old = ObjectRow { version: 1, is_suspended: true, clock_ms: 2, replaced_clock_ms: 3, ..ObjectRow::default() };
    assert_bytes(&proto::encode(&old), "1801 2200 2a00 4001 4802 5003");
    assert_bytes(&proto::encode(&BlobRow { shares: 1, ..BlobRow::default() }), "1801");
    let mode = LockMode::Compliance.into();
    let retention = Retention { mode, until_ms: 5, until_clock_ms: 6, ..Retention::default() };
    assert_bytes(&proto::encode(&LockRow { retention, legal_hold: Some(false) }), "0a06 080210052006 1000");
    let usage = Usage { bytes: 1, objects: 2, old_versions: 3, delete_markers: 4 };
    let row = UsageRow {
        usage,
        quota: Quota { bytes: 5, objects: 6, ..Quota::default() },
        is_counted: true,
        ..UsageRow::default()
    };
    assert_bytes(&proto::encode(&row), "0a08 0801100218032004 1204 08051006 1801");
}
