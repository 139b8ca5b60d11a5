//! The node's calls for a staged volume: it is bound into pods, measured and grown. They work while the admin API is away.

use std::fs::{self, OpenOptions};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cli::nvme_host::sysfs::Subsystem;

use super::capability::Usage;
use super::cluster::Cluster;
use super::condition::{self, Damage};
use super::file_systems::FileSystem;
use super::ids::{VolumeId, required};
use super::mounts::{self, Mounted, failed};
use super::parameters::Capacity;
use super::read_only_view::ReadOnlyView;
use crate::protocol::messages::{
    self as message, Expanded, NodeExpand, NodePublish, VolumeAtPath, VolumeCondition, VolumeStats, unit,
};
use crate::protocol::status::{Code, Status};

/// The nodes tell the kernel of a new size within a second.
const SIZE_PATIENCE: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(100);

pub fn publish(request: NodePublish) -> Result<(), Status> {
    let target = mounts::place("target_path", &request.target_path)?;
    let usage = Usage::of(request.volume_capability.as_ref())?;
    let id = &VolumeId::required(&request.volume_id)?;
    let not_staged = || Code::FailedPrecondition.because(format!("volume {id} is not staged"));
    let connected = || id.subsystems().into_iter().find_map(|subsystem| subsystem.device).ok_or_else(not_staged);
    let (source, device, is_staged_read_only) = if let Some(mount) = &usage.mount {
        let staged = mounts::place("staging_target_path", &request.staging_target_path).map_err(|_| not_staged())?;
        if mounts::at(&target)?.is_none() {
            condition::recover(&connected()?, &staged, &mount.flags)?;
        }
        // The volume must be mounted at the staging path, or the pod would write to this machine's own disk.
        let (mounted, device, _) = volume_at(id, &staged).map_err(|_| not_staged())?;
        (staged, device, mounted.is_read_only)
    } else {
        let device = connected()?;
        (device.clone(), device, false)
    };
    let is_read_only = request.readonly || usage.is_read_only || is_staged_read_only;
    match mounts::at(&target)? {
        Some(mounted) if mounted.is_of(&device) && mounted.is_read_only == is_read_only => return Ok(()),
        Some(_) => return Err(Code::AlreadyExists.because(format!("{} is mounted in another way", target.display()))),
        None if usage.mount.is_some() => fs::create_dir_all(&target),
        None => fs::create_dir_all(target.parent().unwrap_or(&target))
            .and_then(|()| OpenOptions::new().create(true).append(true).open(&target).map(drop)),
    }
    .map_err(failed("make", &target))?;
    match (is_read_only, usage.mount) {
        (false, _) => mounts::bind(&source, &target),
        (true, Some(_)) => mounts::bind_read_only(&source, &target),
        (true, None) => {
            let view = ReadOnlyView::create(&device).map_err(failed("make a read-only loop device for", &device))?;
            mounts::bind_read_only(&view.device, &target).inspect_err(|_| _ = view.remove())
        }
    }
}

pub fn unpublish(request: VolumeAtPath) -> Result<(), Status> {
    required("volume_id", &request.volume_id)?;
    let target = mounts::place("target_path", &request.path)?;
    let view = mounts::at(&target)?.and_then(|mounted| mounted.view());
    mounts::unmount(&target)?;
    view.map_or(Ok(()), |view| view.remove().map_err(failed("remove", &view.device)))?;
    // Only what `publish` makes is removed: an empty directory or an empty file.
    let is_empty_file = fs::symlink_metadata(&target).is_ok_and(|found| found.is_file() && found.len() == 0);
    match if is_empty_file { fs::remove_file(&target) } else { fs::remove_dir(&target) } {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(failed("remove", &target)(error)),
        _ => Ok(()),
    }
}

pub fn statistics(request: VolumeAtPath) -> Result<VolumeStats, Status> {
    let (id, place) = id_and_place(&request.volume_id, &request.path)?;
    let unmeasured =
        |message: &str| Ok(VolumeStats { usage: Vec::new(), volume_condition: condition_of(Some(message.to_owned())) });
    if mounts::at(&place)?.is_some_and(|mounted| mounted.has_lost_its_device()) {
        return unmeasured("the volume was taken from this node; restart the pod");
    }
    let (mounted, device, subsystem) = volume_at(&id, &place)?;
    let damage = Damage::of(&mounted, &device, &place).map(Damage::advice);
    let without_path = || {
        (!subsystem.is_served())
            .then(|| "no path to the volume works, so its requests wait; see bixi status".to_owned())
    };
    let volume_condition = condition_of(damage.clone().or_else(without_path));
    if mounted.is_device {
        let size = subsystem.size().unwrap_or_default();
        return Ok(VolumeStats { usage: vec![usage(unit::BYTES, size, size, 0)], volume_condition });
    }
    let space = match (mounts::space(&place), damage) {
        (Err(_), Some(damage)) => return unmeasured(&damage),
        (space, _) => space?,
    };
    Ok(VolumeStats { volume_condition, usage: usage_of(&space) })
}

