//! Handlers that list damaged data, and give up the damaged blocks of a volume.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use admin_api::damage::{
    AcceptLoss, AcceptedLoss, ByteRange, DamageReport, DamagedData, DamagedKind, FindDamage, LastBackup,
};
use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use client::damage::{self, Reading};
use client::object::version_id;
use client::volume::DamagedVolume;
use proto::ask;
use proto::damage::{self as stored, AskDamagedNames, DamagedEntry, DamagedNames};
use proto::site::query::{Progress, SiteHealth};
use types::names::BucketName;
use types::range_set::RangeSet;

use super::errors::{meta_error, volume_error};
use super::{AdminCall, AdminParts};

/// Searches whose results are kept for their callers to fetch.
const SEARCHES_MAX: usize = 8;
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// It is `None` while the search runs.
type SearchResult = Rc<RefCell<Option<ApiResult<DamageReport>>>>;

/// The last searches by their ids, the newest first.
#[derive(Default)]
pub(super) struct DamageSearches(RefCell<VecDeque<(u64, SearchResult)>>);

impl Handle<FindDamage> for AdminCall {
    async fn handle(&self, FindDamage { id }: FindDamage) -> ApiResult<DamageReport> {
        let mut searches = self.damage_searches.0.borrow_mut();
        if let Some(index) = searches.iter().position(|(known, _)| *known == id) {
            let Some(result) = searches[index].1.take() else { return Ok(DamageReport::default()) };
            searches.remove(index);
            return result;
        }
        // One at a time, because each reads all damaged chunks. The caller repeats its request anyway.
        if searches.iter().all(|(_, found)| found.borrow().is_some()) {
            let found = SearchResult::default();
            searches.push_front((id, Rc::clone(&found)));
            searches.truncate(SEARCHES_MAX);
            let parts = Rc::clone(&self.parts);
            self.meta().platform().tasks().spawn(async move { found.replace(Some(search(&parts, id).await)) }).detach();
        }
        Ok(DamageReport::default())
    }
}

impl Handle<AcceptLoss> for AdminCall {
    async fn handle(&self, AcceptLoss { name }: AcceptLoss) -> ApiResult<AcceptedLoss> {
        let name = self.volume(&name)?;
        let accepted = self.registries().on(&name, async move |registry, name| registry.accept_loss(&name).await);
        let ranges = describe_ranges(&accepted.await.map_err(volume_error)?);
        Ok(AcceptedLoss { name: self.shown_name(&name), ranges })
    }
}

async fn search(parts: &AdminParts, id: u64) -> ApiResult<DamageReport> {
    let found = damage::survey(&parts.site.volumes, Reading::Again).await.map_err(volume_error)?;
    let volumes = found.volumes.iter().map(|volume| volume.id.0).collect();
    let names = names_of(parts, AskDamagedNames { id, losses: found.of_blobs, volumes }).await?;
    let survey = parts.monitor.survey().await.map_err(meta_error)?;
    let site = SecondSite { health: survey.health.site.as_ref(), now_ms: parts.gateway.platform.clock().unix_ms() };
    let mut damaged = Vec::from_iter(found.volumes.iter().map(|volume| describe_volume(volume, &names, &site)));
    for entry in names.entries.iter().filter(|entry| entry.kind() != stored::DamagedKind::Volume) {
        damaged.push(DamagedData { version_id: version_id_of(parts, entry).await, ..describe(entry, &site) });
    }
    let is_away = survey.status.lost > 0 || survey.status.unknown > Some(0);
    let is_unnamed = damaged.is_empty() && names.unlisted_count > 0;
    let unexamined = found
        .unexamined
        .or(is_away.then(|| "some data is only on disks that do not answer".to_owned()))
        .or(is_unnamed.then(|| "lost bytes belong to more blobs than one search can name".to_owned()));
    Ok(DamageReport { done: true, damaged, unlisted_count: names.unlisted_count, unexamined })
}

