//! Handlers for compression and for reclaiming dead space.

use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use admin_api::space::{Compression, Reclaim, Reclaimed, SetCompression, Space};
use client::damage::{self, Reading};
use proto::operations::Body;
use proto::query::StatusView;
use proto::space::AskReclaim;
use proto::{ask, level, rows};
use types::ids::Partition;

use super::AdminCall;
use super::errors::{meta_error, unavailable, volume_error};

const AFTER_MAX_S: u64 = 365 * 86_400;

impl Handle<SetCompression> for AdminCall {
    async fn handle(&self, SetCompression { on, after_seconds, dry_run }: SetCompression) -> ApiResult<Compression> {
        if after_seconds.is_some_and(|seconds| seconds > AFTER_MAX_S) {
            return Err(ApiError::invalid("data is compressed after at most 365 days"));
        }
        self.require_level(level::COMPRESSION).await?;
        let before = self.meta().query(ask::Cluster).await.map_err(unavailable)?.unwrap_or_default().compression();
        let setting = rows::Compression { is_on: on, after_s: after_seconds.unwrap_or(before.after_s) };
        let status = self.meta().query(ask::Status).await.map_err(unavailable)?.unwrap_or_default();
        if !dry_run {
            self.meta().command(Partition(0), Body::SetCompression(setting)).await.map_err(meta_error)?;
        }
        Ok(describe_compression(setting, &status))
    }
}

impl Handle<Reclaim> for AdminCall {
    async fn handle(&self, Reclaim { id }: Reclaim) -> ApiResult<Reclaimed> {
        // A chunk with lost bytes is compacted only once it is known that nothing needs them.
        if self.parts.monitor.current().await.borrow().survey().status.damaged > 0 {
            damage::survey(&self.parts.site.volumes, Reading::OnlyNew).await.map_err(volume_error)?;
        }
        let view = self.meta().query(ask::Reclaim(AskReclaim { id })).await.map_err(meta_error)?.unwrap_or_default();
        Ok(Reclaimed {
            done: view.is_done,
            freed_bytes: view.freed_bytes,
            chunks_left: view.chunks_left,
            bytes_left: view.bytes_left,
            chunks_without_room: view.chunks_without_room,
        })
    }
}

impl AdminCall {
    /// Only the root account sees stored sizes. A frame mixes the data of accounts, so its size would tell one about another's.
    pub(super) async fn space(&self) -> Option<Space> {
        if !self.caller.is_root {
            return None;
        }
        let assessor = self.parts.monitor.current().await.borrow();
        crate::monitor::space::account(assessor.survey()).filter(|_| !assessor.is_stale())
    }
}

pub(super) fn describe_compression(setting: rows::Compression, status: &StatusView) -> Compression {
    let older_programs = status.space.as_ref().map(|space| space.older_programs.clone()).unwrap_or_default();
    Compression { on: setting.is_on, after_seconds: setting.after_s, older_programs }
}
