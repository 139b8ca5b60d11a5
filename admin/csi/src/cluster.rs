//! The driver's way to the admin API, with errors as an orchestrator needs them.

use admin_api::routes::Request;
use admin_api::volume_trash::DeleteVolume;
use admin_api::volumes::{FindVolume, FoundVolume, NO_SUCH_VOLUME, SNAPSHOT_NAME_TAKEN};
use cli::clients::admin::Admin;
use cli::failure::{Failure, NOT_PERMITTED};
use cli::flags::Access;
use cli::nvme_host::on_own_thread;
use platform::Platform;
use serde::de::DeserializeOwned;

use super::ids::{VolumeId, no_volume};
use crate::protocol::status::{Code, Status};

#[derive(Clone)]
pub struct Cluster {
    pub platform: Platform,
    pub access: Access,
}

impl Cluster {
    /// Creates the client. Fails if the credentials cannot be read. The cluster does not have to be reachable yet.
    pub fn new(platform: &Platform, access: Access) -> Result<Cluster, Failure> {
        Admin::new(platform, &access).map(|_| Cluster { platform: platform.clone(), access })
    }

    /// The key is read for each call, so a changed one needs no restart.
    pub fn admin(&self) -> Result<Admin, Failure> {
        Admin::new(&self.platform, &self.access)
    }

    pub async fn call<T: DeserializeOwned>(&self, request: &impl Request<Response = T>) -> Result<T, Status> {
        Ok(self.admin()?.call(request).await?.body)
    }

    /// Deletes a volume or a snapshot.
    pub async fn delete(&self, request: DeleteVolume) -> Result<(), Status> {
        Ok(self.admin()?.apply(&request).await.map(drop)?)
    }

    pub async fn named(&self, name: &str) -> Result<Option<FoundVolume>, Status> {
        self.look_up(&FindVolume { name: name.to_owned(), ..FindVolume::default() }).await
    }

    /// Looks a volume up, also in the trash. `None` proves that the volume does not exist.
    pub async fn find(&self, id: &VolumeId) -> Result<Option<FoundVolume>, Status> {
        self.look_up(&id.request()).await
    }

    pub async fn existing(&self, id: &VolumeId) -> Result<FoundVolume, Status> {
        self.find(id).await?.filter(|found| !found.in_trash).ok_or_else(|| no_volume(id))
    }

    async fn look_up(&self, request: &FindVolume) -> Result<Option<FoundVolume>, Status> {
        match self.admin()?.call(request).await {
            Err(failure) if failure.api_code == NO_SUCH_VOLUME => Ok(None),
            // Any other 404 is from a server that does not know the route.
            Err(failure) if failure.is_not_found() => Err(Code::Unavailable.because(failure.message)),
            found => Ok(Some(found?.body)),
        }
    }

    pub async fn on_own_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        on_own_thread(&self.platform, || Ok(work())).await?
    }
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Status {
        let code = match failure.api_code.as_str() {
            "QuotaExceeded" => Code::ResourceExhausted,
            "InvalidRequest" => Code::InvalidArgument,
            SNAPSHOT_NAME_TAKEN => Code::AlreadyExists,
            _ if failure.is_not_found() => Code::NotFound,
            _ if failure.is_conflict() => Code::FailedPrecondition,
            _ if failure.is_temporary() => Code::Unavailable,
            _ if failure.exit_code == NOT_PERMITTED => Code::PermissionDenied,
            _ => Code::Internal,
        };
        code.because(failure.message)
    }
}
