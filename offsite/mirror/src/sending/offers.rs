//! Which snapshot a standby gets next.
//!
//! The primary keeps a snapshot until the standby has confirmed a later one, and offers the same one again until then. So it holds
//! two at most, however long the standby is away. A primary that has gone back in time offers nothing, because the standby would lose
//! writes by following it.

use client::volume::{self, Volume};
use futures_util::future::try_join_all;
use proto::site::change::{DATASETS_MAX, Offer, PinUserSnapshot, Release, SiteChange};
use proto::site::link::{Member, PinRequest, SnapshotOffer};
use proto::site::rows::{DatasetKind, Role, SnapshotName};
use types::ids::DatasetId;

use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::metadata::Dataset;

/// Each snapshot of a volume stores the whole root of its index. This many bytes of that a second are affordable.
const ROOT_BYTES_PER_SECOND: u64 = 4 << 20;

/// Returns an offer for each member, and the hash of the KMS keys as they were after the snapshots.
pub(super) async fn prepare(context: &SiteContext, members: &[Member]) -> Result<(Vec<SnapshotOffer>, u64)> {
    let mut datasets = load(context, members).await?;
    if members.iter().zip(&datasets).any(|(member, dataset)| is_ahead(member, dataset)) {
        context.platform().cover("site notices that it has gone back");
        return Err(SiteError::WentBack);
    }
    let gives_up_newest = members.iter().any(|member| member.wants_later)
        && datasets.iter().any(|dataset| dataset.view.unchanged_ms.is_none());
    for (member, dataset) in members.iter().zip(&datasets) {
        let confirmed = base_of(member, dataset);
        let is_needless = |local: u64| local < confirmed || gives_up_newest && local > confirmed;
        let older = dataset
            .snapshots
            .iter()
            .filter(|row| row.is_offered && is_needless(row.local) && Some(row.name) != member.verified);
        let offered: Vec<u64> = older.map(|row| row.local).collect();
        if !offered.is_empty() {
            context
                .meta
                .change(SiteChange::Release(Release { dataset: member.at.dataset, offered, history: Vec::new() }))
                .await?;
        }
    }
    let mut age_ms = datasets.iter().try_fold(0, |age_ms, dataset| Some(dataset.view.unchanged_ms?.max(age_ms)));
    if gives_up_newest || !can_offer_newest(members, &datasets) {
        take(context, &datasets).await?;
        (datasets, age_ms) = (load(context, members).await?, Some(0));
    }
    let keys_hash = datasets.last().map_or(0, |dataset| dataset.keys_hash);
    let offers = members.iter().zip(datasets).map(|(member, dataset)| offer(context, member, dataset, age_ms));
    let offers = try_join_all(offers).await?;
    // Another request may have taken snapshots between the reads.
    if offers.iter().any(|offer| offer.instant != offers[0].instant) {
        Err(SiteError::Outdated)
    } else {
        Ok((offers, keys_hash))
    }
}

/// `None` if the user's snapshot has been deleted.
pub(super) async fn pin(
    context: &SiteContext,
    PinRequest { dataset: id, local, reached }: PinRequest,
) -> Result<Option<SnapshotName>> {
    let dataset = require_sending(context.meta.dataset(DatasetId(id)).await?)?;
    let reached = reached.and_then(|name| dataset.snapshot_named(name)).map_or(0, |row| row.local);
    if dataset.description.user_snapshots.iter().all(|snapshot| snapshot.local != local) {
        return Ok(None);
    }
    context.meta.change(SiteChange::PinUserSnapshot(PinUserSnapshot { dataset: id, local, reached })).await?;
    Ok(context.meta.dataset(DatasetId(id)).await?.snapshot_at(local).map(|row| row.name))
}

pub(super) fn require_sending(dataset: Dataset) -> Result<Dataset> {
    if dataset.view.row.is_sending() && !dataset.view.is_deleted {
        return Ok(dataset);
    }
    Err(SiteError::Conflict(format!("it is not the primary of {}, or has deleted it", dataset.view.name)))
}