pub fn usage_of(space: &libc::statvfs) -> Vec<message::Usage> {
    let [total, free, available] =
        [space.f_blocks, space.f_bfree, space.f_bavail].map(|blocks| blocks * space.f_frsize);
    vec![usage(unit::BYTES, total, free, available), usage(unit::INODES, space.f_files, space.f_ffree, space.f_ffree)]
}

pub async fn expand(cluster: &Cluster, request: NodeExpand) -> Result<Expanded, Status> {
    let (id, place) = id_and_place(&request.volume_id, &request.volume_path)?;
    // The pod's own mount may be read-only, and a raw block device has none at the staging path.
    let staged = mounts::place("staging_target_path", &request.staging_target_path)
        .ok()
        .filter(|staged| volume_at(&id, staged).is_ok());
    let is_raw_staging = request.volume_path == request.staging_target_path && staged.is_none();
    let place = staged.unwrap_or(place);
    let (file_system, device, subsystem) = match (volume_at(&id, &place), id.subsystems().pop()) {
        (Ok((mounted, device, subsystem)), _) => {
            (FileSystem::named(&mounted.file_system).filter(|_| !mounted.is_device), device, subsystem)
        }
        (Err(_), Some(subsystem)) if is_raw_staging => (None, PathBuf::new(), subsystem),
        (Err(status), _) => return Err(status),
    };
    let wanted = Capacity::of(request.capacity_range.as_ref())?.required;
    let clock = cluster.platform.clock();
    let deadline = clock.now() + SIZE_PATIENCE;
    let size = loop {
        match subsystem.size().unwrap_or_default() {
            size if size >= wanted => break size,
            size if clock.now() >= deadline => {
                return Err(Code::Unavailable.because(format!("the device still has {size} bytes")));
            }
            _ => clock.sleep(POLL).await,
        }
    };
    if let Some(file_system) = file_system {
        let grow = move || match mounts::at(&place)?.and_then(|mounted| Damage::of(&mounted, &device, &place)) {
            Some(damage) => Err(Code::FailedPrecondition.because(damage.advice())),
            None => file_system.grow(&device, &place),
        };
        cluster.on_own_thread(grow).await?;
    }
    for view in subsystem.device.iter().flat_map(|device| ReadOnlyView::all_of(device)) {
        view.follow_size().map_err(failed("grow", &view.device))?;
    }
    Ok(Expanded { capacity_bytes: size as i64, node_expansion_required: false })
}

fn usage(unit: i32, total: u64, free: u64, available: u64) -> message::Usage {
    message::Usage { total: total as i64, used: total.saturating_sub(free) as i64, available: available as i64, unit }
}

fn condition_of(trouble: Option<String>) -> Option<VolumeCondition> {
    let abnormal = trouble.is_some();
    Some(VolumeCondition {
        abnormal,
        message: trouble.unwrap_or_else(|| "a path works, and the kernel reports no error".to_owned()),
    })
}

fn id_and_place(id: &str, path: &str) -> Result<(VolumeId, PathBuf), Status> {
    required("volume_path", path)?;
    let id = VolumeId::required(id)?;
    Ok((id, mounts::place("volume_path", path).map_err(|status| Code::NotFound.because(status.message))?))
}

/// The mount of a volume at a place, with its device.
fn volume_at(id: &VolumeId, place: &Path) -> Result<(Mounted, PathBuf, Subsystem), Status> {
    let found = mounts::at(place)?.and_then(|mounted| {
        let subsystem =
            id.subsystems().into_iter().find(|one| one.device.as_ref().is_some_and(|device| mounted.is_of(device)))?;
        Some((mounted, subsystem.device.clone()?, subsystem))
    });
    found.ok_or_else(|| Code::NotFound.because(format!("volume {id} is not at {}", place.display())))
}
