//! Removes multipart uploads that have received no part for `ServerTimes::upload_life`.

use std::time::Duration;

use proto::meta::ExpireUpload;
use proto::operations::{Body, Command};
use proto::rows::{PartRow, UploadRow};
use proto::{keys, level};
use types::ids::Partition;

use super::periodic::{Periodic, RunsOn};
use crate::apply::txn::{Row, Txn};
use crate::server::context::{Context, bucket_exists, bucket_of_upload};
use crate::server::error::MetaServerError;
use crate::server::times::ServerTimes;
use crate::store::StoreFault;

/// How many rounds run during one upload lifetime. With a lifetime of a week, that is one round an hour.
const ROUNDS: u32 = 168;
/// Rows of uploads and parts in one page. The parts of one upload, at most as many, are
/// read together.
const ROWS_MAX: usize = 10_000;
/// The pause after that many rows.
const PAUSE: Duration = Duration::from_millis(5);

/// An upload to remove, and its partition.
type OldUpload = (Partition, ExpireUpload);

#[derive(Default)]
pub(super) struct UploadExpiry {
    removed: u64,
}

impl Periodic for UploadExpiry {
    const NAME: &str = "upload-expiry";
    const RUNS_ON: RunsOn = RunsOn::ConfirmedLeader;
    const FOLLOWS_CALENDAR: bool = true;

    fn period(times: &ServerTimes) -> Duration {
        times.upload_life / ROUNDS
    }

    fn state(&self) -> String {
        format!("{} uploads removed", self.removed)
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let cluster = context.cluster()?;
        let life_ms = u64::try_from(context.times.upload_life.as_millis()).unwrap_or(u64::MAX);
        let now_ms = context.platform.clock().unix_ms();
        let before_ms = now_ms.saturating_sub(life_ms);
        // Earlier releases never expired uploads, so users get one full lifetime after the upgrade to notice.
        if cluster.feature_level < level::UPLOADS_EXPIRE || cluster.raised_ms.abs_diff(now_ms) < life_ms {
            return Ok(());
        }
        // The cluster clock must agree, or a wall clock that jumps would remove uploads that have just begun.
        let before_clock_ms = context.cluster_clock_ms().await?.saturating_sub(life_ms);
        let mut from = Some(vec![keys::table::UPLOAD]);
        while let Some(start) = from {
            let old;
            (old, from) = context.read_tables(move |txn| old_uploads(txn, &start, before_ms, before_clock_ms)).await?;
            for (partition, body) in old {
                let bucket = body.bucket;
                let key = body.key.clone();
                let body = Some(Body::ExpireUpload(body));
                let command = Command { partition: partition.0.into(), body, ..Command::default() };
                if context.propose(command).await?.refusal().is_none() {
                    self.removed += 1;
                    tracing::info!(bucket, key, "an inactive upload is removed with its parts");
                }
            }
            context.platform.clock().sleep(PAUSE).await;
        }
        Ok(())
    }
}

/// The expired uploads in one page starting at `from`, and the key of the next page if there is one. `apply` checks
/// their parts again, because a new one may be in flight.
pub(crate) fn old_uploads(
    txn: &Txn<'_>,
    from: &[u8],
    before_ms: u64,
    before_clock_ms: u64,
) -> Result<(Vec<OldUpload>, Option<Vec<u8>>), StoreFault> {
    let mut old = Vec::new();
    let mut rows = 0;
    for (key, value) in txn.scan_prefix_from(&[keys::table::UPLOAD], from, ROWS_MAX + 1)? {
        if rows >= ROWS_MAX {
            return Ok((old, Some(key)));
        }
        rows += 1;
        let (Some((partition, bucket)), Some(upload)) = (bucket_of_upload(&key), keys::upload_of(&key)) else {
            continue;
        };
        let row = UploadRow::from_bytes(&value)?;
        if row.created_ms >= before_ms || row.clock_ms > before_clock_ms || !bucket_exists(txn, bucket)? {
            continue;
        }
        let parts = txn.scan_prefix(&keys::parts(partition, upload), usize::MAX)?;
        rows += parts.len();
        let mut is_old = true;
        for (_, value) in parts {
            is_old &= PartRow::from_bytes(&value)?.modified_ms < before_ms;
        }
        if is_old {
            old.push((partition, ExpireUpload { bucket: bucket.0, key: row.key, upload, before_ms }));
        }
    }
    Ok((old, None))
}
