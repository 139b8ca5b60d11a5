//! Makes a volume usable on this node, once for all its pods: connects it, and formats and mounts it unless it is a raw block device.
//!
//! Invariant: a volume with data is never formatted. The cluster must have it marked as new and find it empty, and its first block must
//! be read and show no signature. The mark is cleared before anything can write data.

use std::path::Path;

use admin_api::exports::RevealExport;
use admin_api::volumes::{Format, NoteFormat};
use cli::nvme_host::{obstacles, paths};

use super::capability::{Mount, Usage};
use super::cluster::Cluster;
use super::condition::{self, Damage};
use super::file_systems::{Content, FileSystem};
use super::ids::{VolumeId, local_id, required};
use super::mounts::{self, failed};
use super::publishing::{EXPORT, has_export, node_exports};
use super::read_only_view::ReadOnlyView;
use crate::protocol::messages::{NodeStage, VolumeAtPath};
use crate::protocol::status::{Code, Status};

/// A volume whose device is there.
struct Connected<'a> {
    cluster: &'a Cluster,
    id: &'a VolumeId,
    local_id: String,
    device: &'a Path,
    format: Format,
    is_read_only: bool,
}

pub async fn stage(cluster: &Cluster, request: NodeStage) -> Result<(), Status> {
    let place = mounts::place("staging_target_path", &request.staging_target_path)?;
    let usage = Usage::of(request.volume_capability.as_ref())?;
    let id = &VolumeId::required(&request.volume_id)?;
    let found = cluster.existing(id).await?;
    let named =
        required("the export in publish_context", request.publish_context.get(EXPORT).map_or("", String::as_str))?;
    let export = node_exports(&found).into_iter().find(|export| export.id == named && !export.closing);
    let export =
        export.ok_or_else(|| Code::FailedPrecondition.because(format!("volume {id} is not published to this node")))?;
    if let Some(obstacle) = obstacles().first() {
        return Err(Code::FailedPrecondition.because(*obstacle));
    }
    // The kernel refuses a second subsystem of the same volume.
    drop_fenced(cluster, id).await?;
    if mounts::at(&place)?.is_some_and(|mounted| mounted.has_lost_its_device()) {
        let place = place.clone();
        cluster.on_own_thread(move || mounts::unmount(&place)).await?;
    }
    let access = cluster.call(&RevealExport { export: export.id.clone() }).await?;
    let ports = paths::probe(&cluster.platform, paths::nvme_of(&access)?, &cluster.access).await?;
    paths::connect(&cluster.platform, &access, &ports, Some(id.host_nqn())).await?;
    let volume = Connected {
        cluster,
        id,
        local_id: local_id(&found),
        device: &paths::device(&cluster.platform, &export.id).await?,
        format: found.volume.provisioning.map_or(Format::Done, |provisioning| provisioning.format),
        is_read_only: export.read_only || usage.is_read_only,
    };
    match usage.mount {
        Some(mount) => volume.mount(mount, &place).await,
        None => volume.clear_mark().await,
    }
}