async fn names_of(parts: &AdminParts, ask: AskDamagedNames) -> ApiResult<DamagedNames> {
    if ask.losses.is_empty() && ask.volumes.is_empty() {
        return Ok(DamagedNames::default());
    }
    let meta = parts.registries.meta();
    let mut pause = PAUSE_MIN;
    loop {
        if let Some(report) = meta.query(ask::DamagedNames(ask.clone())).await.map_err(meta_error)? {
            let why = || ApiError::unavailable(format!("the names cannot be read: {}", report.problems.join("; ")));
            return report.damaged.clone().ok_or_else(why);
        }
        meta.platform().clock().sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

async fn version_id_of(parts: &AdminParts, entry: &DamagedEntry) -> Option<String> {
    let version = entry.version.filter(|_| !entry.is_trashed)?;
    let bucket = parts.gateway.objects.bucket(&BucketName::new(&entry.bucket).ok()?).await.ok()?;
    Some(version_id::format(&bucket, version))
}

fn describe(entry: &DamagedEntry, site: &SecondSite<'_>) -> DamagedData {
    let kind = match entry.kind() {
        stored::DamagedKind::Object => DamagedKind::Object,
        stored::DamagedKind::OldVersion => DamagedKind::OldVersion,
        stored::DamagedKind::Upload => DamagedKind::Upload,
        stored::DamagedKind::File => DamagedKind::File,
        stored::DamagedKind::Kept => DamagedKind::BucketSnapshot,
        stored::DamagedKind::Volume => DamagedKind::Volume,
    };
    let is_mirrored = !entry.is_trashed && !matches!(kind, DamagedKind::Upload | DamagedKind::BucketSnapshot);
    let backup = |last: &stored::LastBackup| LastBackup {
        remote: last.remote.clone(),
        taken_ms: last.taken_ms,
        incomplete: last.is_incomplete,
    };
    DamagedData {
        kind,
        name: match entry {
            DamagedEntry { bucket, key, .. } if !key.is_empty() => format!("{bucket}/{key}"),
            DamagedEntry { bucket, snapshot, .. } if !snapshot.is_empty() => format!("{bucket}@{snapshot}"),
            _ => entry.bucket.clone(),
        },
        version_id: None,
        in_trash: entry.is_trashed,
        ranges: describe_ranges(&entry.ranges.set()),
        backups: entry.backups.iter().map(backup).collect(),
        replicas: entry.replicas.clone(),
        second_site: site.holding(kind, &entry.bucket, entry.modified_ms).filter(|_| is_mirrored),
    }
}

fn describe_volume(volume: &DamagedVolume, names: &DamagedNames, site: &SecondSite<'_>) -> DamagedData {
    let DamagedVolume { name, is_trashed, .. } = volume;
    let data = DamagedData { in_trash: *is_trashed, ranges: describe_ranges(&volume.ranges), ..DamagedData::default() };
    if let Some(snapshot) = &volume.snapshot {
        let snapshot = if snapshot.is_empty() { "(history of the second site)" } else { snapshot };
        return DamagedData { kind: DamagedKind::VolumeSnapshot, name: format!("{name}@{snapshot}"), ..data };
    }
    let is_own = |entry: &&DamagedEntry| entry.kind() == stored::DamagedKind::Volume && entry.dataset == volume.id.0;
    DamagedData {
        kind: DamagedKind::Volume,
        name: name.clone(),
        backups: names.entries.iter().find(is_own).map(|entry| describe(entry, site).backups).unwrap_or_default(),
        second_site: site.holding(DamagedKind::Volume, name, 0).filter(|_| !is_trashed),
        ..data
    }
}

fn describe_ranges(ranges: &RangeSet) -> Vec<ByteRange> {
    ranges.iter().map(|range| ByteRange { offset: range.start, length: range.end - range.start }).collect()
}

struct SecondSite<'a> {
    health: Option<&'a SiteHealth>,
    now_ms: u64,
}

impl SecondSite<'_> {
    /// Its name, if it has all that the dataset held at `since_ms`.
    fn holding(&self, kind: DamagedKind, dataset: &str, since_ms: u64) -> Option<String> {
        let site = self.health.filter(|site| !site.peer.is_empty())?;
        let is_meant = |one: &&Progress| one.name == dataset && one.is_volume == (kind == DamagedKind::Volume);
        let progress = site.progress.iter().find(is_meant).filter(|one| one.unreadable_count == 0)?;
        (self.now_ms.saturating_sub(progress.lag_ms?) >= since_ms).then(|| site.peer.clone())
    }
}
