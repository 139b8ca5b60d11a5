//! Counters that a damaged row would take below zero.

use super::*;

#[test]
fn a_counter_that_is_too_low_stays_at_zero_and_is_recorded() {
    for (live_bytes, recorded) in [(5000, None), (4999, Some("live bytes of a chunk"))] {
        let mut world = World::new();
        let bucket = world.bucket();
        let chunk = world.command(1, Body::GrantChunks(grant_of(world.session, &[1, 2]))).chunks[0].chunk;
        assert_eq!(world.command(1, Body::PutObject(put(bucket, "key", extents(chunk, 0, 5000)))).refusal(), None);
        let row = ChunkRow { live_bytes, ..world.row(chunk).expect("the chunk") };
        world.store.write(&vec![(keys::chunk(ChunkId(chunk)), Some(proto::encode(&row)))]).expect("a store in memory");

        assert_eq!(world.command(1, Body::PutObject(put(bucket, "key", NewBody::default()))).refusal(), None);
        assert_eq!(world.row(chunk).expect("the chunk").live_bytes, 0);
        let cluster: ClusterRow = Txn::new(&world.store).get(&keys::cluster()).expect("a row").expect("a cluster");
        assert_eq!(cluster.saturated_counter.as_ref().map(|counter| &counter.name[..]), recorded);
    }
}

#[test]
fn a_usage_that_is_too_low_stays_at_zero_and_is_recorded() {
    let mut world = World::new();
    let bucket = world.bucket();
    assert_eq!(world.command(1, Body::PutObject(put(bucket, "key", NewBody::default()))).refusal(), None);
    let empty = proto::bucket::UsageRow { is_counted: true, ..Default::default() };
    world.store.write(&vec![(keys::usage(bucket), Some(proto::encode(&empty)))]).expect("a store in memory");

    let delete = proto::meta::DeleteObject { bucket: bucket.0, key: "key".into(), ..Default::default() };
    assert_eq!(world.command(1, Body::DeleteObject(delete)).refusal(), None);
    let txn = Txn::new(&world.store);
    assert_eq!(txn.get(&keys::usage(bucket)).expect("a row"), Some(empty));
    let cluster: ClusterRow = txn.get(&keys::cluster()).expect("a row").expect("a cluster");
    assert_eq!(cluster.saturated_counter.expect("a record").name, "objects and bytes in a bucket");
}
