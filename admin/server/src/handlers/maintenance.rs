//! Handlers that say when and how fast disks are rebuilt: a node's maintenance, the rebuild delay and the repair share.

use std::ops::RangeInclusive;

use admin_api::cluster::{Maintenance, RebuildDelay, RepairShare, SetMaintenance, SetRebuildDelay, SetRepairShare};
use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use proto::operations::Body;
use proto::rows::DiskState;
use proto::{ask, background, level, members};
use types::ids::Partition;

use super::AdminCall;
use super::errors::meta_error;

const DAY_S: u64 = 86_400;
/// The longest maintenance, so that one that an operator forgets ends by itself.
const MAINTENANCE_MAX_S: u64 = 7 * DAY_S;
/// The allowed rebuild delays. A shorter delay would rebuild a disk at every restart.
const REBUILD_DELAYS_S: RangeInclusive<u64> = 10..=30 * DAY_S;

impl Handle<SetMaintenance> for AdminCall {
    async fn handle(&self, SetMaintenance { node, seconds, dry_run }: SetMaintenance) -> ApiResult<Maintenance> {
        if seconds > MAINTENANCE_MAX_S {
            return Err(ApiError::invalid("a maintenance lasts 7 days at most; it can be renewed"));
        }
        self.require_level(level::RETURNING_DISKS).await?;
        let mut own = self.meta().query(ask::Disks).await.map_err(meta_error)?;
        own.retain(|entry| entry.row.node == node && !entry.row.removed);
        if own.is_empty() {
            return Err(ApiError::not_found(format!("there is no node {node}; see bixi node list")));
        }
        let in_use = own.iter().filter(|entry| entry.row.state() == DiskState::In);
        let disks: Vec<u64> = in_use.map(|entry| entry.disk).collect();
        let period_ms = (seconds > 0).then_some(seconds * 1000);
        if disks.is_empty() && period_ms.is_some() {
            let text = format!("the disks of {node} have been given up already; they are taken back when it returns");
            return Err(ApiError::conflict(text));
        }
        if !dry_run {
            let body = Body::SetMaintenance(members::SetMaintenance { disks: disks.clone(), period_ms });
            self.meta().command(Partition(0), body).await.map_err(meta_error)?;
        }
        Ok(Maintenance { node, disks, until_ms: period_ms.map(|period_ms| self.now_ms() + period_ms) })
    }
}

impl Handle<SetRebuildDelay> for AdminCall {
    async fn handle(&self, SetRebuildDelay { seconds, dry_run }: SetRebuildDelay) -> ApiResult<RebuildDelay> {
        if !REBUILD_DELAYS_S.contains(&seconds) {
            return Err(ApiError::invalid("the rebuild delay is between 10 seconds and 30 days"));
        }
        self.require_level(level::RETURNING_DISKS).await?;
        if !dry_run {
            let body = Body::SetRebuildDelay(members::SetRebuildDelay { seconds });
            self.meta().command(Partition(0), body).await.map_err(meta_error)?;
        }
        Ok(RebuildDelay { seconds })
    }
}

impl Handle<SetRepairShare> for AdminCall {
    async fn handle(&self, SetRepairShare { percent, dry_run }: SetRepairShare) -> ApiResult<RepairShare> {
        let valid = background::RepairShare::PERCENTS;
        if !valid.contains(&percent) {
            let text = format!("the repair share is from {} to {} percent, not {percent}", valid.start(), valid.end());
            return Err(ApiError::invalid(text));
        }
        self.require_level(level::REPAIR_SHARE).await?;
        if !dry_run {
            let body = Body::SetRepairShare(background::SetRepairShare { percent });
            self.meta().command(Partition(0), body).await.map_err(meta_error)?;
        }
        Ok(RepairShare { percent })
    }
}
