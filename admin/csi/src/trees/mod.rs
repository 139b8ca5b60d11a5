//! Shared claims: each is a tree with a quota, which nodes mount by the kernel's NFS client.

pub mod controller;
mod node;

use bytes::Bytes;

use super::cluster::Cluster;
use super::parameters::is_for_files;
use super::tree_id::TreeId;
use crate::protocol::calls::{Call, frame};
use crate::protocol::messages::Empty;
use crate::protocol::status::{Code, Status};

/// `None` for a call that is not about a shared claim, and for those that treat both kinds alike.
pub async fn answer(cluster: &Cluster, call: &Call) -> Option<Result<Bytes, Status>> {
    let done = |()| frame(Empty {});
    let tree = TreeId::parse;
    Some(match call {
        Call::CreateVolume(request) if is_for_files(&request.parameters) => {
            controller::create(cluster, request).await.map(frame)
        }
        Call::CreateVolume(request) if controller::is_name_taken(cluster, &request.name).await => {
            Err(Code::AlreadyExists.because("a shared claim has this name"))
        }
        Call::GetCapacity(request) if is_for_files(&request.parameters) => {
            controller::capacity(cluster, request).await.map(frame)
        }
        Call::DeleteVolume(request) => controller::delete(cluster, &tree(&request.id)?).await.map(done),
        Call::ValidateVolumeCapabilities(request) => {
            controller::validate(cluster, &tree(&request.volume_id)?, request).await.map(frame)
        }
        Call::ControllerExpandVolume(request) => {
            controller::expand(cluster, &tree(&request.volume_id)?, request).await.map(frame)
        }
        Call::CreateSnapshot(request) => {
            controller::take_snapshot(cluster, &tree(&request.source_volume_id)?, request).await.map(frame)
        }
        Call::DeleteSnapshot(request) => {
            controller::delete_snapshot(cluster, TreeId::of_snapshot(&request.id)?).await.map(done)
        }
        Call::ControllerModifyVolume(request) => Err(only_for_volumes(
            &tree(&request.volume_id)?,
            &format!("mutable parameter {:.100}", request.mutable_parameters.keys().next().map_or("", String::as_str)),
        )),
        Call::CreateVolumeGroupSnapshot(request) => {
            Err(only_for_volumes(&request.source_volume_ids.iter().find_map(|id| tree(id))?, "group snapshots"))
        }
        Call::NodeStageVolume(request) => node::stage(cluster, &tree(&request.volume_id)?, request).await.map(done),
        Call::NodeUnstageVolume(request) if tree(&request.volume_id).is_some() => {
            node::unstage(cluster, &request.path).await.map(done)
        }
        Call::NodePublishVolume(request) => node::publish(cluster, &tree(&request.volume_id)?, request).await.map(done),
        Call::NodeGetVolumeStats(request) => {
            node::statistics(cluster, &tree(&request.volume_id)?, &request.path).await.map(frame)
        }
        Call::NodeExpandVolume(request) => node::expand(&tree(&request.volume_id)?, request).map(frame),
        _ => return None,
    })
}

fn only_for_volumes(id: &TreeId, what: &str) -> Status {
    Code::InvalidArgument.because(format!("{id} is a shared claim, which has no {what}"))
}