impl Connected<'_> {
    async fn mount(&self, Mount { file_system: wanted, mut flags }: Mount, place: &Path) -> Result<(), Status> {
        let mounted = mounts::at(place)?;
        let is_read_only = self.is_read_only || flags.iter().any(|flag| flag == "ro");
        let file_system = match &mounted {
            Some(mounted) => FileSystem::named(&mounted.file_system)
                .filter(|present| mounted.is_of(self.device) && wanted.is_none_or(|wanted| wanted == *present))
                .ok_or_else(|| {
                    Code::AlreadyExists.because(format!("something else is mounted at {}", place.display()))
                })?,
            None => self.find_or_make(wanted).await?,
        };
        self.clear_mark().await?;
        flags.extend(is_read_only.then(|| "ro".to_owned()));
        let device = self.device.to_owned();
        let place = place.to_owned();
        let is_protected = self.is_read_only;
        let mount = move || {
            if mounted.is_some() {
                condition::recover(&device, &place, &flags)?;
            } else {
                if !is_read_only {
                    file_system.check(&device)?;
                }
                std::fs::create_dir_all(&place).map_err(failed("make", &place))?;
                // A clone of a volume in use has a journal to replay, which a read-only device does not allow.
                let without_journal = [&flags[..], &["norecovery".to_owned()]].concat();
                match file_system.mount(&device, &place, flags) {
                    Err(_) if is_protected => file_system.mount(&device, &place, without_journal)?,
                    mounted => mounted?,
                }
            }
            // A clone may be larger than its source, and a volume may have grown while it was not in use.
            let is_damaged = mounts::at(&place)?.is_some_and(|mounted| Damage::of(&mounted, &device, &place).is_some());
            if is_read_only || is_damaged { Ok(()) } else { file_system.grow(&device, &place) }
        };
        self.cluster.on_own_thread(mount).await
    }

    async fn find_or_make(&self, wanted: Option<FileSystem>) -> Result<FileSystem, Status> {
        let refuse = |why: &str| Err(Code::FailedPrecondition.because(format!("volume {} {why}", self.id)));
        let to_read = self.device.to_owned();
        let device = self.device.to_owned();
        match self.cluster.on_own_thread(move || Content::read(&to_read)).await? {
            Content::FileSystem(present) if wanted.is_none_or(|wanted| wanted == present) => return Ok(present),
            Content::FileSystem(present) => {
                return refuse(&format!("holds {}, and another file system is asked for", present.name()));
            }
            Content::Other => return refuse("holds data that is neither ext4 nor XFS, so it is not formatted"),
            Content::NoSignature if self.format == Format::Done => {
                return refuse("has no file system and is not new, so it is not formatted");
            }
            Content::NoSignature if self.is_read_only => return refuse("has no file system, and is read-only"),
            Content::NoSignature => {}
        }
        self.cluster.call(&NoteFormat { name: self.local_id.clone(), done: false }).await?;
        let file_system = wanted.unwrap_or_default();
        tracing::info!(volume = %self.id, file_system = file_system.name(), "a new volume is formatted");
        self.cluster.on_own_thread(move || file_system.make(&device)).await.map(|()| file_system)
    }

    async fn clear_mark(&self) -> Result<(), Status> {
        if self.format == Format::Done || self.is_read_only {
            return Ok(());
        }
        self.cluster.call(&NoteFormat { name: self.local_id.clone(), done: true }).await.map(drop)
    }
}

pub async fn unstage(cluster: &Cluster, request: VolumeAtPath) -> Result<(), Status> {
    let place = mounts::place("staging_target_path", &request.path)?;
    let Some(id) = &VolumeId::parse(required("volume_id", &request.volume_id)?) else { return Ok(()) };
    // An unmount would wait forever to write to a fenced export, so such exports are disconnected first.
    if id.subsystems().iter().any(|subsystem| !subsystem.is_served()) {
        drop_fenced(cluster, id).await?;
    }
    let id = id.clone();
    let disconnect = move || {
        mounts::unmount(&place)?;
        condition::forget_recovery(&place);
        for subsystem in id.subsystems() {
            // A crash may have left some behind.
            for view in subsystem.device.iter().flat_map(|device| ReadOnlyView::all_of(device)) {
                view.remove().map_err(failed("remove", &view.device))?;
            }
            subsystem.flush_unused()?;
            subsystem.disconnect()?;
        }
        Ok(())
    };
    cluster.on_own_thread(disconnect).await
}

/// Disconnects the volume's exports that have been deleted. Requests that are waiting on them fail with I/O errors.
pub async fn drop_fenced(cluster: &Cluster, id: &VolumeId) -> Result<(), Status> {
    for subsystem in id.subsystems() {
        if !has_export(cluster, id, &subsystem.export).await? {
            tracing::warn!(volume = %id, export = subsystem.export, "this node was fenced; its unwritten changes are dropped");
            cluster.on_own_thread(move || Ok(subsystem.disconnect()?)).await?;
        }
    }
    Ok(())
}
