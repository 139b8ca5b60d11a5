//! Answers the other site. It keeps nothing between two requests but open snapshots, so any node can answer any of them.

mod demotion;
mod offers;
pub mod port;

use std::cell::RefCell;
use std::num::NonZeroUsize;
use std::rc::Rc;

use bytes::Bytes;
use client::volume::StoredBytes;
use lru::LruCache;
use proto::keys::partition_of;
use proto::level;
use proto::site::change::{Named, Nothing, Pair, SiteChange};
use proto::site::content::RowPage;
use proto::site::link::{
    DiffRequest, HashPage, HashRequest, PeerDataset, PeerQuestion, RangePage, ReadRequest, SiteAnswer, SiteRequest,
};
use proto::site::query::{AskDatasets, AskReports, AskRows, DatasetView};
use proto::site::questions;
use proto::site::rows::{DatasetKind, PeerRow, Role, SnapshotName};
use proto::volume::VolumeKey;
use types::ids::{DatasetId, VolumeId};

use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::metadata::Dataset;
use crate::reading::rows::BlobChecks;
use crate::reading::{bytes as stored, hashes, rows};

/// What one read may ask for.
pub(crate) const READ_LEN_MAX: u64 = 2 << 20;
pub(crate) const SOURCES_MAX: usize = 512;
const OPEN_SNAPSHOTS: NonZeroUsize = NonZeroUsize::new(32).unwrap();

pub(crate) struct Sender {
    context: Rc<SiteContext>,
    /// By the volume and the snapshot's number.
    open_snapshots: RefCell<LruCache<(VolumeId, u64), StoredBytes>>,
}

impl Sender {
    pub fn new(context: &Rc<SiteContext>) -> Sender {
        Sender { context: Rc::clone(context), open_snapshots: RefCell::new(LruCache::new(OPEN_SNAPSHOTS)) }
    }

    /// Answers one request of the other site. `link` is the link whose certificates the caller has presented, and it
    /// may have ended since.
    pub async fn answer(
        &self,
        link: u64,
        SiteRequest { cluster, feature_level, question }: SiteRequest,
    ) -> Result<(SiteAnswer, Bytes)> {
        let meta = &self.context.meta;
        let site = self.context.meta.site().await?;
        let is_peer = site.link == link && site.peer.as_ref().is_some_and(|peer| peer.cluster == cluster);
        let mut answer = SiteAnswer {
            peer: Some(PeerRow { cluster: self.context.cluster(), ..PeerRow::default() }),
            ..SiteAnswer::default()
        };
        let question = question.ok_or_else(|| {
            SiteError::Invalid("the request is unknown to this version; upgrade this site too".into())
        })?;
        if is_peer {
            require_level(&question, feature_level, async || meta.feature_level().await).await?;
        }
        match question {
            PeerQuestion::Pair(request) => {
                let own = crate::link::credentials::open(self.context.objects.accounts(), &site).await?;
                crate::link::credentials::tls(link, &own, &request.joiner.authority)?;
                meta.change(SiteChange::Pair(Pair {
                    link,
                    peer: request.joiner,
                    settings: request.settings,
                    own: None,
                    is_dry_run: false,
                }))
                .await?;
                self.context.wake_workers().await;
                // Register all datasets now, so that the other site's first survey finds them all.
                meta.change_all_pages(SiteChange::Register(Nothing {})).await?;
            }
            _ if !is_peer => return Err(SiteError::Conflict("it is unpaired".into())),
            PeerQuestion::Survey(ask) => self.survey(ask, &mut answer).await?,
            PeerQuestion::Prepare(prepare) => {
                (answer.offers, answer.keys_hash) = offers::prepare(&self.context, &prepare.members).await?
            }
            PeerQuestion::Pin(request) => answer.names.extend(offers::pin(&self.context, request).await?),
            PeerQuestion::Rows(request) => answer.rows = Some(self.rows(request).await?),
            PeerQuestion::Ranges(request) => answer.ranges = Some(self.ranges(request).await?),
            PeerQuestion::Read(request) => return Ok((answer, self.read(request).await?)),
            PeerQuestion::Hashes(request) => answer.hashes = Some(self.hashes(request).await?),
            PeerQuestion::Snapshots(Named { dataset }) => {
                answer.names.extend(
                    meta.find(DatasetId(dataset))
                        .await?
                        .iter()
                        .flat_map(|found| &found.snapshots)
                        .map(|snapshot| snapshot.name),
                );
            }
            PeerQuestion::KmsKeys(_) => {
                let view = meta.ask(questions::ExportKeys).await?;
                (answer.kms_keys, answer.keys_hash) = (view.kms_keys, view.keys_hash);
            }
            PeerQuestion::VolumeKey(Named { dataset }) => {
                answer.volume_key = Some(self.volume_key(DatasetId(dataset)).await?)
            }
            PeerQuestion::Demote(demote) => demotion::demote(&self.context, demote).await?,
        }
        Ok((answer, Bytes::new()))
    }

