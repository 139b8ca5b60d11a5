//! New buckets keep out of the partition of volumes, and a command that leaves its home is found.

use proto::keys::{self, partition_of};
use proto::meta::{CreateBucket, DeleteBucket, PutObject};
use proto::operations::{Body, Command};
use types::ids::{BucketId, DiskId, Partition};

use super::World;
use crate::apply::homes;
use crate::apply::txn::Txn;

fn create(world: &mut World, name: &str) -> u16 {
    let body = CreateBucket { name: name.into(), owner: "u".into(), takes_any_partition: true, ..Default::default() };
    partition_of(world.command(0, Body::CreateBucket(body)).bucket.expect("a bucket").id).0
}

#[test]
fn a_new_bucket_goes_to_the_partition_with_the_fewest_and_never_to_that_of_volumes() {
    let mut world = World::new();
    let partitions: Vec<u16> = (0..6).map(|number| create(&mut world, &format!("bucket{number}"))).collect();
    assert_eq!(partitions, [1, 2, 3, 1, 2, 3]);
    for name in ["bucket2", "bucket5"] {
        assert_eq!(world.command(3, Body::DeleteBucket(DeleteBucket { name: name.into() })).refusal(), None);
    }
    assert_eq!(["one", "two", "three"].map(|name| create(&mut world, name)), [3, 3, 1]);
}

#[test]
fn buckets_stay_evenly_spread_beyond_those_that_are_counted() {
    let mut world = World::new();
    let mut counts = [0; 4];
    (0..300).for_each(|number| counts[usize::from(create(&mut world, &format!("bucket{number}")))] += 1);
    assert_eq!(counts, [0, 100, 100, 100]);
}

/// Whether a command with this body may change a row of its partition, and also do `more`.
fn stays(body: Body, more: impl FnOnce(&mut Txn<'_>)) -> bool {
    let world = World::new();
    let mut txn = Txn::new(&world.store).checking_homes();
    txn.put_bytes(object_in(1), Vec::new());
    more(&mut txn);
    homes::offence(&txn, &Command { partition: 1, body: Some(body), ..Command::default() }).is_none()
}

fn object_in(partition: u16) -> Vec<u8> {
    keys::object(Partition(partition), BucketId(u64::from(partition) << 48), "key")
}

#[test]
fn a_command_of_a_partition_uses_no_other_and_only_reads_the_roots_copies() {
    let put = || Body::PutObject(PutObject::default());
    assert!(stays(put(), |txn| _ = txn.get_bytes(&keys::disk(DiskId(1)))));
    assert!(stays(put(), |txn| txn.delete(keys::event("target", 1))));
    assert!(!stays(put(), |txn| txn.delete(keys::disk(DiskId(1)))));
    assert!(!stays(put(), |txn| _ = txn.get_bytes(&keys::access_key("key"))));
    assert!(!stays(put(), |txn| _ = txn.scan_prefix(&[keys::table::VOLUME], 1)));
    assert!(!stays(put(), |txn| _ = txn.get_bytes(&object_in(2))));
    assert!(!stays(put(), |txn| txn.delete(vec![0x7f])));
}

#[test]
fn a_command_of_the_root_uses_no_partition_of_buckets() {
    assert!(!stays(Body::PutAccessKey(Default::default()), |_| {}));
    assert!(!stays(Body::Checkpoint(Default::default()), |_| {}));
    assert!(stays(Body::Deleted(Default::default()), |txn| txn.delete(object_in(2))));
}
