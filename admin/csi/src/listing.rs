//! Lists of volumes and snapshots. A token is the position of the next entry, so it stays valid while others come and go.

use admin_api::provisioned_trees::{ListProvisionedTrees, NAME_PREFIX, ProvisionedTree};
use admin_api::volume_claims::ListProvisioned;
use admin_api::volumes::FoundVolume;
use types::volume::parse_id;

use super::cluster::Cluster;
use super::ids::{SnapshotId, VolumeId, is_interim_snapshot, local_id};
use super::publishing::{is_of_a_node, node_exports};
use super::snapshots;
use super::tree_id::TreeId;
use super::trees::controller as trees;
use crate::protocol::messages::{
    CreatedSnapshot, ListRequest, ListedSnapshots, ListedVolume, ListedVolumes, PublishedNodes, Volume,
};
use crate::protocol::status::{Code, Status};

/// So many entries fit into the 4 MiB that gRPC clients accept.
const ENTRIES_MAX: usize = 10_000;

/// The entries of one volume, each with a number that rises.
type Numbered<T> = Result<Vec<(u64, T)>, Status>;

/// One page of a list. Its tokens are `VOLUME@NUMBER`, and after all volumes `TREE@NUMBER`.
struct ListPage<T> {
    first_volume: String,
    first_number: u64,
    len_max: usize,
    entries: Vec<T>,
    next_token: String,
}

/// The nodes tell Kubernetes that it must publish the volumes again after a site failover.
pub async fn volumes(cluster: &Cluster, request: ListRequest) -> Result<ListedVolumes, Status> {
    let describe = |found: &FoundVolume| {
        let volume = Volume {
            capacity_bytes: found.volume.size as i64,
            volume_id: VolumeId::of(found)?.to_string(),
            ..Volume::default()
        };
        let node_ids = node_exports(found).into_iter().filter_map(|export| export.holder).collect();
        let entry = ListedVolume { volume: Some(volume), status: Some(PublishedNodes { node_ids }) };
        Ok(Vec::from_iter((!found.in_trash).then_some((0, entry))))
    };
    let mut page = ListPage::of(&request)?;
    page.fill(cluster, describe).await?;
    let describe_tree = |tree: &ProvisionedTree| {
        let node_ids = tree
            .held_exports
            .iter()
            .filter(|export| is_of_a_node(export))
            .filter_map(|export| export.holder.clone())
            .collect();
        let entry = ListedVolume { volume: Some(trees::describe(tree)), status: Some(PublishedNodes { node_ids }) };
        Vec::from_iter((!tree.deleted).then_some((0, entry)))
    };
    page.fill_with_trees(cluster, describe_tree).await?;
    Ok(ListedVolumes { entries: page.entries, next_token: page.next_token })
}

pub async fn snapshots(cluster: &Cluster, request: ListRequest) -> Result<ListedSnapshots, Status> {
    let describe = |found: &FoundVolume| {
        let listed = found.snapshots.iter().filter(|one| !is_interim_snapshot(&one.name));
        listed
            .map(|one| {
                Ok((one.number.unwrap_or(0), CreatedSnapshot { snapshot: Some(snapshots::describe(found, one)?) }))
            })
            .collect()
    };
    let mut page = ListPage::of(&request)?;
    let describe_tree = |tree: &ProvisionedTree| {
        let matches = |wanted: &str, id: &str| wanted.is_empty() || wanted == id;
        let all = tree.snapshots.iter().map(|one| (one.number, trees::describe_snapshot(tree, one)));
        Vec::from_iter(all.filter(|(_, entry)| {
            entry.snapshot.iter().all(|one| {
                matches(&request.snapshot_id, &one.snapshot_id)
                    && matches(&request.source_volume_id, &one.source_volume_id)
            })
        }))
    };
    if request.snapshot_id.is_empty() && request.source_volume_id.is_empty() {
        page.fill(cluster, describe).await?;
        page.fill_with_trees(cluster, describe_tree).await?;
    } else if let Some(id) =
        TreeId::of_snapshot(&request.snapshot_id).map(|(id, _)| id).or(TreeId::parse(&request.source_volume_id))
    {
        page.add(&id.bucket, id.find(cluster).await?.iter().flat_map(describe_tree).collect());
    } else if let Some(found) = selected(cluster, &request).await? {
        page.add(&local_id(&found), describe(&found)?);
    }
    Ok(ListedSnapshots { entries: page.entries, next_token: page.next_token })
}

