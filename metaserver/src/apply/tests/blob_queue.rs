//! Promises of apply about objects and files with very many extents.

use proto::level;
use proto::meta::{AbortUpload, ReleaseBlobs};
use proto::tree::change::MaintainTree;
use proto::version::{CopyObject, VersionRef};
use tree::rows::Rows;
use types::ids::SessionId;

use super::*;
use crate::apply::blob_queue::RELEASED_ROWS_MAX;
use crate::apply::check;
use crate::apply::context::Env;
use crate::apply::tree_rows::TreeRows;

const PARTS: u32 = 20;
const EXTENTS_OF_PART: u64 = 1280;
const PART_LEN: u64 = 5 << 20;

/// An upload whose parts have many extents, all in one chunk.
struct Huge {
    world: World,
    bucket: BucketId,
    chunk: u64,
    upload: u64,
}

impl Huge {
    fn new(feature_level: u64) -> Huge {
        Huge::in_bucket(feature_level, World::bucket)
    }

    /// A complete file.
    fn in_tree(feature_level: u64) -> Huge {
        let mut huge = Huge::in_bucket(feature_level, |world| world.tree_of("u"));
        huge.complete_upload();
        huge
    }

    fn in_bucket(feature_level: u64, create_bucket: fn(&mut World) -> BucketId) -> Huge {
        let mut world = World::of_level(feature_level);
        let bucket = create_bucket(&mut world);
        let chunk = world.chunk();
        let create = CreateUpload { bucket: bucket.0, key: "huge".into(), ..CreateUpload::default() };
        let upload = world.command(1, Body::CreateUpload(create)).read::<UploadCreated>().id;
        for number in 1..=PARTS {
            let len = PART_LEN / EXTENTS_OF_PART;
            let start = u64::from(number) * PART_LEN;
            let extent = |index| ExtentRow { logical: index * len, chunk, offset: start + index * len, len };
            let body =
                NewBody { extents: (0..EXTENTS_OF_PART).map(extent).collect(), size: PART_LEN, ..NewBody::default() };
            let part = PutPart { bucket: bucket.0, key: "huge".into(), upload, number, body, ..PutPart::default() };
            assert_eq!(world.command(1, Body::PutPart(part)).refusal(), None);
        }
        Huge { world, bucket: BucketId(bucket.0), chunk, upload }
    }

    fn complete_upload(&mut self) {
        let parts = (1..=PARTS).map(|number| NamedPart { number, ..NamedPart::default() }).collect();
        let bucket = self.bucket;
        let upload = self.upload;
        let complete =
            CompleteUpload { bucket: bucket.0, key: "huge".into(), upload, parts, ..CompleteUpload::default() };
        assert_eq!(self.world.command(1, Body::CompleteUpload(complete)).refusal(), None);
    }

    fn complete(&mut self) -> ObjectRow {
        self.complete_upload();
        let stored = Txn::new(&self.world.store).get(&keys::object(Partition(1), self.bucket, "huge"));
        stored.expect("store is sound").expect("an object")
    }

    fn delete(&mut self, key: &str) {
        let delete = DeleteObject { bucket: self.bucket.0, key: key.into(), ..DeleteObject::default() };
        assert_eq!(self.world.command(1, Body::DeleteObject(delete)).refusal(), None);
    }

    fn keys(&self, table: u8) -> Vec<Vec<u8>> {
        let rows = Txn::new(&self.world.store).scan_prefix(&[table], usize::MAX).expect("store is sound");
        rows.into_iter().map(|(key, _)| key).collect()
    }

    /// Checks that a step releases a bounded number of extents and leaves all counts right.
    fn bounded(&mut self, step: impl FnOnce(&mut Huge)) {
        let before = self.keys(keys::table::REFERENCE).len();
        step(self);
        let released = before - self.keys(keys::table::REFERENCE).len();
        assert!(released < RELEASED_ROWS_MAX + EXTENTS_OF_PART as usize, "{released} extents in one command");
        assert_eq!(check::run(&self.world.store).problems, Vec::<String>::new());
    }

    /// Every page names all blobs that were queued in the beginning, as a command that comes late does.
    fn release_all(&mut self) {
        let blobs: Vec<u64> =
            self.keys(keys::table::QUEUED_BLOB).iter().filter_map(|key| keys::last_u64(key)).collect();
        assert!(!blobs.is_empty());
        for _ in 0..PARTS {
            let body = Some(Body::ReleaseBlobs(ReleaseBlobs { blobs: blobs.clone() }));
            let command = Command { partition: 1, body, ..Command::default() };
            self.bounded(|huge| assert_eq!(huge.world.run(&command).refusal(), None));
        }
        assert_eq!(self.keys(keys::table::QUEUED_BLOB).len(), 0);
    }

