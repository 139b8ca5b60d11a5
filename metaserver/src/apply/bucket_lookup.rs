//! Finds a bucket by its number, and lists unfinished buckets that cannot be found by name yet.

use proto::keys;
use proto::remote::rows::RestoreRow;
use proto::rows::BucketRow;
use types::ids::BucketId;

use super::txn::Txn;
use crate::store::StoreFault;

/// `None` also if it is in the trash, or a clone that is not complete.
pub(crate) fn by_number(txn: &Txn<'_>, bucket: BucketId) -> Result<Option<BucketRow>, StoreFault> {
    match txn.get_bytes(&keys::bucket_number(keys::partition_of(bucket), bucket))? {
        Some(name) => txn.get(&keys::bucket(&String::from_utf8_lossy(&name))),
        None => Ok(None),
    }
}

/// The buckets that are being restored from backups. There is at most one for each remote.
pub(crate) fn being_restored(txn: &Txn<'_>) -> Result<Vec<BucketRow>, StoreFault> {
    Ok(txn.table::<RestoreRow>(keys::table::RESTORE)?.into_iter().filter_map(|row| row.bucket).collect())
}