/// The volume that the request's ids name, with only the snapshots that they name.
async fn selected(cluster: &Cluster, request: &ListRequest) -> Result<Option<FoundVolume>, Status> {
    let source = match VolumeId::parse(&request.source_volume_id) {
        Some(id) => cluster.find(&id).await?,
        None => None,
    };
    let Some(id) = SnapshotId::parse(&request.snapshot_id) else {
        return Ok(source.filter(|_| request.snapshot_id.is_empty()));
    };
    let found = snapshots::find(cluster, &id)
        .await?
        .map(|(volume, snapshot)| FoundVolume { snapshots: vec![snapshot], ..volume });
    Ok(found.filter(|found| {
        request.source_volume_id.is_empty() || source.is_some_and(|source| source.volume.id == found.volume.id)
    }))
}

impl<T> ListPage<T> {
    fn of(request: &ListRequest) -> Result<ListPage<T>, Status> {
        let len_max = match usize::try_from(request.max_entries) {
            Ok(0) => ENTRIES_MAX,
            Ok(len) => len.min(ENTRIES_MAX),
            Err(_) => return Err(Code::InvalidArgument.because("max_entries is negative")),
        };
        let position = request
            .starting_token
            .split_once('@')
            .filter(|(volume, _)| parse_id(volume).is_some() || volume.starts_with(NAME_PREFIX));
        let (first_volume, first_number) = match position.map(|(volume, number)| (volume, number.parse())) {
            Some((volume, Ok(number))) => (volume.to_owned(), number),
            _ if request.starting_token.is_empty() => Default::default(),
            _ => return Err(Code::Aborted.because("starting_token is not from this driver; begin the list again")),
        };
        Ok(ListPage { first_volume, first_number, len_max, entries: Vec::new(), next_token: String::new() })
    }

    async fn fill(&mut self, cluster: &Cluster, describe: impl Fn(&FoundVolume) -> Numbered<T>) -> Result<(), Status> {
        if self.first_volume.starts_with(NAME_PREFIX) {
            return Ok(());
        }
        let mut from = Some(self.first_volume.clone()).filter(|id| !id.is_empty());
        loop {
            let page = cluster.call(&ListProvisioned { from, snapshot: None }).await?;
            for found in &page.volumes {
                self.add(&local_id(found), describe(found)?);
            }
            from = page.next;
            if from.is_none() || !self.next_token.is_empty() {
                return Ok(());
            }
        }
    }

    async fn fill_with_trees(
        &mut self,
        cluster: &Cluster,
        describe: impl Fn(&ProvisionedTree) -> Vec<(u64, T)>,
    ) -> Result<(), Status> {
        let mut from =
            Some(if self.first_volume.starts_with(NAME_PREFIX) { self.first_volume.clone() } else { String::new() });
        while from.is_some() && self.next_token.is_empty() {
            let page = match cluster.call(&ListProvisionedTrees { from, only: None }).await {
                // A server of an older release has no shared claims, and neither has a key whose policy is only for volumes.
                Err(status) if matches!(status.code, Code::NotFound | Code::PermissionDenied) => return Ok(()),
                page => page?,
            };
            page.trees.iter().for_each(|tree| self.add(&tree.bucket, describe(tree)));
            from = page.next;
        }
        Ok(())
    }

    fn add(&mut self, volume: &str, entries: Vec<(u64, T)>) {
        for (number, entry) in
            entries.into_iter().filter(|(number, _)| volume != self.first_volume || *number >= self.first_number)
        {
            if self.entries.len() < self.len_max {
                self.entries.push(entry);
            } else if self.next_token.is_empty() {
                self.next_token = format!("{volume}@{number}");
            }
        }
    }
}
