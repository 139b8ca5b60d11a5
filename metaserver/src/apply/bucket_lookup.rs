//! Finds a bucket by its number.

use proto::keys;
use proto::rows::BucketRow;

use super::txn::Txn;
use crate::store::StoreFault;

/// `None` also if it is in the trash, or a clone that is not complete.
pub(crate) fn by_number(txn: &Txn<'_>, bucket: u64) -> Result<Option<BucketRow>, StoreFault> {
    match txn.get_bytes(&keys::bucket_number(keys::partition_of(bucket), bucket))? {
        Some(name) => txn.get(&keys::bucket(&String::from_utf8_lossy(&name))),
        None => Ok(None),
    }
}
