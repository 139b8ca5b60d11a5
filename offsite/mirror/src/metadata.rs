//! The commands and queries of this site's own metadata.

use std::collections::BTreeMap;

use client::meta::MetaClient;
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::ask;
use proto::operations::Body;
use proto::outcome::{Outcome, Progress};
use proto::query::{AskBucket, DiskEntry};
use proto::question::Question;
use proto::rows::SPACE_MIN;
use proto::site::change::{AtStep, ChangeSite, Named, Receive, ReceiveStep, SiteChange};
use proto::site::content::Description;
use proto::site::query::{AskDatasets, DatasetView, SiteView};
use proto::site::questions::{self, AskSite, FoundDataset, SiteQuestion};
use proto::site::rows::{DatasetKind, DatasetRow, MirrorSnapshotRow, SiteRow, SnapshotName};
use types::ids::{DatasetId, Partition};

use crate::error::{Result, SiteError};

/// Commands or queries under way at once where each of many datasets needs one. Raft commits them in batches.
pub(crate) const AT_ONCE: usize = 64;
/// A pool counts as nearly full if its available space is below its size divided by this number.
const FREE_SHARE: u64 = 20;

#[derive(Clone)]
pub struct Metadata(pub MetaClient);

/// All that the leader says about one dataset.
pub struct Dataset {
    pub view: DatasetView,
    /// Oldest first.
    pub snapshots: Vec<MirrorSnapshotRow>,
    pub description: Description,
    pub total_bytes: u64,
    pub keys_hash: u64,
    /// The cluster clock.
    pub clock_ms: u64,
}

impl Dataset {
    pub fn snapshot_named(&self, name: SnapshotName) -> Option<&MirrorSnapshotRow> {
        self.snapshots.iter().rfind(|snapshot| snapshot.name == name)
    }

    pub fn snapshot_at(&self, local: u64) -> Option<&MirrorSnapshotRow> {
        self.snapshots.iter().find(|snapshot| snapshot.local == local)
    }
}

impl Metadata {
    /// Whether the cluster has ever been paired. Unlike the other questions, a leader of any release answers it.
    pub async fn has_datasets(&self) -> Result<bool> {
        Ok(self.0.query(proto::ask::Cluster).await?.is_some_and(|cluster| cluster.has_datasets))
    }

    /// Whether the users and keys here are those that the other site sends.
    pub async fn has_mirrored_accounts(&self) -> Result<bool> {
        use proto::site::rows::{ACCOUNTS, Role};
        let accounts = if self.has_datasets().await? { self.find(ACCOUNTS).await? } else { None };
        Ok(accounts.is_some_and(|accounts| accounts.view.row.role() != Role::Primary))
    }

    /// 0 before the cluster is founded.
    pub async fn feature_level(&self) -> Result<u64> {
        Ok(self.0.query(proto::ask::Cluster).await?.map_or(0, |cluster| cluster.feature_level))
    }

    /// Whether internal snapshots should go, so that they do not stop writes.
    pub async fn is_nearly_full(&self) -> Result<bool> {
        let disks = self.0.query(ask::Disks).await?;
        let sum = |bytes: fn(&DiskEntry) -> u64| disks.iter().filter(|disk| disk.is_working()).map(bytes).sum::<u64>();
        Ok(sum(|disk| disk.available_bytes) < sum(|disk| disk.total_bytes) / FREE_SHARE)
    }

    /// The bytes on all disks that transfers may still fill. The rest is kept for the writes after a failover.
    pub async fn spare_bytes(&self) -> Result<u64> {
        let disks = self.0.query(ask::Disks).await?;
        let sum = |bytes: fn(&DiskEntry) -> u64| disks.iter().filter(|disk| disk.is_working()).map(bytes).sum::<u64>();
        let kept = sum(|disk| (disk.total_bytes / FREE_SHARE).max(SPACE_MIN));
        Ok(sum(|disk| disk.available_bytes.saturating_sub(SPACE_MIN)).saturating_sub(kept))
    }

    /// `None` below feature level 26.
    pub async fn coverage(&self) -> Result<Option<proto::site::rows::Coverage>> {
        let has_level = self.feature_level().await? >= proto::level::PROVEN_MIRROR;
        Ok(if has_level { self.ask(questions::Protection).await?.coverage } else { None })
    }

