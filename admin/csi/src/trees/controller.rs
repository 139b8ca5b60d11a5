//! The controller's calls for shared claims and their snapshots.

use std::collections::BTreeMap;

use admin_api::provisioned_trees::{
    ChangeProvisionedTree, ListProvisionedTrees, NAME_DIGITS, NAME_PREFIX, ProvisionTree, ProvisionedSnapshot,
    ProvisionedTree,
};
use admin_api::volume_claims::GetVolumeCapacity;

use crate::capability::Usage;
use crate::cluster::Cluster;
use crate::ids::{SnapshotId, VolumeId, hash, no_volume, required, stored_name};
use crate::parameters::{self, ANY_PORT, Capacity, TLS, TreeParameters, claim_of};
use crate::protocol::messages::{
    AvailableCapacity, Confirmed, ContentSource, ControllerExpand, CreateSnapshot, CreateVolume, CreatedSnapshot,
    CreatedVolume, Expanded, GetCapacity, Snapshot, Validate, Validated, Volume, VolumeCapability,
};
use crate::protocol::status::{Code, Status};
use crate::snapshots;
use crate::tree_id::TreeId;

/// With so many, the id of a snapshot stays within the 128 bytes that the interface allows.
const SNAPSHOT_DIGITS: usize = 20;

pub async fn create(cluster: &Cluster, request: &CreateVolume) -> Result<CreatedVolume, Status> {
    let capacity = Capacity::of(request.capacity_range.as_ref())?;
    let class = TreeParameters::parse(&request.parameters)?;
    check_capabilities(&request.volume_capabilities)?;
    parameters::require_no_topology(request)?;
    if let Some((name, _)) = parameters::own(&request.mutable_parameters).next() {
        return Err(
            Code::InvalidArgument.because(format!("parameter {name:.100}: a shared claim has no mutable parameters"))
        );
    }
    let source = request.content_source.as_ref();
    let summary = class.summary(
        source.and_then(|source| source.snapshot.as_ref().or(source.volume.as_ref())).map_or("", |named| &named.id),
    );
    let bucket = bucket_of(cluster, required("name", &request.name)?).await?;
    // A repeated request succeeds also if its source is gone by now.
    let mut present = cluster.call(&ListProvisionedTrees { from: None, only: Some(bucket.clone()) }).await?;
    let tree = match present.trees.pop() {
        Some(tree) => tree,
        None if cluster.named(&stored_name(&request.name)?).await?.is_some() => {
            return Err(Code::AlreadyExists.because("a block claim has this name"));
        }
        None => {
            let content = content_of(cluster, source.filter(|_| !present.unfinished)).await?;
            let bytes = capacity.size_of_new(content.bytes)?;
            let claim = claim_of(&request.parameters);
            cluster
                .call(&ProvisionTree {
                    bucket,
                    bytes,
                    request: summary.clone(),
                    claim,
                    keep_seconds: class.keep_seconds,
                    ..content
                })
                .await?
        }
    };
    if tree.deleted {
        return Err(Code::AlreadyExists
            .because(format!("a deleted volume of this name stays for its snapshots, as {}", tree.bucket)));
    }
    if tree.request != summary || !capacity.contains(tree.bytes) {
        return Err(
            Code::AlreadyExists.because(format!("{} has this name, and another size, class or source", tree.bucket))
        );
    }
    let switches =
        [(ANY_PORT, class.takes_any_port), (TLS, class.requires_tls)].into_iter().filter(|(_, is_on)| *is_on);
    let volume_context = BTreeMap::from_iter(switches.map(|(name, is_on)| (name.to_owned(), is_on.to_string())));
    Ok(CreatedVolume { volume: Some(Volume { volume_context, content_source: source.cloned(), ..describe(&tree) }) })
}

pub async fn delete(cluster: &Cluster, id: &TreeId) -> Result<(), Status> {
    remove(cluster, id, ChangeProvisionedTree { delete: true, ..change_of(id) }).await
}

/// Nodes see the new quota by themselves.
pub async fn expand(cluster: &Cluster, id: &TreeId, request: &ControllerExpand) -> Result<Expanded, Status> {
    let range =
        request.capacity_range.as_ref().ok_or_else(|| Code::InvalidArgument.because("capacity_range is missing"))?;
    let capacity = Capacity::of(Some(range))?;
    let bytes = capacity.size(id.existing(cluster).await?.bytes)?;
    let tree = cluster.call(&ChangeProvisionedTree { bytes: Some(bytes), ..change_of(id) }).await?;
    Ok(Expanded { capacity_bytes: describe(&tree).capacity_bytes, node_expansion_required: false })
}

pub async fn capacity(cluster: &Cluster, request: &GetCapacity) -> Result<AvailableCapacity, Status> {
    TreeParameters::parse(&request.parameters)?;
    if request.volume_capabilities.iter().any(|capability| capability.block.is_some()) {
        return Ok(AvailableCapacity { bytes: 0 });
    }
    let bytes = cluster.call(&GetVolumeCapacity::default()).await?.available_bytes;
    Ok(AvailableCapacity { bytes: bytes.try_into().unwrap_or(i64::MAX) })
}

pub async fn validate(cluster: &Cluster, id: &TreeId, request: &Validate) -> Result<Validated, Status> {
    let Validate { volume_context, volume_capabilities, parameters, .. } = request.clone();
    if volume_capabilities.is_empty() {
        return Err(Code::InvalidArgument.because("volume_capabilities is missing"));
    }
    id.existing(cluster).await?;
    let refusal = check_capabilities(&volume_capabilities).and(TreeParameters::parse(&parameters)).err();
    let confirmed = refusal.is_none().then_some(Confirmed { volume_context, volume_capabilities, parameters });
    Ok(Validated { confirmed, message: refusal.map(|status| status.message).unwrap_or_default() })
}

