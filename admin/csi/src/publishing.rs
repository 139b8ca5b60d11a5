//! Publishes a volume to a node by creating an export for that node, and unpublishes it by deleting the export. The
//! deletion fences a node that is dead or cut off.

use std::collections::BTreeMap;

use admin_api::exports::{CreateExport, DeleteExport, Export, Squash};
use admin_api::volumes::FoundVolume;
use types::network::Network;

use super::capability::Usage;
use super::cluster::Cluster;
use super::ids::{NodeId, VolumeId, no_volume, required};
use super::parameters::{ANY_PORT, CHAP, TLS};
use super::tree_id::TreeId;
use crate::protocol::messages::{ControllerPublish, ControllerUnpublish, Published};
use crate::protocol::status::{Code, Status};

/// The key under which the publish context holds the export's public id. The orchestrator shows the context to many
/// users, so it holds no secret.
pub const EXPORT: &str = "export";

/// What is published.
enum ClaimId {
    Volume(VolumeId),
    Tree(TreeId),
}

impl ClaimId {
    fn parse(id: &str) -> Option<ClaimId> {
        TreeId::parse(id).map(ClaimId::Tree).or_else(|| VolumeId::parse(id).map(ClaimId::Volume))
    }

    /// The part of a new export that depends on the kind of claim.
    async fn export(&self, cluster: &Cluster, context: &BTreeMap<String, String>) -> Result<CreateExport, Status> {
        let switch = |name: &str| {
            let value = context.get(name).map_or(Ok(false), |value| value.parse());
            value.map_err(|why| Code::InvalidArgument.because(format!("volume attribute {name}: {why}")))
        };
        Ok(match self {
            ClaimId::Volume(id) => CreateExport {
                chap: switch(CHAP)?,
                // The server refuses it for a volume.
                tls: switch(TLS)?,
                volume: Some(cluster.existing(id).await?.volume.name),
                ..CreateExport::default()
            },
            // The kubelet sets the group of a claim's files as root.
            ClaimId::Tree(id) => CreateExport {
                any_port: switch(ANY_PORT)?,
                tls: switch(TLS)?,
                bucket: Some(id.existing(cluster).await?.bucket),
                squash: Some(Squash::None),
                ..CreateExport::default()
            },
        })
    }

    /// Those that are closing too.
    async fn node_exports(&self, cluster: &Cluster) -> Result<Vec<Export>, Status> {
        Ok(match self {
            ClaimId::Volume(id) => cluster.find(id).await?.iter().flat_map(node_exports).collect(),
            ClaimId::Tree(id) => {
                id.find(cluster).await?.into_iter().flat_map(|tree| tree.held_exports).filter(is_of_a_node).collect()
            }
        })
    }
}

pub async fn publish(cluster: &Cluster, request: ControllerPublish, allow: &[Network]) -> Result<Published, Status> {
    let holder = required("node_id", &request.node_id)?;
    let id = required("volume_id", &request.volume_id)?;
    let capability = request.volume_capability.as_ref();
    let usage = if TreeId::parse(id).is_some() { Usage::of_tree(capability)? } else { Usage::of(capability)? };
    let target = &ClaimId::parse(id).ok_or_else(|| no_volume(id))?;
    let node =
        NodeId::parse(holder).ok_or_else(|| Code::NotFound.because(format!("there is no node {holder:.256}")))?;
    let wanted = CreateExport {
        from: node.addresses.iter().chain(allow).map(Network::to_string).collect(),
        read_only: request.readonly || usage.is_read_only,
        holder: Some(holder.to_owned()),
        exclusive: usage.is_for_one_node,
        ..target.export(cluster, &request.volume_context).await?
    };
    let own = |all: Vec<Export>| all.into_iter().find(|export| is_of(export, &node.name));
    let export = match own(target.node_exports(cluster).await?) {
        // An export that was made for the node's former addresses is kept only while it has connections.
        Some(export) if !export.closing && (export.holder == wanted.holder || !export.connections.is_empty()) => export,
        former => {
            if let Some(export) = former {
                delete(cluster, target, &export.id).await?;
            }
            match cluster.call(&wanted).await {
                Ok(made) => made.export,
                // An earlier request, from a driver that was killed, may have created the export already.
                Err(status) => {
                    own(target.node_exports(cluster).await?).filter(|export| !export.closing).ok_or(status)?
                }
            }
        }
    };
    if (export.read_only, export.exclusive) != (wanted.read_only, wanted.exclusive) {
        return Err(
            Code::AlreadyExists.because(format!("volume {id} is published to this node with another access mode"))
        );
    }
    if wanted.tls && !export.tls {
        return Err(Code::AlreadyExists.because(format!("volume {id} is published to this node without TLS")));
    }
    Ok(Published { publish_context: BTreeMap::from([(EXPORT.to_owned(), export.id)]) })
}

/// Deletes the node's exports of the volume, and returns once the node cannot write to it any more.
pub async fn unpublish(cluster: &Cluster, request: ControllerUnpublish) -> Result<(), Status> {
    let Some(target) = &ClaimId::parse(required("volume_id", &request.volume_id)?) else { return Ok(()) };
    let name = request.node_id.rsplit_once('@').map_or(request.node_id.as_str(), |(name, _)| name);
    for export in target.node_exports(cluster).await? {
        if request.node_id.is_empty() || is_of(&export, name) {
            delete(cluster, target, &export.id).await?;
        }
    }
    Ok(())
}

/// Whether an export belongs to the node. Only names are compared, because a node's addresses may change.
fn is_of(export: &Export, node_name: &str) -> bool {
    export.holder.as_deref().and_then(NodeId::parse).is_some_and(|node| node.name == node_name)
}

async fn delete(cluster: &Cluster, target: &ClaimId, export: &str) -> Result<(), Status> {
    match cluster.call(&DeleteExport { export: export.to_owned(), dry_run: false }).await {
        Err(status) if target.node_exports(cluster).await?.iter().any(|held| held.id == export) => Err(status),
        _ => Ok(()),
    }
}

/// Whether the volume has this export, even one that is closing.
pub async fn has_export(cluster: &Cluster, volume: &VolumeId, export: &str) -> Result<bool, Status> {
    Ok(cluster.find(volume).await?.is_some_and(|found| found.held_exports.iter().any(|held| held.id == export)))
}

/// The exports that a driver has made of the volume.
pub fn node_exports(found: &FoundVolume) -> Vec<Export> {
    let is_wanted = |export: &&Export| is_of_a_node(export) && export.volume.as_ref() == Some(&found.volume.name);
    found.held_exports.iter().filter(is_wanted).cloned().collect()
}

pub fn is_of_a_node(export: &Export) -> bool {
    export.holder.as_deref().and_then(NodeId::parse).is_some()
}