    pub async fn ask<Q: Question<SiteQuestion>>(&self, question: Q) -> Result<Q::Answer> {
        Ok(self.view(question.into()).await?.into())
    }

    async fn view(&self, question: SiteQuestion) -> Result<SiteView> {
        Ok(*self.0.query(ask::Site(Box::new(AskSite { question: Some(question) }))).await?.unwrap_or_default())
    }

    pub async fn change(&self, change: SiteChange) -> Result<Box<Outcome>> {
        Ok(self.0.command(Partition(0), Body::ChangeSite(Box::new(ChangeSite { change: Some(change) }))).await?)
    }

    /// For a command that answers with the dataset's row.
    pub async fn change_dataset(&self, change: SiteChange) -> Result<DatasetRow> {
        Ok(*self.change(change).await?.dataset.unwrap_or_default())
    }

    /// Sends many commands that need no order, and stops at the first failure.
    pub async fn change_each(&self, changes: impl IntoIterator<Item = SiteChange>) -> Result<()> {
        let sent = stream::iter(changes).map(async |change| self.change(change).await.map(drop));
        sent.buffer_unordered(AT_ONCE).try_collect().await
    }

    /// Repeats a command that works by pages.
    pub async fn change_all_pages(&self, change: SiteChange) -> Result<()> {
        while self.change(change.clone()).await?.read::<Progress>().has_more {}
        Ok(())
    }

    /// Applies the next step of a transfer at a standby, and updates `row` with the result.
    pub async fn receive(&self, row: &mut DatasetRow, volume_epoch: u64, step: ReceiveStep) -> Result<()> {
        let at = AtStep { dataset: row.id, step: row.step, volume_epoch };
        *row = self.change_dataset(SiteChange::Receive(Receive { at, step: Some(step) })).await?;
        Ok(())
    }

    /// Whether a volume has this name, or for another kind a bucket.
    pub async fn has_name(&self, kind: DatasetKind, name: String) -> Result<bool> {
        Ok(match kind {
            DatasetKind::Volume => !self.0.query(ask::Volume(AskBucket { name })).await?.is_empty(),
            _ => self.0.query(ask::Bucket(AskBucket { name })).await?.bucket.is_some(),
        })
    }

    /// The site's row, or a default row if the cluster has never had a pairing token or a peer.
    pub async fn site(&self) -> Result<SiteRow> {
        Ok(self.ask(questions::Site).await?.site.unwrap_or_default())
    }

    /// All datasets, ordered by id.
    pub async fn datasets(&self) -> Result<Vec<DatasetView>> {
        let mut all: Vec<DatasetView> = Vec::new();
        loop {
            let page =
                self.ask(questions::Datasets(AskDatasets { after: all.last().map_or(0, |view| view.row.id) })).await?;
            all.extend(page.datasets);
            if !page.has_more {
                return Ok(all);
            }
        }
    }

    pub async fn find(&self, dataset: DatasetId) -> Result<Option<Dataset>> {
        let FoundDataset { mut datasets, snapshots, description, total_bytes, keys_hash, clock_ms } =
            self.ask(questions::Dataset(Named { dataset: dataset.0 })).await?;
        let description = description.unwrap_or_default();
        Ok(datasets.pop().map(|view| Dataset { view, snapshots, description, total_bytes, keys_hash, clock_ms }))
    }

    pub async fn dataset(&self, id: DatasetId) -> Result<Dataset> {
        self.find(id).await?.ok_or_else(|| SiteError::NotFound("there is no such dataset".into()))
    }
}

/// What one command must change together: the volumes of a group, or any other dataset alone.
pub(crate) fn by_group<T>(all: &[T], view_of: impl Fn(&T) -> &DatasetView) -> Vec<Vec<&T>> {
    let mut groups: BTreeMap<(String, u64), Vec<&T>> = BTreeMap::new();
    for one in all {
        let view = view_of(one);
        groups.entry((view.group.clone(), if view.group.is_empty() { view.row.id } else { 0 })).or_default().push(one);
    }
    groups.into_values().collect()
}
