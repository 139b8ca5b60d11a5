//! Snapshots that are requested through the metadata, for a mirror or for a group of volumes at one instant. This has
//! both the requester's and the owner's side of [`proto::snapshot_request`].

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use futures_util::future::try_join_all;
use proto::ask;
use proto::operations::Body;
use proto::snapshot_request::{
    GivenName, NoArgument, OwnerEpoch, RequestSnapshots, RequestStep, SetVolumeGroup, SnapshotRequest,
};
use proto::volume::{AskWatch, TakeSnapshot, VolumeRow};
use types::ids::Partition;

use crate::meta::MetaClient;
use crate::volume::admin::named;
use crate::volume::context::VolumeContext;
use crate::volume::convert::meta_error;
use crate::volume::device::Volume;
use crate::volume::error::VolumeError;

/// The longest time for which an owner holds writes back for a group snapshot.
const HOLD_MAX: Duration = Duration::from_secs(1);
/// How long the owners are waited for in each step.
const OWNER_PATIENCE: Duration = Duration::from_secs(3);
/// How long an operator's snapshot of a group is tried, while another request runs or an owner is slow.
const GROUP_PATIENCE: Duration = Duration::from_secs(20);
const GROUP_PAUSE: Duration = Duration::from_millis(200);

/// Has the volumes take snapshots of the same instant, and returns the id of the request. The snapshots are deleted
/// again unless a later command claims them.
///
/// Fails with `Busy` if another request is running, or with `Unavailable` if an owner was too slow.
#[boxed(?Send)]
pub async fn request_snapshots(context: &VolumeContext, names: &[String]) -> Result<u64, VolumeError> {
    request(context, names).await.map(|asked| asked.id)
}

/// Gives each of the volumes a snapshot of this name, all of the same instant.
///
/// Fails if one of the volumes already has a snapshot of that name, or if its owner does not answer.
#[boxed(?Send)]
pub async fn snapshot_group(context: &VolumeContext, names: &[String], snapshot: &str) -> Result<(), VolumeError> {
    let asked = request_patiently(context, names).await?;
    send(&context.meta, &asked, RequestStep::Name(GivenName { name: snapshot.to_owned() })).await
}

/// Like [`request_snapshots`], but it waits until another request has ended, such as one whose sender was killed.
#[boxed(?Send)]
pub async fn request_snapshots_patiently(context: &VolumeContext, names: &[String]) -> Result<u64, VolumeError> {
    request_patiently(context, names).await.map(|asked| asked.id)
}

async fn request_patiently(context: &VolumeContext, names: &[String]) -> Result<RequestSnapshots, VolumeError> {
    let clock = context.meta.platform().clock();
    let deadline = clock.now() + GROUP_PATIENCE;
    loop {
        match request(context, names).await {
            Err(VolumeError::Busy(_) | VolumeError::Unavailable(_)) if clock.now() < deadline => {
                clock.sleep(GROUP_PAUSE).await
            }
            asked => return asked,
        }
    }
}

/// Makes a group of these volumes, or ends it if there are none.
///
/// # Errors
/// The group exists, or a volume is missing or in another.
#[boxed(?Send)]
pub async fn set_group(meta: &MetaClient, group: &str, volumes: Vec<String>) -> Result<(), VolumeError> {
    let body = Body::SetVolumeGroup(SetVolumeGroup { group: group.to_owned(), volumes });
    meta.command(Partition(0), body).await.map(drop).map_err(meta_error)
}

async fn request(context: &VolumeContext, names: &[String]) -> Result<RequestSnapshots, VolumeError> {
    let meta = &context.meta;
    let volumes = try_join_all(names.iter().map(async |name| {
        let row = named(meta, name).await?;
        if !row.is_closed() && (!row.has_owner() || row.is_abandoned) {
            Volume::close_for_maintenance(context, name).await?;
        }
        Ok::<u64, VolumeError>(row.id)
    }));
    let asked = RequestSnapshots { volumes: volumes.await?, id: meta.platform().random().next_u64() | 1, step: None };
    send(meta, &asked, RequestStep::Ask(NoArgument {})).await?;
    try_join_all(names.iter().map(|name| wait_for(meta, name, asked.id, |request| request.snapshot != 0))).await?;
    if names.len() > 1 {
        send(meta, &asked, RequestStep::Release(NoArgument {})).await?;
        try_join_all(names.iter().map(|name| wait_for(meta, name, asked.id, SnapshotRequest::is_done))).await?;
    }
    Ok(asked)
}

