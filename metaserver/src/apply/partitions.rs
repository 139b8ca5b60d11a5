//! Chooses the partitions of new buckets and volumes. They are kept apart, because a partition with a volume can never leave the root
//! group (docs/decisions/homes.md).

use proto::home::{VOLUME_PARTITION, bucket_partitions};
use proto::keys::{self, Counter, table};
use proto::rows::{ClusterRow, CounterRow};
use types::ids::Partition;

use super::txn::Txn;
use crate::store::StoreFault;

/// A partition's buckets are counted up to here. Among fuller ones, that which has made the fewest counts as the emptiest.
const COUNTED_BUCKETS_MAX: usize = 32;

/// The partition with the fewest buckets.
pub(super) fn for_bucket(txn: &Txn<'_>, cluster: &ClusterRow) -> Result<Partition, StoreFault> {
    let mut ranked = Vec::new();
    for partition in bucket_partitions(cluster.partitions) {
        let bucket_count = txn.scan_prefix(&rows_of(table::BUCKET_NUMBER, partition), COUNTED_BUCKETS_MAX)?.len();
        ranked.push((bucket_count, numbers_given(txn, partition, Counter::Bucket)?, partition));
    }
    Ok(ranked.into_iter().min().map_or(VOLUME_PARTITION, |(_, _, partition)| partition))
}

/// The partition for a standby's copy of a bucket, whose partition at the other site maps to `ours`. Copies of one partition stay
/// together, because clones share blobs.
pub(super) fn for_copy(txn: &Txn<'_>, ours: Partition, cluster: &ClusterRow) -> Result<Partition, StoreFault> {
    if ours != VOLUME_PARTITION || !txn.scan_prefix(&rows_of(table::BUCKET_NUMBER, ours), 1)?.is_empty() {
        return Ok(ours);
    }
    Ok(bucket_partitions(cluster.partitions).next().unwrap_or(ours))
}

/// Whether a partition stays in the root group.
pub(super) fn has_volumes(txn: &Txn<'_>, partition: Partition) -> Result<bool, StoreFault> {
    Ok(partition == VOLUME_PARTITION || numbers_given(txn, partition, Counter::Volume)? > 0)
}

fn numbers_given(txn: &Txn<'_>, partition: Partition, counter: Counter) -> Result<u64, StoreFault> {
    Ok(txn.get::<CounterRow>(&keys::counter(partition, counter))?.map_or(0, |row| row.last))
}

fn rows_of(table: u8, partition: Partition) -> Vec<u8> {
    [&[table][..], &partition.0.to_be_bytes()].concat()
}
