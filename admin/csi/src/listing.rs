//! Lists of volumes and snapshots. A token is the position of the next entry, so it stays valid while others come and go.

use admin_api::volume_claims::ListProvisioned;
use admin_api::volumes::FoundVolume;
use types::volume::parse_id;

use super::cluster::Cluster;
use super::ids::{SnapshotId, VolumeId, is_interim_snapshot, local_id};
use super::publishing::node_exports;
use super::snapshots;
use crate::protocol::messages::{
    CreatedSnapshot, ListRequest, ListedSnapshots, ListedVolume, ListedVolumes, PublishedNodes, Volume,
};
use crate::protocol::status::{Code, Status};

/// So many entries fit into the 4 MiB that gRPC clients accept.
const ENTRIES_MAX: usize = 10_000;

/// The entries of one volume, each with a number that rises.
type Numbered<T> = Result<Vec<(u64, T)>, Status>;

/// One page of a list. Its tokens are `VOLUME@NUMBER`.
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
    if request.snapshot_id.is_empty() && request.source_volume_id.is_empty() {
        page.fill(cluster, describe).await?;
    } else if let Some(found) = selected(cluster, &request).await? {
        page.add(&found, describe(&found)?);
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
        let position = request.starting_token.split_once('@').filter(|(volume, _)| parse_id(volume).is_some());
        let (first_volume, first_number) = match position.map(|(volume, number)| (volume, number.parse())) {
            Some((volume, Ok(number))) => (volume.to_owned(), number),
            _ if request.starting_token.is_empty() => Default::default(),
            _ => return Err(Code::Aborted.because("starting_token is not from this driver; begin the list again")),
        };
        Ok(ListPage { first_volume, first_number, len_max, entries: Vec::new(), next_token: String::new() })
    }

    async fn fill(&mut self, cluster: &Cluster, describe: impl Fn(&FoundVolume) -> Numbered<T>) -> Result<(), Status> {
        let mut from = Some(self.first_volume.clone()).filter(|id| !id.is_empty());
        loop {
            let page = cluster.call(&ListProvisioned { from, snapshot: None }).await?;
            for found in &page.volumes {
                self.add(found, describe(found)?);
            }
            from = page.next;
            if from.is_none() || !self.next_token.is_empty() {
                return Ok(());
            }
        }
    }

    fn add(&mut self, found: &FoundVolume, entries: Vec<(u64, T)>) {
        let volume = local_id(found);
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
