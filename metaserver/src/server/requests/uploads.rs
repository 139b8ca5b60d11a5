//! The space that unfinished multipart uploads take.

use std::time::Duration;

use proto::keys;
use proto::query::UnfinishedUploads;
use proto::rows::PartRow;
use types::ids::{BucketId, Partition};

use crate::apply::txn::{Row, Txn};
use crate::server::context::{Context, bucket_of_upload};
use crate::store::StoreFault;

/// Rows of uploads and parts that are counted per bucket, and read before yielding to other requests.
const ROWS_MAX: usize = 10_000;
/// The pause after that many rows.
const PAUSE: Duration = Duration::from_millis(5);

/// Number and bytes of unfinished uploads per bucket, counted up to a bound in each.
pub(crate) async fn unfinished_uploads(context: &Context) -> Result<Vec<UnfinishedUploads>, StoreFault> {
    let mut found = Vec::new();
    let mut from = Some(vec![keys::table::UPLOAD]);
    let mut rows = 0;
    while let Some(start) = from {
        let first = Txn::new(context.replica.store()).scan_prefix_from(&[keys::table::UPLOAD], &start, 1)?;
        let Some((partition, bucket)) = first.first().and_then(|(key, _)| bucket_of_upload(key)) else { break };
        let (sum, looked_at) = unfinished_in(context, partition, bucket)?;
        found.push(sum);
        from = keys::after_prefix(&keys::uploads(partition, bucket));
        rows += looked_at;
        if rows >= ROWS_MAX {
            context.platform.clock().sleep(PAUSE).await;
            rows = 0;
        }
    }
    Ok(found)
}

/// The totals of one bucket, and the number of rows read.
fn unfinished_in(
    context: &Context,
    partition: Partition,
    bucket: BucketId,
) -> Result<(UnfinishedUploads, usize), StoreFault> {
    let txn = Txn::new(context.replica.store());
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
    Ok((sum, rows))
}