    async fn survey(&self, ask: AskDatasets, answer: &mut SiteAnswer) -> Result<()> {
        let meta = &self.context.meta;
        if ask.after == 0 {
            let reports = meta.ask(questions::Reports(AskReports::default())).await?;
            answer.progress =
                reports.progress.into_iter().filter(|progress| progress.role() == Role::Standby).collect();
            answer.peer.get_or_insert_default().addresses = addresses(&self.context, reports.workers);
            answer.coverage = meta.coverage().await?;
        }
        let page = meta.ask(questions::Datasets(ask)).await?;
        (answer.datasets, answer.has_more) = (page.datasets.into_iter().map(for_peer).collect(), page.has_more);
        Ok(())
    }

    async fn rows(&self, request: DiffRequest) -> Result<RowPage> {
        let dataset = self.sending(request.dataset()).await?;
        let [from, base] =
            [request.reached, request.base].map(|name| name.map_or(Ok(0), |name| local_of(&dataset, name)));
        let to = local_of(&dataset, request.target)?;
        let from = from?;
        let base = base?;
        let is_to_user_snapshot = dataset.snapshot_at(to).is_some_and(|row| row.is_of_user);
        if from.max(base) > to {
            return Err(SiteError::SnapshotGone);
        }
        let ask = AskRows { dataset: request.dataset, from, base, to, is_to_user_snapshot, cursor: request.cursor };
        rows::page(&self.context, &dataset.view.row, ask).await
    }

    async fn ranges(&self, request: DiffRequest) -> Result<RangePage> {
        let dataset = self.sending(request.dataset()).await?;
        let newer = self.open_volume(&dataset, request.target).await?;
        let older = match request.reached {
            Some(reached) => Some(self.open_volume(&dataset, reached).await?),
            None if request.is_from_clone_base => {
                let volume = client::volume::named(&self.context.meta.0, &dataset.view.name).await?;
                if volume.id != dataset.view.row.local {
                    return Err(SiteError::Outdated);
                }
                let base = volume.base.ok_or(SiteError::SnapshotGone)?;
                Some(self.open(base.volume(), base.snapshot).await?)
            }
            None => None,
        };
        Ok(newer.differences(older.as_ref(), proto::keys::last_u64(&request.cursor).unwrap_or(0)).await?)
    }

    async fn read(&self, ReadRequest { dataset, snapshot, sources }: ReadRequest) -> Result<Bytes> {
        let len = sources
            .iter()
            .try_fold(0_u64, |sum, source| source.offset.checked_add(source.len).and(sum.checked_add(source.len)));
        if sources.len() > SOURCES_MAX
            || len.is_none_or(|len| len > READ_LEN_MAX)
            || sources.iter().any(|source| source.len == 0)
        {
            return Err(SiteError::Invalid("the read is empty or too large".into()));
        }
        let dataset = self.sending(DatasetId(dataset)).await?;
        let row = &dataset.view.row;
        if row.kind() == DatasetKind::Volume {
            return stored::of_volume(&self.open_volume(&dataset, snapshot).await?, &sources).await;
        }
        let checks = BlobChecks::new(&self.context);
        let partition = partition_of(row.local).0.into();
        if sources.iter().any(|source| source.blob != 0 && source.check != checks.of(partition, source.blob)) {
            return Err(SiteError::Invalid("the blob was not offered".into()));
        }
        let snapshot = stored::BucketSnapshot::OfDataset { dataset: row.id(), local: local_of(&dataset, snapshot)? };
        stored::of_bucket(&self.context, snapshot, &sources).await
    }

    async fn hashes(&self, request: HashRequest) -> Result<HashPage> {
        let dataset = self.sending(request.dataset()).await?;
        match dataset.view.row.kind() {
            DatasetKind::Volume => {
                hashes::of_volume(&self.open_volume(&dataset, request.snapshot).await?, request.from.offset).await
            }
            _ if request.from.offset > tree::content::FILE_SIZE_MAX => {
                Err(SiteError::Invalid("the position is beyond any file".into()))
            }
            _ => {
                hashes::of_bucket(
                    &self.context,
                    &dataset.view.row,
                    local_of(&dataset, request.snapshot)?,
                    &request.from,
                )
                .await
            }
        }
    }