    fn live_bytes(&self) -> u64 {
        self.world.row(self.chunk).expect("chunk").live_bytes
    }
}

#[test]
fn a_huge_object_is_gone_at_once_and_its_bytes_come_back_by_pages() {
    let mut huge = Huge::new(level::CURRENT);
    huge.complete();
    huge.bounded(|huge| huge.delete("huge"));
    assert_eq!(huge.keys(keys::table::OBJECT).len(), 0);
    huge.release_all();
    assert_eq!((huge.live_bytes(), huge.keys(keys::table::BLOB).len()), (0, 0));
}

#[test]
fn a_huge_upload_is_aborted_by_pages() {
    let mut huge = Huge::new(level::CURRENT);
    let abort = AbortUpload { bucket: huge.bucket.0, key: "huge".into(), upload: huge.upload };
    huge.bounded(|huge| assert_eq!(huge.world.command(1, Body::AbortUpload(abort)).refusal(), None));
    huge.release_all();
    assert_eq!(huge.live_bytes(), 0);
}

#[test]
fn a_copy_keeps_its_bytes_and_the_last_name_frees_them() {
    let mut huge = Huge::new(level::CURRENT);
    let source = VersionRef::of(huge.bucket, "huge", &huge.complete());
    let copy = CopyObject { bucket: huge.bucket.0, key: "copy".into(), source, ..CopyObject::default() };
    assert_eq!(huge.world.command(1, Body::CopyObject(copy)).refusal(), None);
    huge.bounded(|huge| huge.delete("huge"));
    assert_eq!(huge.live_bytes(), u64::from(PARTS) * PART_LEN);
    huge.bounded(|huge| huge.delete("copy"));
    huge.release_all();
    assert_eq!(huge.live_bytes(), 0);
}

#[test]
fn the_bytes_of_a_huge_file_come_back_by_pages() {
    let mut huge = Huge::in_tree(level::CURRENT);
    huge.bounded(|huge| huge.delete("huge"));
    huge.bounded(|huge| _ = huge.world.succeed(Body::MaintainTree(MaintainTree { bucket: huge.bucket.0 })));
    huge.release_all();
    assert_eq!((huge.live_bytes(), huge.keys(keys::table::BLOB).len()), (0, 0));
}

/// A standby removes each piece in a step of its own, and so does a mount's queue for each change.
#[test]
fn the_steps_of_a_command_share_one_bound() {
    let huge = Huge::in_tree(level::CURRENT);
    let env = Env { partition: Partition(1), now_ms: 9, clock_ms: 9, session: SessionId(0), level: level::CURRENT };
    let mut txn = Txn::new(&huge.world.store);
    for blob in huge.keys(keys::table::BLOB).iter().filter_map(|key| keys::last_u64(key)) {
        TreeRows::new(&mut txn, &env, huge.bucket).release_blob(blob).expect("store is sound");
    }
    let queued = txn.scan_prefix(&[keys::table::QUEUED_BLOB], usize::MAX).expect("store is sound");
    assert_eq!(queued.len(), PARTS as usize - RELEASED_ROWS_MAX.div_ceil(EXTENTS_OF_PART as usize));
}

/// Replicas apply different numbers of commands in one transaction.
#[test]
fn each_command_of_a_transaction_has_its_own_bound() {
    let [mut apart, mut together] = [(); 2].map(|()| Huge::new(level::CURRENT));
    for huge in [&mut apart, &mut together] {
        huge.complete();
        huge.delete("huge");
    }
    let blobs = apart.keys(keys::table::QUEUED_BLOB).iter().filter_map(|key| keys::last_u64(key)).collect();
    let release =
        Command { partition: 1, body: Some(Body::ReleaseBlobs(ReleaseBlobs { blobs })), ..Command::default() };
    let mut txn = Txn::new(&together.world.store);
    for _ in 0..2 {
        apart.world.run(&release);
        apply(&mut txn, &release).expect("store is sound");
    }
    together.world.store.write(&txn.into_batch()).expect("write");
    assert_eq!(together.keys(keys::table::QUEUED_BLOB), apart.keys(keys::table::QUEUED_BLOB));
}

#[test]
fn older_replicas_queue_no_blob_of_a_file() {
    let mut huge = Huge::in_tree(level::BOUNDED_FILE_DELETES - 1);
    huge.delete("huge");
    huge.world.tidy_tree(huge.bucket);
    assert_eq!((huge.live_bytes(), huge.keys(keys::table::QUEUED_BLOB).len()), (0, 0));
}

#[test]
fn older_replicas_know_no_queue() {
    let mut huge = Huge::new(level::BOUNDED_DELETES - 1);
    huge.complete();
    huge.delete("huge");
    assert_eq!((huge.live_bytes(), huge.keys(keys::table::QUEUED_BLOB).len()), (0, 0));
}