async fn send(meta: &MetaClient, asked: &RequestSnapshots, step: RequestStep) -> Result<(), VolumeError> {
    let body = Body::RequestSnapshots(RequestSnapshots { step: Some(step), ..asked.clone() });
    meta.command(Partition(0), body).await.map(drop).map_err(meta_error)
}

async fn wait_for(
    meta: &MetaClient,
    name: &str,
    id: u64,
    is_reached: fn(&SnapshotRequest) -> bool,
) -> Result<(), VolumeError> {
    let clock = meta.platform().clock();
    let mut row = named(meta, name).await?;
    let deadline = clock.now() + OWNER_PATIENCE;
    loop {
        match row.request.filter(|request| request.id == id) {
            Some(request) if is_reached(&request) => return Ok(()),
            Some(_) if row.has_owner() && clock.now() < deadline => {}
            Some(_) => {
                return Err(VolumeError::Unavailable(format!(
                    "{}, the owner of volume {name}, takes no snapshot",
                    row.owner
                )));
            }
            None => return Err(VolumeError::Busy(format!("volume {name} is asked for another snapshot"))),
        }
        let watch = ask::WatchVolume(AskWatch { name: name.to_owned(), revision: row.revision, progress: None });
        row = meta.query(watch).await.map_err(meta_error)?.pop().ok_or_else(|| VolumeError::no_volume(name))?;
    }
}

impl Volume {
    /// Carries out the owner's part of the snapshot request in the volume's row.
    pub(crate) async fn serve_request(&self, row: &VolumeRow) -> Result<(), VolumeError> {
        match row.request {
            Some(request) if request.snapshot == 0 => self.take_requested(request).await,
            Some(request) if request.is_released && self.end_hold(request.id) => {
                let asked = RequestSnapshots { id: request.id, volumes: vec![row.id], step: None };
                send(&self.0.meta, &asked, RequestStep::Confirm(OwnerEpoch { epoch: self.0.epoch })).await
            }
            _ => Ok(()),
        }
    }

    async fn take_requested(&self, request: SnapshotRequest) -> Result<(), VolumeError> {
        let hold = || {
            if request.is_of_group {
                self.begin_hold(request.id);
            }
        };
        // Try each request only once. After an attempt with an unknown outcome, the snapshot could be older than a hold
        // on writes that begins now.
        if self.0.last_request.replace(request.id) == request.id {
            return Ok(());
        }
        self.freeze_and_commit(TakeSnapshot { request: request.id, ..TakeSnapshot::default() }, hold).await?;
        // Store the snapshot's index right away instead of at the next round of maintenance.
        let this = self.clone();
        let storing = async move {
            let is_frozen = this.0.map.index.borrow().first_frozen().is_some();
            if is_frozen && let Err(error) = this.checkpoint().await {
                tracing::debug!(volume = %this.0.name, %error, "the index of a snapshot is not stored yet");
            }
        };
        self.0.platform.tasks().spawn(storing).detach();
        Ok(())
    }

    fn begin_hold(&self, request: u64) {
        self.0.hold.set(Some(request));
        let this = self.clone();
        let timeout = async move {
            this.0.platform.clock().sleep(HOLD_MAX).await;
            this.end_hold(request);
        };
        self.0.platform.tasks().spawn(timeout).detach();
    }

    /// Returns whether writes were held back for this request until now.
    fn end_hold(&self, request: u64) -> bool {
        let was_held = self.0.hold.get() == Some(request);
        if was_held {
            self.0.hold.set(None);
            self.settle();
        }
        was_held
    }
}