    async fn volume_key(&self, dataset: DatasetId) -> Result<VolumeKey> {
        let meta = &self.context.meta.0;
        let dataset = self.sending(dataset).await?;
        let volume = client::volume::named(meta, &dataset.view.name).await?;
        let is_the_volume = dataset.view.row.kind() == DatasetKind::Volume && volume.id == dataset.view.row.local;
        let encryption = volume
            .encryption
            .filter(|_| is_the_volume)
            .ok_or_else(|| SiteError::Invalid("it is no encrypted volume".into()))?;
        let (number, key) = meta.volume_key(VolumeId(volume.id)).await?;
        Ok(VolumeKey { suite: encryption.suite, number, key: key.expose().clone() })
    }

    async fn sending(&self, id: DatasetId) -> Result<Dataset> {
        offers::require_sending(self.context.meta.dataset(id).await?)
    }

    async fn open_volume(&self, dataset: &Dataset, snapshot: SnapshotName) -> Result<StoredBytes> {
        if dataset.view.row.kind() != DatasetKind::Volume {
            return Err(SiteError::Invalid("the dataset is no volume".into()));
        }
        self.open(dataset.view.row.volume(), local_of(dataset, snapshot)?).await
    }

    /// Of one volume only the two snapshots of a diff stay open, since each has its whole root in memory.
    async fn open(&self, volume: VolumeId, number: u64) -> Result<StoredBytes> {
        if let Some(open) = self.open_snapshots.borrow_mut().get(&(volume, number)) {
            return Ok(open.clone());
        }
        let opened = stored::open_volume(&self.context, volume, number).await?;
        let mut open = self.open_snapshots.borrow_mut();
        let less_recent: Vec<(VolumeId, u64)> =
            open.iter().map(|(key, _)| *key).filter(|(other, _)| *other == volume).skip(2).collect();
        less_recent.iter().for_each(|key| drop(open.pop(key)));
        open.put((volume, number), opened.clone());
        Ok(opened)
    }
}

/// A standby of a lower feature level would drop what it does not know in the rows. It gets no snapshot, so its lag rises, and
/// no primary stops writes for it. It still learns of epochs, and can fail over.
async fn require_level(question: &PeerQuestion, of_peer: u64, own: impl AsyncFnOnce() -> Result<u64>) -> Result<()> {
    if !matches!(question, PeerQuestion::Prepare(_) | PeerQuestion::Rows(_) | PeerQuestion::Demote(_)) {
        return Ok(());
    }
    let of_peer = of_peer.max(level::SITES);
    let own = own().await?;
    if of_peer >= own {
        return Ok(());
    }
    Err(SiteError::Conflict(format!(
        "it has feature level {own}, and the standby only {of_peer}. Upgrade the standby, and run bixi cluster finalize there"
    )))
}

/// Where this site's nodes are reached, in order.
pub(crate) fn addresses(context: &SiteContext, workers: Vec<proto::site::query::WorkerState>) -> Vec<String> {
    let all = workers.into_iter().map(|worker| worker.address).chain([context.address.clone()]);
    all.filter(|address| !address.is_empty()).collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}

fn local_of(dataset: &Dataset, name: SnapshotName) -> Result<u64> {
    dataset.snapshot_named(name).map(|snapshot| snapshot.local).ok_or(SiteError::SnapshotGone)
}

fn for_peer(view: DatasetView) -> PeerDataset {
    let DatasetView { row, name, group, is_deleted, is_gone, newest, unchanged_ms, revision, attached_by, .. } = view;
    PeerDataset {
        id: row.id,
        kind: row.kind,
        role: row.role,
        epoch: row.epoch,
        began_with: row.began_with,
        newest: newest.map(|snapshot| snapshot.name),
        name,
        group,
        is_deleted,
        is_gone,
        unchanged_ms,
        revision,
        attached_by,
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use proto::site::change::Demote;
    use proto::site::link::Prepare;

    use super::{AskDatasets, DiffRequest, PeerQuestion, level::SITES, require_level};

    fn refusal(question: &PeerQuestion, of_peer: u64, own: u64) -> Option<String> {
        let result = require_level(question, of_peer, async || Ok(own)).now_or_never().expect("it waits for nothing");
        result.err().map(|error| error.to_string())
    }

    #[test]
    fn a_standby_of_a_lower_feature_level_gets_no_rows_and_no_handover_but_hears_of_epochs() {
        let guarded = [
            PeerQuestion::Prepare(Prepare::default()),
            PeerQuestion::Rows(DiffRequest::default()),
            PeerQuestion::Demote(Demote::default()),
        ];
        for question in &guarded {
            assert!(refusal(question, SITES, SITES + 1).is_some_and(|text| text.contains("Upgrade the standby")));
            assert_eq!([0, SITES, SITES + 1].map(|of_peer| refusal(question, of_peer, SITES)), [None, None, None]);
        }
        assert_eq!(refusal(&PeerQuestion::Survey(AskDatasets::default()), SITES, SITES + 1), None);
    }
}
