//! Promises of apply about uploads, and about conditions.

use bytes::Bytes;
use proto::level;
use proto::meta::DeleteBucket;
use proto::outcome::{PageDone, UploadCreated};
use proto::refusal::Refusal;
use proto::rows::Pair;
use proto::trash::{PurgePage, RestoreBucket};

use super::*;

fn checksum(value: &str) -> Vec<Pair> {
    vec![Pair { name: "CRC32".into(), value: value.into() }]
}

impl World {
    /// An upload of one part with a checksum, in a bucket of its own.
    fn bucket_with_upload(&mut self, body: NewBody) -> (u64, u64) {
        let bucket = self.bucket();
        let create = CreateUpload { bucket: bucket.0, key: "up".into(), ..CreateUpload::default() };
        let upload = self.command(1, Body::CreateUpload(create)).read::<UploadCreated>().id;
        let key = "up".to_owned();
        let etag = "e".to_owned();
        let checksums = checksum("AAAAAA==");
        let part = PutPart { bucket: bucket.0, key, upload, number: 7, etag, checksums, body };
        assert_eq!(self.command(1, Body::PutPart(part)).refusal(), None);
        (bucket.0, upload)
    }

    fn delete_bucket(&mut self) -> Option<Refusal> {
        self.command(1, Body::DeleteBucket(DeleteBucket { name: "bucket".into() })).refusal()
    }

    fn completed(&mut self, (bucket, upload): (u64, u64)) -> ObjectRow {
        let meta = MetaRow { checksums: checksum("BBBBBB=="), ..MetaRow::default() };
        let parts = vec![NamedPart { number: 7, etag: "e".into(), checksums: Vec::new() }];
        let conditions = Conditions::default();
        let complete = CompleteUpload { bucket, key: "up".into(), upload, parts, meta, conditions };
        let object = self.command(1, Body::CompleteUpload(complete)).object.expect("an object");
        assert_eq!(object.parts[0].checksum, "", "an outcome that is kept for retries is small");
        Txn::new(&self.store)
            .get(&keys::object(Partition(1), BucketId(bucket), "up"))
            .expect("store is sound")
            .expect("object")
    }
}

#[test]
fn unfinished_uploads_go_with_their_bucket_and_what_they_hold_comes_back() {
    let mut world = World::new();
    let chunk = world.chunk();
    let (bucket, _) = world.bucket_with_upload(extents(chunk, 0, 50));
    world.command(1, Body::PutObject(put(BucketId(bucket), "k", NewBody::default())));
    assert_eq!(world.delete_bucket(), Some(Refusal::BucketNotEmpty), "it holds an object");
    let delete = DeleteObject { bucket, key: "k".into(), conditions: Conditions::default(), ..DeleteObject::default() };
    world.command(1, Body::DeleteObject(delete));
    assert_eq!(world.delete_bucket(), None);
    assert_eq!(world.delete_bucket(), Some(Refusal::NoBucket));
    assert_ne!(world.bucket(), BucketId(bucket), "its name is free at once");
    let restore = Body::RestoreBucket(RestoreBucket { bucket, name: "other".into(), settings: Vec::new() });
    assert_eq!(world.command(1, restore).refusal(), Some(Refusal::Trash), "S3 knows no way back");
    assert_eq!(world.row(chunk).map(|row| row.live_bytes), Some(50));
    let page =
        Command { partition: 1, now_ms: 9, body: Some(Body::PurgePage(PurgePage { bucket })), ..Command::default() };
    assert!(!world.run(&page).read::<PageDone>().has_more, "one page is enough");
    assert_eq!(world.row(chunk).map(|row| row.live_bytes), Some(0));
}

#[test]
fn objects_keep_the_checksums_of_their_parts() {
    let mut world = World::new();
    let upload =
        world.bucket_with_upload(NewBody { inline: Bytes::from_static(b"tiny"), size: 4, ..NewBody::default() });
    assert_eq!(world.completed(upload).parts[0].checksum, "AAAAAA==");
}

#[test]
fn a_cluster_of_the_level_before_does_as_its_older_programs_do() {
    let mut world = World::of_level(level::UPLOADS_GO_ALONG - 1);
    let upload = world.bucket_with_upload(NewBody::default());
    assert_eq!(world.delete_bucket(), Some(Refusal::BucketNotEmpty));
    assert_eq!(world.completed(upload).parts[0].checksum, "");
}

#[test]
fn write_can_ask_for_another_etag_than_one() {
    let mut world = World::new();
    let bucket = world.bucket();
    let mut write = |etag: &str, not_etag: &str| {
        let meta = MetaRow { etag: etag.into(), ..MetaRow::default() };
        let conditions = Conditions { not_etag: not_etag.into(), ..Conditions::default() };
        let put = PutObject { meta, conditions, ..put(bucket, "k", NewBody::default()) };
        world.command(1, Body::PutObject(put)).refusal()
    };
    assert_eq!(write("one", "one"), None, "there is no object yet");
    assert_eq!(write("two", "one"), Some(Refusal::Precondition));
    assert_eq!(write("two", "other"), None);
    assert_eq!(write("three", "one"), None);
}
