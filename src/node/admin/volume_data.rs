//! Handlers that map, read and write the contents of volumes.

use admin_api::body::Binary;
use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use admin_api::volume_data::{DATA_MAX, MapVolume, ReadVolume, VolumeMap, WriteVolume, ZeroVolume};
use admin_api::volumes::NamedVolume;

use super::AdminCall;
use super::errors::volume_error;

/// The most ranges in one page.
const MAP_PIECES: usize = 4096;

impl Handle<MapVolume> for AdminCall {
    async fn handle(&self, request: MapVolume) -> ApiResult<VolumeMap> {
        let lease = self.registry().open(&request.name).await.map_err(volume_error)?;
        let device = lease.device();
        let size = device.size();
        let len = size.saturating_sub(request.start);
        let pieces: Vec<(u64, u8)> = if len == 0 {
            Vec::new()
        } else if request.since.is_empty() {
            let runs = device.status(request.start, len, MAP_PIECES).await.map_err(volume_error)?;
            runs.iter().map(|run| (run.len, u8::from(!run.is_hole))).collect()
        } else {
            let number = device.snapshot_number(&request.since).await.map_err(volume_error)?;
            let number =
                number.ok_or_else(|| ApiError::not_found(format!("there is no snapshot {}", request.since)))?;
            let runs = device.changed_since(number, request.start, len, MAP_PIECES).await.map_err(volume_error)?;
            runs.iter().map(|run| (run.len, u8::from(run.is_changed))).collect()
        };
        let next = request.start + pieces.iter().map(|(len, _)| len).sum::<u64>();
        Ok(VolumeMap { size, pieces, next })
    }
}

impl Handle<ReadVolume> for AdminCall {
    async fn handle(&self, ReadVolume { name, start, len }: ReadVolume) -> ApiResult<Binary> {
        if len > DATA_MAX {
            return Err(ApiError::invalid(format!("at most {DATA_MAX} bytes at once")));
        }
        let lease = self.registry().open(&name).await.map_err(volume_error)?;
        Ok(Binary(lease.device().read(start, len).await.map_err(volume_error)?))
    }
}

impl Handle<ZeroVolume> for AdminCall {
    async fn handle(&self, ZeroVolume { name, start, len }: ZeroVolume) -> ApiResult<NamedVolume> {
        let lease = self.registry().open(&name).await.map_err(volume_error)?;
        lease.device().clear(start, len).await.map_err(volume_error)?;
        Ok(NamedVolume { name })
    }
}

impl Handle<WriteVolume> for AdminCall {
    async fn handle(&self, WriteVolume { name, start, data }: WriteVolume) -> ApiResult<NamedVolume> {
        let lease = self.registry().open(&name).await.map_err(volume_error)?;
        lease.device().write(start, data).await.map_err(volume_error)?;
        Ok(NamedVolume { name })
    }
}
