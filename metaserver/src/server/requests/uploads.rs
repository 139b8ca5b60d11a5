//! The space that unfinished multipart uploads take.

use proto::keys;
use proto::query::UnfinishedUploads;
use proto::rows::PartRow;
use types::ids::{BucketId, Partition};

use crate::apply::txn::{Row, Txn};
use crate::server::context::{Context, bucket_of_upload};
use crate::store::StoreFault;

/// Rows of uploads and parts that are counted per bucket.
const ROWS_MAX: usize = 10_000;

/// Number and bytes of unfinished uploads per bucket, counted up to a bound in each.
pub(crate) async fn unfinished_uploads(context: &Context) -> Result<Vec<UnfinishedUploads>, StoreFault> {
    let mut found = Vec::new();
    let mut from = Some(vec![keys::table::UPLOAD]);
    while let Some(start) = from {
        let first = context.read_tables(move |txn| txn.scan_prefix_from(&[keys::table::UPLOAD], &start, 1)).await?;
        let Some((partition, bucket)) = first.first().and_then(|(key, _)| bucket_of_upload(key)) else { break };
        found.push(context.read_tables(move |txn| unfinished_in(txn, partition, bucket)).await?);
        from = keys::after_prefix(&keys::uploads(partition, bucket));
        // Small buckets are read on the reactor, and there may be thousands.
        platform::tasks::yield_now().await;
    }
    Ok(found)
}

/// The totals of one bucket.
fn unfinished_in(txn: &Txn<'_>, partition: Partition, bucket: BucketId) -> Result<UnfinishedUploads, StoreFault> {
    let mut sum = UnfinishedUploads { bucket: bucket.0, ..UnfinishedUploads::default() };
    let mut rows = 0;
    for (key, _) in txn.scan_prefix(&keys::uploads(partition, bucket), ROWS_MAX + 1)? {
        if rows >= ROWS_MAX {
            sum.has_more = true;
            break;
        }
        let Some(upload) = keys::upload_of(&key) else { continue };
        sum.uploads += 1;
        let parts = txn.scan_prefix(&keys::parts(partition, upload), usize::MAX)?;
        rows += 1 + parts.len();
        for (_, value) in parts {
            sum.bytes += PartRow::from_bytes(&value)?.size;
        }
    }
    Ok(sum)
}