async fn load(context: &SiteContext, members: &[Member]) -> Result<Vec<Dataset>> {
    let datasets = try_join_all(members.iter().take(DATASETS_MAX).map(async |member| {
        let dataset = require_sending(context.meta.dataset(member.at.dataset()).await?)?;
        if dataset.view.row.epoch == member.at.epoch { Ok(dataset) } else { Err(SiteError::Outdated) }
    }))
    .await?;
    let are_volumes = datasets.iter().all(|dataset| dataset.view.row.kind() == DatasetKind::Volume);
    if members.is_empty() || members.len() > DATASETS_MAX || members.len() > 1 && !are_volumes {
        return Err(SiteError::Invalid(format!("a group has 1 to {DATASETS_MAX} volumes")));
    }
    Ok(datasets)
}

/// The local number of the standby's newest snapshot; 0 if it is not here.
fn base_of(member: &Member, dataset: &Dataset) -> u64 {
    member.complete.and_then(|name| dataset.snapshot_named(name)).map_or(0, |row| row.local)
}

/// Whether the standby has a snapshot that this history of the dataset has never had.
fn is_ahead(member: &Member, dataset: &Dataset) -> bool {
    let Some(complete) = member.complete.filter(|name| dataset.snapshot_named(*name).is_none()) else { return false };
    let kept = dataset.snapshots.iter().filter(|row| row.is_offered && !row.is_of_user && row.name.epoch != 0);
    let known = Vec::from_iter(kept.map(|row| row.name).chain(dataset.view.row.offered.iter().copied()));
    !complete.is_in_past_of(&known)
}

/// Whether the standby lacks the newest snapshots, or nothing has changed since them.
fn can_offer_newest(members: &[Member], datasets: &[Dataset]) -> bool {
    let Some(newest) = datasets.iter().map(|dataset| dataset.view.newest.as_ref()).collect::<Option<Vec<_>>>() else {
        return false;
    };
    let is_one_instant =
        newest.len() == 1 || newest.iter().all(|row| row.instant != 0 && row.instant == newest[0].instant);
    let mut all = members.iter().zip(datasets).zip(newest);
    let are_pending =
        all.clone().all(|((member, dataset), newest)| newest.is_offered && newest.local > base_of(member, dataset));
    let are_current = all.all(|((member, dataset), newest)| {
        let is_last = dataset.view.row.role() == Role::Primary || newest.is_final;
        newest.local == base_of(member, dataset) && dataset.view.unchanged_ms.is_some() && is_last
    });
    is_one_instant && (are_pending || are_current)
}

async fn take(context: &SiteContext, datasets: &[Dataset]) -> Result<()> {
    let mut request = 0;
    let views = datasets.iter().map(|dataset| &dataset.view);
    if datasets[0].view.row.kind() == DatasetKind::Volume {
        let demoted = views.clone().filter(|view| view.row.role() == Role::Demoted && view.is_open);
        try_join_all(demoted.map(|view| Volume::close_for_mirror(&context.volumes, &view.name))).await?;
        request = volume::request_snapshots(
            &context.volumes,
            &views.clone().map(|view| view.name.clone()).collect::<Vec<_>>(),
        )
        .await?;
    }
    let stamp = context.platform().random().next_u64().max(1);
    context
        .meta
        .change(SiteChange::Offer(Offer { datasets: views.map(|view| view.row.id).collect(), request, stamp }))
        .await
        .map(drop)
}

async fn offer(context: &SiteContext, member: &Member, dataset: Dataset, age_ms: Option<u64>) -> Result<SnapshotOffer> {
    let base = base_of(member, &dataset);
    let newest = dataset.view.newest.ok_or(SiteError::SnapshotGone)?;
    let mut offer = SnapshotOffer {
        name: newest.name,
        local: newest.local,
        base,
        is_final: newest.is_final,
        instant: newest.instant,
        age_ms,
        description: dataset.description,
        total_bytes: dataset.total_bytes,
        ..SnapshotOffer::default()
    };
    if dataset.view.row.kind() == DatasetKind::Volume {
        let all = volume::snapshots(&context.meta.0, dataset.view.row.volume()).await?;
        offer.size = all.iter().find(|row| row.number == newest.local).ok_or(SiteError::SnapshotGone)?.size;
        let root = all.iter().rfind(|row| row.ready).into_iter().flat_map(|row| &row.root);
        offer.pause_ms = root.map(|piece| piece.len).sum::<u64>() * 1000 / ROOT_BYTES_PER_SECOND;
    }
    Ok(offer)
}