pub async fn take_snapshot(
    cluster: &Cluster,
    id: &TreeId,
    request: &CreateSnapshot,
) -> Result<CreatedSnapshot, Status> {
    let name = format!("{NAME_PREFIX}{:.SNAPSHOT_DIGITS$}", hash(required("name", &request.name)?));
    snapshots::require_no_parameters(&request.parameters)?;
    let named = |tree: &ProvisionedTree| {
        tree.snapshots.iter().find(|one| one.name == name).map(|one| describe_snapshot(tree, one))
    };
    let mut tree = id.find(cluster).await?.ok_or_else(|| no_volume(id))?;
    if named(&tree).is_none() && !tree.deleted {
        tree = cluster.call(&ChangeProvisionedTree { take_snapshot: Some(name.clone()), ..change_of(id) }).await?;
    }
    named(&tree).ok_or_else(|| no_volume(id))
}

pub async fn delete_snapshot(cluster: &Cluster, (id, name): (TreeId, &str)) -> Result<(), Status> {
    remove(
        cluster,
        &id,
        ChangeProvisionedTree {
            delete_snapshot: name.starts_with(NAME_PREFIX).then(|| name.to_owned()),
            ..change_of(&id)
        },
    )
    .await
}

pub fn describe(tree: &ProvisionedTree) -> Volume {
    Volume {
        capacity_bytes: tree.bytes.try_into().unwrap_or(i64::MAX),
        volume_id: TreeId::of(tree).to_string(),
        ..Volume::default()
    }
}

pub fn describe_snapshot(tree: &ProvisionedTree, snapshot: &ProvisionedSnapshot) -> CreatedSnapshot {
    let source_volume_id = TreeId::of(tree).to_string();
    let snapshot = Snapshot {
        size_bytes: snapshot.bytes as i64,
        snapshot_id: format!("{source_volume_id}@{}", snapshot.name),
        source_volume_id,
        creation_time: Some(snapshots::timestamp(snapshot.created_ms)),
        ready_to_use: true,
        group_snapshot_id: String::new(),
    };
    CreatedSnapshot { snapshot: Some(snapshot) }
}

/// A driver that cannot ask has made no such claim either.
pub async fn is_name_taken(cluster: &Cluster, name: &str) -> bool {
    let Ok(bucket) = bucket_of(cluster, name).await else { return false };
    cluster
        .call(&ListProvisionedTrees { from: None, only: Some(bucket) })
        .await
        .is_ok_and(|page| page.trees.iter().any(|tree| !tree.deleted))
}

/// All accounts share the names of buckets, so the account is a part of the hash.
async fn bucket_of(cluster: &Cluster, name: &str) -> Result<String, Status> {
    let hashed = |text: &str| format!("{NAME_PREFIX}{:.NAME_DIGITS$}", hash(text));
    let account = cluster.call(&ListProvisionedTrees { from: None, only: Some(hashed(name)) }).await?.account;
    Ok(hashed(&format!("{account}/{name}")))
}

/// The part of a request that says what a new tree begins with, and how many bytes that has.
async fn content_of(cluster: &Cluster, source: Option<&ContentSource>) -> Result<ProvisionTree, Status> {
    let of_other_kind = || Code::InvalidArgument.because("a shared claim cannot be made from a block claim");
    let (id, snapshot, bytes) = match source {
        None => return Ok(ProvisionTree::default()),
        Some(ContentSource { volume: Some(named), snapshot: None }) => {
            let id = TreeId::parse(&named.id)
                .ok_or_else(|| VolumeId::parse(&named.id).map_or_else(|| no_volume(&named.id), |_| of_other_kind()))?;
            let bytes = id.existing(cluster).await?.used_bytes;
            (id, None, bytes)
        }
        Some(ContentSource { snapshot: Some(named), volume: None }) => {
            let missing =
                || SnapshotId::parse(&named.id).map_or_else(|| snapshots::not_found(&named.id), |_| of_other_kind());
            let (id, name) = TreeId::of_snapshot(&named.id).ok_or_else(missing)?;
            let found = id
                .find(cluster)
                .await?
                .into_iter()
                .flat_map(|tree| tree.snapshots)
                .find(|one| one.name == name)
                .ok_or_else(missing)?;
            (id, Some(found.name), found.bytes)
        }
        Some(_) => {
            return Err(Code::InvalidArgument.because("volume_content_source needs either a snapshot or a volume"));
        }
    };
    Ok(ProvisionTree { source: Some(id.bucket), snapshot, bytes, ..ProvisionTree::default() })
}

/// Succeeds also if the tree is gone, or goes meanwhile by the request of a driver that was killed.
async fn remove(cluster: &Cluster, id: &TreeId, change: ChangeProvisionedTree) -> Result<(), Status> {
    if id.find(cluster).await?.is_none() {
        return Ok(());
    }
    match cluster.call(&change).await {
        Err(status) if id.find(cluster).await?.is_some() => Err(status),
        _ => Ok(()),
    }
}

fn change_of(id: &TreeId) -> ChangeProvisionedTree {
    ChangeProvisionedTree { bucket: id.bucket.clone(), ..ChangeProvisionedTree::default() }
}

fn check_capabilities(capabilities: &[VolumeCapability]) -> Result<(), Status> {
    Usage::of_tree(capabilities.first())?;
    capabilities.iter().try_for_each(|capability| Usage::of_tree(Some(capability)).map(drop))
}
