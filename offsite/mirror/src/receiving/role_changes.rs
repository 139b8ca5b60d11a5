//! Drives a role change to its end. The steps are commands; only a volume needs more, since its journal must be closed first.

use std::collections::BTreeSet;

use client::volume::Volume;
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::site::change::{
    DATASETS_MAX, DatasetAtEpoch, ExpectHandover, Hear, MeasureDiverged, Named, NamedDiverged, PeersEpoch, SiteChange,
};
use proto::site::link::PeerDataset;
use proto::site::query::DatasetView;
use proto::site::rows::{DatasetKind, DatasetRow, Role};
use types::ids::DatasetId;

use super::Receiver;
use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::link::Survey;
use crate::metadata::{AT_ONCE, by_group};
use crate::reading::bytes::open_volume;

/// Returns the dataset's row as it is afterwards.
pub(crate) async fn finish(receiver: &Receiver, id: DatasetId) -> Result<DatasetRow> {
    let meta = &receiver.context.meta;
    let view = meta.dataset(id).await?.view;
    if view.row.role_change.is_some() {
        close(receiver, &view).await?;
    }
    let mut row = view.row;
    while row.role_change.is_some() {
        row = meta.change_dataset(SiteChange::Advance(Named { dataset: id.0 })).await?;
    }
    measure_diverged(receiver, row).await
}

/// Adopts the other site's epochs where they are higher than this site's, which fences a primary. Returns the datasets
/// whose epoch was lower here.
pub(crate) async fn hear<'a>(
    context: &SiteContext,
    views: impl IntoIterator<Item = &'a DatasetView>,
    survey: &Survey,
) -> Result<BTreeSet<DatasetId>> {
    let higher = |view: &DatasetView| survey.find(view.row.id()).filter(|peer| peer.epoch > view.row.epoch);
    let outdated: Vec<&DatasetView> = views.into_iter().filter(|view| higher(view).is_some()).collect();
    let hear_group = async |group: Vec<&&DatasetView>| {
        let peers = group.iter().filter_map(|view| higher(view));
        let members =
            peers.map(|peer| PeersEpoch { dataset: peer.id, epoch: peer.epoch, began_with: peer.began_with }).collect();
        match context.meta.change(SiteChange::Hear(Hear { members })).await {
            Ok(_) => group.iter().filter(|view| view.row.role() == Role::Primary).for_each(|view| {
                tracing::warn!(dataset = view.name, "the other site has become primary; this one takes no more writes");
            }),
            // One dataset must not keep the others from being fenced.
            Err(SiteError::Conflict(why) | SiteError::NotFound(why)) => {
                tracing::debug!(why, "the other site's epoch is not taken")
            }
            Err(error) => return Err(error),
        }
        Ok(())
    };
    stream::iter(by_group(&outdated, |view| view))
        .map(hear_group)
        .buffer_unordered(AT_ONCE)
        .try_collect::<()>()
        .await?;
    Ok(outdated.iter().map(|view| view.row.id()).collect())
}

/// Stores that the peer has stopped writes to these, so that this site says so too if the link breaks.
pub(crate) async fn expect_handover<'a>(
    context: &SiteContext,
    demoted: impl IntoIterator<Item = &'a PeerDataset>,
) -> Result<()> {
    let all = Vec::from_iter(demoted.into_iter().map(|peer| DatasetAtEpoch { dataset: peer.id, epoch: peer.epoch }));
    let expect = |some: &[DatasetAtEpoch]| SiteChange::ExpectHandover(ExpectHandover { datasets: some.to_vec() });
    context.meta.change_each(all.chunks(DATASETS_MAX).map(expect)).await
}

/// Closes the journal of a volume whose primary this site is not.
pub(crate) async fn close(receiver: &Receiver, view: &DatasetView) -> Result<()> {
    let attached = receiver.attachments.remove(view.row.id());
    if !view.is_open {
        return Ok(());
    }
    match attached {
        Some(volume) if volume.detach().await.is_ok() => Ok(()),
        _ => Ok(Volume::close_for_mirror(&receiver.context.volumes, &view.name).await?),
    }
}

/// A bucket's commands count what has diverged; a volume's indexes are compared here.
async fn measure_diverged(receiver: &Receiver, mut row: DatasetRow) -> Result<DatasetRow> {
    let context = &receiver.context;
    while let Some(diverged) = row.diverged.iter().find(|one| one.bytes.is_none() && row.kind() == DatasetKind::Volume)
    {
        let base = open_volume(context, row.volume(), diverged.base).await?;
        let kept = open_volume(context, row.volume(), diverged.local).await?;
        let mut bytes = base.size().abs_diff(kept.size()).min(1);
        let mut next = Some(0);
        while let Some(start) = next {
            let page = kept.differences(Some(&base), start).await?;
            (bytes, next) = (bytes + page.ranges.iter().map(|range| range.len).sum::<u64>(), page.next);
        }
        let named = NamedDiverged { dataset: row.id, number: diverged.number, releases_holds: false };
        let measured = MeasureDiverged { diverged: named, bytes, local: diverged.local };
        row = context.meta.change_dataset(SiteChange::MeasureDiverged(measured)).await?;
    }
    Ok(row)
}
