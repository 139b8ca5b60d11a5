//! Inactive uploads expire, here after ten minutes.

use proto::keys::{self, partition_of};
use proto::level;
use proto::meta::{CreateBucket, CreateUpload, NewBody, PutPart};
use proto::operations::Body;
use proto::outcome::UploadCreated;
use proto::rows::{ClusterRow, PartRow, UploadRow};
use types::ids::BucketId;

use super::{World, story};
use crate::apply::txn::Txn;
use crate::server::maintenance::upload_expiry::old_uploads;
use crate::server::requests::uploads::unfinished_uploads;

impl World {
    async fn part(&self, sequence: u64, bucket: BucketId, upload: u64) {
        let part = PutPart {
            bucket: bucket.0,
            key: "up".into(),
            upload,
            number: 1,
            etag: "e".into(),
            body: NewBody { inline: "tiny".into(), size: 4, ..NewBody::default() },
            ..PutPart::default()
        };
        self.command(sequence, Body::PutPart(part)).await;
    }

    async fn uploads(&self) -> Vec<(u64, u64)> {
        let found = unfinished_uploads(self.server.context()).await.expect("store is sound");
        found.iter().map(|sum| (sum.uploads, sum.bytes)).collect()
    }

    /// Writes rows of uploads with a part each straight into the store.
    fn put_uploads(&self, bucket: BucketId, numbers: std::ops::Range<u64>) {
        let store = self.server.context().replica.store();
        let partition = partition_of(bucket);
        let mut txn = Txn::new(store);
        for upload in numbers {
            let row = UploadRow { key: "up".into(), created_ms: 1, ..UploadRow::default() };
            txn.put(keys::upload(partition, bucket, &row.key, upload), &row);
            txn.put(keys::part(partition, upload, 1), &PartRow { size: 4, modified_ms: 1, ..PartRow::default() });
        }
        store.write(&txn.into_batch()).expect("write");
    }
}

#[test]
fn an_upload_goes_when_its_last_part_is_old_and_not_soon_after_an_upgrade() {
    story(async |world: World| {
        let bucket = CreateBucket { name: "other".into(), owner: "u".into(), kind: 0, ..CreateBucket::default() };
        let bucket = world.command(10, Body::CreateBucket(bucket)).await.bucket.expect("a bucket").id();
        let create = CreateUpload { bucket: bucket.0, key: "up".into(), ..CreateUpload::default() };
        let upload = world.command(11, Body::CreateUpload(create)).await.read::<UploadCreated>().id;
        world.wait(400).await;
        world.part(12, bucket, upload).await;
        world.wait(500).await;
        assert_eq!(world.uploads().await, [(1, 4)], "it got a new part");
        // The level rises now, which gives existing uploads another full lifetime.
        let store = world.server.context().replica.store();
        let cluster: ClusterRow = Txn::new(store).get(&keys::cluster()).expect("store is sound").expect("cluster");
        let raised_ms = world.server.context().platform.clock().unix_ms();
        let mut txn = Txn::new(store);
        txn.put(keys::cluster(), &ClusterRow { feature_level: level::UPLOADS_EXPIRE, raised_ms, ..cluster });
        store.write(&txn.into_batch()).expect("write");
        world.wait(550).await;
        assert_eq!(world.uploads().await, [(1, 4)]);
        world.wait(100).await;
        assert_eq!(world.uploads().await, []);
    });
}

#[test]
fn many_uploads_are_counted_up_to_a_bound_and_all_of_them_go() {
    story(async |world: World| {
        let mut buckets = Vec::new();
        for (sequence, name) in [(10, "many"), (11, "few")] {
            let create = CreateBucket { name: name.into(), owner: "u".into(), kind: 0, ..CreateBucket::default() };
            buckets.push(world.command(sequence, Body::CreateBucket(create)).await.bucket.expect("a bucket").id);
        }
        world.put_uploads(BucketId(buckets[0]), 1_000..7_000);
        world.put_uploads(BucketId(buckets[1]), 7_000..7_002);
        let found = world.reading_little(unfinished_uploads(world.server.context())).await.expect("store is sound");
        let reported: Vec<_> = found.iter().map(|sum| (sum.bucket, sum.uploads, sum.bytes, sum.has_more)).collect();
        assert_eq!(reported, [(buckets[0], 5_000, 20_000, true), (buckets[1], 2, 8, false)]);
        let mut from = Some(Vec::new());
        let mut old = Vec::new();
        while let Some(start) = from {
            let page;
            let txn = Txn::new(world.server.replica().store());
            (page, from) = old_uploads(&txn, &start, 2, 2).expect("store is sound");
            assert!(page.len() <= 5_000, "{}", page.len());
            old.extend(page.into_iter().map(|(_, expire)| expire.upload));
        }
        assert_eq!(old, Vec::from_iter(1_000..7_002));
    });
}
