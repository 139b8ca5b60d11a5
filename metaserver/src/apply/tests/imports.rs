//! Promises of apply about versions that come from another store.

use proto::bucket::ConfigureBucket;
use proto::level;
use proto::migration::{IMPORTED_BELOW, Imported};
use proto::rows::Versioning;

use super::*;
use crate::apply::versions;

impl World {
    /// A bucket in which `k` was written before versioning was enabled.
    fn bucket_with_unversioned_key(&mut self) -> BucketId {
        let bucket = self.bucket();
        self.command(1, Body::PutObject(put(bucket, "k", NewBody::default())));
        let enable = ConfigureBucket { bucket: bucket.0, settings: Vec::new(), versioning: Versioning::Enabled.into() };
        assert_eq!(self.command(1, Body::ConfigureBucket(enable)).refusal(), None);
        bucket
    }

    /// Returns the numbers of the versions of `k`, the current one first.
    fn import(&mut self, bucket: BucketId, number: u64) -> Vec<u64> {
        let conditions =
            Conditions { imported: Some(Imported { number, ..Imported::default() }), ..Conditions::default() };
        let import = PutObject { conditions, ..put(bucket, "k", NewBody::default()) };
        assert_eq!(self.command(1, Body::PutObject(import)).refusal(), None);
        let txn = Txn::new(&self.store);
        let current = versions::current(&txn, bucket, "k").expect("store is sound");
        let older = versions::older(&txn, bucket, "k", u64::MAX, 9).expect("store is sound");
        current.into_iter().chain(older).map(|version| version.row.version).collect()
    }
}

#[test]
fn imports_go_below_an_object_that_was_written_without_versioning() {
    let mut world = World::new();
    let bucket = world.bucket_with_unversioned_key();
    assert_eq!(world.import(bucket, 5), [IMPORTED_BELOW, 5]);
    assert_eq!(world.import(bucket, 7), [IMPORTED_BELOW, 7, 5]);
}

#[test]
fn below_its_level_an_import_is_placed_as_the_released_program_does_and_that_order_stays() {
    let mut world = World::of_level(level::SAFE_IMPORTS - 1);
    let bucket = world.bucket_with_unversioned_key();
    assert_eq!(world.import(bucket, 5), [5, 0]);
    let mut txn = Txn::new(&world.store);
    let cluster: ClusterRow = txn.get(&keys::cluster()).expect("store is sound").expect("it is initialized");
    txn.put(keys::cluster(), &ClusterRow { feature_level: level::SAFE_IMPORTS, ..cluster });
    world.store.write(&txn.into_batch()).expect("write");
    assert_eq!(world.import(bucket, 7), [7, 5, 0]);
}
