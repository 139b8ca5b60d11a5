//! Tests of objects that are too large for their blobs to be returned together with their metadata.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use client::blob::BlobConfig;
use client::error::ObjectError;
use client::object::Objects;
use client::object::api::{CompletePart, ObjectInfo, WriteConditions};
use client::object::metadata::ObjectMeta;
use client::object::versions::Deletion;
use simulator::layout::{CHUNKS, METAS, Node};
use simulator::shape::Shape;
use simulator::workloads::objects::bucket_name;
use types::names::ObjectKey;

const PART: u64 = 5 << 20;
/// The last part is short enough to lie in the metadata.
const SIZE: u64 = 2 * PART + 10;

async fn read(objects: &Objects, object: &ObjectInfo, range: Range<u64>) -> Result<Vec<u8>, ObjectError> {
    let mut reader = objects.open(object, range);
    let mut bytes = Vec::new();
    while let Some(piece) = reader.next().await? {
        bytes.extend_from_slice(&piece);
    }
    Ok(bytes)
}

#[test]
fn any_range_of_a_large_object_is_read_with_a_lookup_of_its_own_blobs_only() {
    crate::story::run(1, Shape::draw(1, &[], None, 0), Duration::from_secs(600), async |cluster| {
        (0..METAS).map(Node::Meta).chain((0..CHUNKS).map(Node::Chunk)).for_each(|node| cluster.boot(node));
        let layers = simulator::founding::found(&cluster).await.expect("founded");
        let config = BlobConfig { blobs_up_to_size: PART, inline_max: 100, ..layers.objects.blobs().config() };
        let objects = Objects::new(layers.meta.clone(), layers.writer, layers.reader, &cluster.row(), config);
        let bucket = objects.bucket(&bucket_name()).await.expect("bucket");
        let key = ObjectKey::new("large").expect("key");

        let content: Bytes = (0..SIZE).map(|at| (at % 251) as u8).collect();
        let upload = objects.create_upload(&bucket, &key, ObjectMeta::default(), "").await.expect("upload").upload_id;
        let mut parts = Vec::new();
        for (number, bytes) in (1..).zip(content.chunks(PART as usize)) {
            let mut writer = objects.writer(&bucket);
            writer.write(content.slice_ref(bytes)).await.expect("written");
            objects.put_part(&bucket, &key, &upload, number, writer, "e".into(), BTreeMap::new()).await.expect("part");
            parts.push(CompletePart { number, etag: "e".into(), checksums: BTreeMap::new() });
        }
        let meta = ObjectMeta::default();
        let conditions = WriteConditions::default();
        objects.complete_upload(&bucket, &key, &upload, &parts, meta, &conditions).await.expect("completed");

        let ask = proto::query::AskObject {
            bucket: bucket.id.0,
            key: "large".into(),
            blobs_up_to_size: Some(PART),
            ..Default::default()
        };
        let view = layers.meta.query(proto::ask::Object(ask.clone())).await.expect("answer");
        assert!(view.blobs.is_empty() && view.chunks.is_empty());
        let all = view.object.expect("row").body.blobs;
        let ask = proto::query::AskObject { wants_only_ends: true, ..ask };
        let ends = layers.meta.query(proto::ask::Object(ask)).await.expect("answer");
        assert_eq!(ends.object.expect("row").body.blobs, [all[0], all[2]]);
        let object = objects.head(&bucket, &key).await.expect("object");
        let to_edit = objects.head_to_edit(&bucket, &key).await.expect("answer").expect("object");
        assert_eq!((to_edit.blob_count, to_edit.size), (3, SIZE));
        for range in
            [0..SIZE, 0..1, PART - 1..PART + 1, PART..PART, PART + 7..PART + 9, 2 * PART - 1..SIZE, SIZE - 1..SIZE]
        {
            let wanted = &content[range.start as usize..range.end as usize];
            assert!(read(&objects, &object, range.clone()).await.expect("read") == wanted, "{range:?}");
        }
        objects.delete(&bucket, &key, &Deletion::default()).await.expect("deleted");
        assert!(matches!(read(&objects, &object, SIZE - 1..SIZE).await, Err(ObjectError::NoSuchKey)));
    });
}
