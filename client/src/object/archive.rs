//! Objects in a remote `GLACIER` or `DEEP_ARCHIVE`, which are restored before they are read.

use async_recursion::async_recursion as boxed;
use proto::operations::Body;
use proto::remote::change::{ChangeRemote, RemoteChange};
use proto::remote::questions::{AskRemote, FoundArchive, RemoteQuestion};
use proto::remote::tiering::{ArchiveState, RestoreObject};
use proto::{ask, class, level};
use types::ids::Partition;

use super::Objects;
use super::api::ObjectInfo;
use crate::error::ObjectError;

impl Objects {
    /// The restore state of an archived object, or `None` if the object can be read at any time. The leader is asked
    /// only for the classes `GLACIER` and `DEEP_ARCHIVE`.
    #[boxed(?Send)]
    pub async fn archive_state(&self, object: &ObjectInfo) -> Result<Option<ArchiveState>, ObjectError> {
        if !class::number(&object.meta.storage_class).is_some_and(class::is_archive)
            || !self.has_level(level::TIERING).await?
        {
            return Ok(None);
        }
        let ask =
            AskRemote { question: Some(RemoteQuestion::Archive(object.reference.clone())), ..AskRemote::default() };
        Ok(self.0.meta.query(ask::Remote(Box::new(ask))).await?.and_then(|view| FoundArchive::from(*view).archive))
    }

    /// Requests a temporary local copy of an archived object. If there is one already, sets how long it is kept from
    /// now.
    ///
    /// Fails with `Replaced` if the version has changed since it was read.
    #[boxed(?Send)]
    pub async fn restore_object(&self, object: &ObjectInfo, keep_ms: u64) -> Result<(), ObjectError> {
        let change = Some(RemoteChange::RestoreObject(RestoreObject { target: object.reference.clone(), keep_ms }));
        let body = Body::ChangeRemote(Box::new(ChangeRemote { change, ..ChangeRemote::default() }));
        Ok(self.0.meta.command(Partition(0), body).await.map(drop)?)
    }
}
