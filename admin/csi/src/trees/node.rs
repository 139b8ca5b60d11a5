//! The node's calls for a shared claim. It is mounted once, and bound into its pods. Only staging needs the admin API.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use admin_api::exports::RevealExport;
use cli::nfs_host::{self, NfsPort, Transport};

use crate::capability::Usage;
use crate::cluster::Cluster;
use crate::ids::required;
use crate::mounts::{self, Mounted, failed};
use crate::node::usage_of;
use crate::parameters::{ANY_PORT, Capacity};
use crate::protocol::messages::{Expanded, NodeExpand, NodePublish, NodeStage, VolumeCondition, VolumeStats};
use crate::protocol::status::{Code, Status};
use crate::publishing::EXPORT;
use crate::tree_id::TreeId;

const UNMOUNT_PATIENCE: Duration = Duration::from_secs(5);
const FENCED: &str = "the volume was taken from this node; stop its pods here, and start them again";

pub async fn stage(cluster: &Cluster, id: &TreeId, request: &NodeStage) -> Result<(), Status> {
    let place = mounts::place("staging_target_path", &request.staging_target_path)?;
    let usage = Usage::of_tree(request.volume_capability.as_ref())?;
    let export =
        required("the export in publish_context", request.publish_context.get(EXPORT).map_or("", String::as_str))?;
    let access = match cluster.call(&RevealExport { export: export.to_owned() }).await {
        Ok(access) if access.export.bucket.as_ref() == Some(&id.bucket) => access,
        Err(status) if status.code != Code::NotFound => return Err(status),
        _ => return Err(Code::FailedPrecondition.because(format!("volume {id} is not published to this node"))),
    };
    match mounts::at(&place)?.map(|mounted| mounted.export) {
        None => {}
        Some(Some(present)) if present == export => return Ok(()),
        Some(Some(present)) if is_deleted(cluster, &present).await => detach(cluster, place.clone()).await?,
        Some(_) => return Err(Code::AlreadyExists.because(format!("something else is mounted at {}", place.display()))),
    }
    if let Some(obstacle) = nfs_host::obstacle() {
        return Err(Code::FailedPrecondition.because(obstacle));
    }
    let transport = Transport::of_export(&access);
    let port = NfsPort::probe(&cluster.platform, access.nfs.as_deref(), transport, &cluster.access).await?;
    // Root in one pod must not be able to give another pod a device of its machine.
    let mut options = vec!["nodev".to_owned()];
    options.extend(usage.mount.into_iter().flat_map(|mount| mount.flags));
    options.extend((access.export.read_only || usage.is_read_only).then(|| "ro".to_owned()));
    let mount = move || {
        std::fs::create_dir_all(&place).map_err(failed("make", &place))?;
        port.mount(&access.name, &place, &options).map_err(|error| match error.kind() {
            _ if let Some(why) = transport.explain(&error) => Code::FailedPrecondition.because(why),
            ErrorKind::NotFound => Code::FailedPrecondition.because(format!(
                "the export does not admit this node; behind NAT, give the controller --allow and the class {ANY_PORT}"
            )),
            ErrorKind::InvalidInput => {
                Code::InvalidArgument.because(format!("NFS does not take the mount options {:.200}", options.join(",")))
            }
            _ => failed("mount", &place)(error),
        })
    };
    cluster.on_own_thread(mount).await
}

pub async fn unstage(cluster: &Cluster, path: &str) -> Result<(), Status> {
    let place = mounts::place("staging_target_path", path)?;
    let export = mounts::at(&place)?.and_then(|mounted| mounted.export);
    let to_unmount = place.clone();
    // The kernel removes the mount first, and then waits for its server. After a site failover that never answers.
    let abandoned = async {
        loop {
            cluster.platform.clock().sleep(UNMOUNT_PATIENCE).await;
            if let Some(export) = &export
                && mounts::at(&place)?.is_none()
                && is_deleted(cluster, export).await
            {
                return Ok(());
            }
        }
    };
    tokio::select! {
        biased;
        unmounted = cluster.on_own_thread(move || mounts::unmount(&to_unmount)) => unmounted,
        abandoned = abandoned => abandoned,
    }
}

pub async fn publish(cluster: &Cluster, id: &TreeId, request: &NodePublish) -> Result<(), Status> {
    let target = mounts::place("target_path", &request.target_path)?;
    let usage = Usage::of_tree(request.volume_capability.as_ref())?;
    // Without the mount at the staging path, the pod would write to this machine's own disk.
    let (source, staged) = mounted_at(id, &request.staging_target_path)
        .map_err(|_| Code::FailedPrecondition.because(format!("volume {id} is not staged")))?;
    let is_read_only = request.readonly || usage.is_read_only || staged.is_read_only;
    let bind = move || match mounts::at(&target)? {
        Some(mounted) if mounted.export == staged.export && mounted.is_read_only == is_read_only => Ok(()),
        Some(_) => Err(Code::AlreadyExists.because(format!("{} is mounted in another way", target.display()))),
        None if is_stale(&source) => Err(Code::FailedPrecondition.because(FENCED)),
        None => {
            std::fs::create_dir_all(&target).map_err(failed("make", &target))?;
            if is_read_only { mounts::bind_read_only(&source, &target) } else { mounts::bind(&source, &target) }
        }
    };
    cluster.on_own_thread(bind).await
}

/// It waits for as long as no gateway answers.
pub async fn statistics(cluster: &Cluster, id: &TreeId, path: &str) -> Result<VolumeStats, Status> {
    let (place, _) = mounted_at(id, path)?;
    let measure = move || {
        let (usage, message) = match mounts::space(&place) {
            Err(_) if is_stale(&place) => (Vec::new(), FENCED),
            space => (usage_of(&space?), "the NFS server answers"),
        };
        Ok(VolumeStats {
            volume_condition: Some(VolumeCondition { abnormal: usage.is_empty(), message: message.into() }),
            usage,
        })
    };
    cluster.on_own_thread(measure).await
}

/// The controller has raised the quota, and a node has nothing to add.
pub fn expand(id: &TreeId, request: &NodeExpand) -> Result<Expanded, Status> {
    mounted_at(id, &request.volume_path)?;
    Ok(Expanded {
        capacity_bytes: Capacity::of(request.capacity_range.as_ref())?.required as i64,
        node_expansion_required: false,
    })
}

fn mounted_at(id: &TreeId, path: &str) -> Result<(PathBuf, Mounted), Status> {
    let missing = || Code::NotFound.because(format!("volume {id} is not at {path:.1000}"));
    let place = mounts::place("volume_path", required("volume_path", path)?).map_err(|_| missing())?;
    let mounted = mounts::at(&place)?.filter(|mounted| mounted.export.is_some()).ok_or_else(missing)?;
    Ok((place, mounted))
}

/// Opening a directory always asks the server.
fn is_stale(place: &Path) -> bool {
    std::fs::File::open(place.join(".")).is_err_and(|error| error.kind() == ErrorKind::StaleNetworkFileHandle)
}

async fn is_deleted(cluster: &Cluster, export: &str) -> bool {
    cluster.call(&RevealExport { export: export.to_owned() }).await.is_err_and(|status| status.code == Code::NotFound)
}

async fn detach(cluster: &Cluster, place: PathBuf) -> Result<(), Status> {
    tracing::warn!(place = %place.display(), "this node was fenced; its unwritten changes are dropped");
    cluster.on_own_thread(move || nfs_host::detach(&place).map_err(failed("unmount", &place))).await
}
