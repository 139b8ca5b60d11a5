//! Handlers that map, read and write the contents of volumes.

use std::rc::Rc;

use admin_api::body::Binary;
use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use admin_api::volume_data::{DATA_MAX, MapVolume, ReadVolume, VolumeMap, WriteVolume, ZeroVolume};
use admin_api::volumes::NamedVolume;
use block_gateway::device::Device;
use block_gateway::forward::connect::connect;
use client::tenants::registry::HostMeter;
use client::tenants::tenant::Resource;
use client::volume::VolumeError;
use proto::ledger::ResourceKind;
use s3_gateway::errors::S3Error;
use types::volume::without_snapshot;

use super::AdminCall;
use super::errors::volume_error;

/// The most ranges in one page.
const MAP_PIECES: usize = 4096;

impl Handle<MapVolume> for AdminCall {
    async fn handle(&self, MapVolume { name, start, since }: MapVolume) -> ApiResult<VolumeMap> {
        self.with_device(&name, async move |device| map(&*device, start, &since).await).await
    }
}

impl Handle<ReadVolume> for AdminCall {
    async fn handle(&self, ReadVolume { name, start, len }: ReadVolume) -> ApiResult<Binary> {
        if len > DATA_MAX {
            return Err(ApiError::invalid(format!("at most {DATA_MAX} bytes at once")));
        }
        let memory = self.meter(&name)?.memory(len as usize).await;
        let reading = self.with_device(&name, async move |device| device.read(start, len).await);
        Ok(Binary(memory.tie_to(self.metered(&name, 0, len, reading).await?)))
    }
}

impl Handle<ZeroVolume> for AdminCall {
    async fn handle(&self, ZeroVolume { name, start, len }: ZeroVolume) -> ApiResult<NamedVolume> {
        self.metered(&name, 0, 0, self.with_device(&name, async move |device| device.clear(start, len).await)).await?;
        Ok(NamedVolume { name })
    }
}

impl Handle<WriteVolume> for AdminCall {
    async fn handle(&self, WriteVolume { name, start, data }: WriteVolume) -> ApiResult<NamedVolume> {
        let len = data.len() as u64;
        self.metered(&name, len, 0, self.with_device(&name, async move |device| device.write(start, data).await))
            .await?;
        Ok(NamedVolume { name })
    }
}

impl AdminCall {
    /// What the operator reads or writes in a tenant's volume is charged to the root account.
    fn meter(&self, name: &str) -> ApiResult<HostMeter> {
        let resource = Resource {
            kind: ResourceKind::Volume,
            name: self.shown_name(without_snapshot(&self.volume(name)?)).into(),
        };
        let tenants = self.meta().tenants();
        Ok(tenants.meter(tenants.account(self.own_account()), resource))
    }

    async fn metered<T>(
        &self,
        name: &str,
        bytes_in: u64,
        bytes_out: u64,
        work: impl Future<Output = ApiResult<T>>,
    ) -> ApiResult<T> {
        let mut request = self.meter(name)?.begin(self.meta().platform().clock());
        request.admit_transfer(bytes_in, bytes_out).await.map_err(S3Error::from)?;
        work.await.inspect_err(|_| {
            request.set_transferred(0, 0);
            // The volume may not exist, and a client must not make any number of lines in the ledger.
            request.resource = Resource::default();
        })
    }

    /// Runs `work` on the volume's reactor while the volume is attached, if the caller may do the route's action on it.
    async fn with_device<T, F>(
        &self,
        name: &str,
        work: impl FnOnce(Rc<dyn Device>) -> F + Send + 'static,
    ) -> ApiResult<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, VolumeError>> + 'static,
    {
        let name = self.volume(name)?;
        let done = self.registries().on(&name, async |registry, name| {
            let export = connect(&registry, &name).await?;
            work(Rc::clone(&export.device)).await
        });
        done.await.map_err(volume_error)
    }
}

/// One page of the allocation from `start` on, or of the changes since the snapshot `since` if it is not empty.
async fn map(device: &dyn Device, start: u64, since: &str) -> Result<VolumeMap, VolumeError> {
    let size = device.size();
    let len = size.saturating_sub(start);
    let pieces: Vec<(u64, u8)> = if len == 0 {
        Vec::new()
    } else if since.is_empty() {
        let runs = device.status(start, len, MAP_PIECES).await?;
        runs.iter().map(|run| (run.len, u8::from(!run.is_hole))).collect()
    } else {
        let number = device.snapshot_number(since).await?;
        let number = number.ok_or_else(|| VolumeError::NotFound(format!("there is no snapshot {since}")))?;
        let runs = device.changed_since(number, start, len, MAP_PIECES).await?;
        runs.iter().map(|run| (run.len, u8::from(run.is_changed))).collect()
    };
    let next = start + pieces.iter().map(|(len, _)| len).sum::<u64>();
    Ok(VolumeMap { size, pieces, next })
}
