//! Publishes a volume to a node by creating an export for that node, and unpublishes it by deleting the export. The
//! deletion fences a node that is dead or cut off.

use std::collections::BTreeMap;

use admin_api::exports::{CreateExport, DeleteExport, Export};
use admin_api::volumes::FoundVolume;
use types::network::Network;

use super::capability::Usage;
use super::cluster::Cluster;
use super::ids::{NodeId, VolumeId, required};
use super::parameters::CHAP;
use crate::protocol::messages::{ControllerPublish, ControllerUnpublish, Published};
use crate::protocol::status::{Code, Status};

/// The key under which the publish context holds the export's public id. The orchestrator shows the context to many
/// users, so it holds no secret.
pub const EXPORT: &str = "export";

pub async fn publish(cluster: &Cluster, request: ControllerPublish, allow: &[Network]) -> Result<Published, Status> {
    let holder = required("node_id", &request.node_id)?;
    let usage = Usage::of(request.volume_capability.as_ref())?;
    let id = &VolumeId::required(&request.volume_id)?;
    let node =
        NodeId::parse(holder).ok_or_else(|| Code::NotFound.because(format!("there is no node {holder:.256}")))?;
    let chap = request.volume_context.get(CHAP).map_or(Ok(false), |value| value.parse());
    let chap = chap.map_err(|why| Code::InvalidArgument.because(format!("volume attribute {CHAP}: {why}")))?;
    let found = cluster.existing(id).await?;
    let wanted = CreateExport {
        volume: Some(found.volume.name.clone()),
        from: node.addresses.iter().chain(allow).map(Network::to_string).collect(),
        read_only: request.readonly || usage.is_read_only,
        chap,
        holder: Some(holder.to_owned()),
        exclusive: usage.is_for_one_node,
        ..CreateExport::default()
    };
    let own = |found: &FoundVolume| node_exports(found).into_iter().find(|export| is_of(export, &node.name));
    let export = match own(&found) {
        // An export that was made for the node's former addresses is kept only while it has connections.
        Some(export) if !export.closing && (export.holder == wanted.holder || !export.connections.is_empty()) => export,
        former => {
            if let Some(export) = former {
                delete(cluster, id, &export.id).await?;
            }
            match cluster.call(&wanted).await {
                Ok(made) => made.export,
                // An earlier request, from a driver that was killed, may have created the export already.
                Err(status) => own(&cluster.existing(id).await?).filter(|export| !export.closing).ok_or(status)?,
            }
        }
    };
    if (export.read_only, export.exclusive) != (wanted.read_only, wanted.exclusive) {
        return Err(
            Code::AlreadyExists.because(format!("volume {id} is published to this node with another access mode"))
        );
    }
    Ok(Published { publish_context: BTreeMap::from([(EXPORT.to_owned(), export.id)]) })
}

/// Deletes the node's exports of the volume, and returns once the node cannot write to it any more.
pub async fn unpublish(cluster: &Cluster, request: ControllerUnpublish) -> Result<(), Status> {
    let Some(id) = &VolumeId::parse(required("volume_id", &request.volume_id)?) else { return Ok(()) };
    let name = request.node_id.rsplit_once('@').map_or(request.node_id.as_str(), |(name, _)| name);
    for export in cluster.find(id).await?.iter().flat_map(node_exports) {
        if request.node_id.is_empty() || is_of(&export, name) {
            delete(cluster, id, &export.id).await?;
        }
    }
    Ok(())
}

/// Whether an export belongs to the node. Only names are compared, because a node's addresses may change.
fn is_of(export: &Export, node_name: &str) -> bool {
    export.holder.as_deref().and_then(NodeId::parse).is_some_and(|node| node.name == node_name)
}

async fn delete(cluster: &Cluster, volume: &VolumeId, export: &str) -> Result<(), Status> {
    match cluster.call(&DeleteExport { export: export.to_owned(), dry_run: false }).await {
        Err(status) if has_export(cluster, volume, export).await? => Err(status),
        _ => Ok(()),
    }
}

/// Whether the volume has this export, even one that is closing.
pub async fn has_export(cluster: &Cluster, volume: &VolumeId, export: &str) -> Result<bool, Status> {
    Ok(cluster.find(volume).await?.is_some_and(|found| found.held_exports.iter().any(|held| held.id == export)))
}

/// The exports that a driver has made of the volume.
pub fn node_exports(found: &FoundVolume) -> Vec<Export> {
    let is_of_node = |export: &&Export| export.holder.as_deref().and_then(NodeId::parse).is_some();
    found
        .held_exports
        .iter()
        .filter(is_of_node)
        .filter(|export| export.volume.as_ref() == Some(&found.volume.name))
        .cloned()
        .collect()
}
