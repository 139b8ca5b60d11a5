//! Handlers that show the pair of sites, and the writes that never reached the other one.

use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use admin_api::sites::{
    Dataset, DatasetKind, DatasetRole, DiscardDiverged, DivergedPage, DivergedRange, DivergedState, Drill, FirstCopy,
    GetSite, ListDiverged, SiteStatus, Verification,
};
use client::object::api::BucketInfo;
use crypto::hash::{hex_decode, hex_encode};
use mirror::operator::diverged;
use mirror::operator::status::{self, SiteState};
use proto::site::query::{DatasetView, Progress, SiteHealth};
use proto::site::rows::{self, Diverged, Role};
use types::ids::DatasetId;

use super::AdminCall;
use super::bucket_snapshots::describe;
use super::errors::site_error;
use super::site_pairing::describe_settings;
use crate::monitor::second_site;

impl Handle<GetSite> for AdminCall {
    async fn handle(&self, _: GetSite) -> ApiResult<SiteStatus> {
        // The time is read before the state. With a later time, the lags would claim that the standby has more than it
        // does.
        let now_ms = self.now_ms();
        let state = status::state(self.site().await?).await.map_err(site_error)?;
        let coverage = status::coverage(&self.parts.site).await.map_err(site_error)?;
        let health = SiteHealth { coverage, ..health_of(&state) };
        let own = state.datasets.iter().filter(|view| !view.is_deleted || view.row.retired.is_some());
        let mut datasets: Vec<Dataset> = own.map(|view| with_copy(view, state.progress_of(view.row.id))).collect();
        let lacks_copy = |progress: &&Progress| state.view_of(progress.dataset).is_none();
        datasets.extend(state.progress.iter().filter(lacks_copy).map(without_copy));
        datasets.sort_by(|one, other| one.name.cmp(&other.name));
        let answer = second_site::answer(&health);
        let site = state.site;
        Ok(SiteStatus {
            schema: 1,
            now_ms,
            name: site.name,
            peer: site.peer.map(|peer| peer.name),
            summary: [answer.sentence].into_iter().chain(answer.details).collect(),
            lag_ms: second_site::longest_lag_ms(&health),
            link_problem: unless_empty(&health.problem),
            settings: describe_settings(site.settings),
            drill: site
                .drill
                .map(|drill| Drill { began_ms: drill.began_ms, s3_address: unless_empty(&drill.s3_address) }),
            datasets,
        })
    }
}

impl Handle<ListDiverged> for AdminCall {
    async fn handle(&self, ListDiverged { name, id, number, cursor }: ListDiverged) -> ApiResult<DivergedPage> {
        let site = self.site().await?;
        let cursor = hex_decode(cursor.as_deref().unwrap_or_default());
        let cursor = cursor.ok_or_else(|| ApiError::invalid("the cursor is not one that a page has returned"))?;
        let (view, found) = diverged::find(site, &name, parse_id(id)?, number).await.map_err(site_error)?;
        let empty = DivergedPage { number: found.number, ..DivergedPage::default() };
        match diverged::page(site, &view, found, cursor.into()).await.map_err(site_error)? {
            diverged::DivergedPage::Rows(page) => {
                let has_versions = page.differences.iter().any(|difference| difference.version.is_some());
                let bucket = if has_versions && !view.is_deleted {
                    self.any_bucket(&name).await?
                } else {
                    BucketInfo::default()
                };
                let changes = page.differences.iter().map(|difference| describe(&bucket, difference)).collect();
                Ok(DivergedPage { changes, next: page.next.map(|next| hex_encode(&next)), ..empty })
            }
            diverged::DivergedPage::Ranges(page) => {
                let ranges = page.ranges.iter().map(|range| DivergedRange {
                    start: range.start,
                    length: range.len,
                    trimmed: !range.has_data,
                });
                Ok(DivergedPage {
                    ranges: ranges.collect(),
                    next: page.next.map(|next| hex_encode(&next.to_be_bytes())),
                    ..empty
                })
            }
        }
    }
}

impl Handle<DiscardDiverged> for AdminCall {
    async fn handle(&self, request: DiscardDiverged) -> ApiResult<DivergedState> {
        let DiscardDiverged { name, id, number, release_holds, dry_run } = request;
        let (view, found) =
            diverged::find(self.site().await?, &name, parse_id(id)?, number).await.map_err(site_error)?;
        if !dry_run {
            diverged::discard(&self.parts.site, &view, found, release_holds).await.map_err(site_error)?;
        }
        Ok(describe_diverged(&found))
    }
}

pub(super) fn dataset_id(id: DatasetId) -> String {
    format!("{id:016x}")
}

fn parse_id(id: Option<String>) -> ApiResult<Option<DatasetId>> {
    let parsed = id.map(|id| u64::from_str_radix(&id, 16).map(DatasetId)).transpose();
    parsed.map_err(|_| ApiError::invalid("the id of a dataset has 16 hex digits"))
}

/// A dataset that no worker has reported yet counts as not copied. Roles are those of the rows, which are newer than reports.
fn health_of(state: &SiteState) -> SiteHealth {
    let own = state.datasets.iter().filter(|view| !view.is_deleted).map(|view| {
        let reported = state.progress_of(view.row.id).cloned().unwrap_or_default();
        Progress {
            dataset: view.row.id,
            name: view.name.clone(),
            role: view.row.role,
            awaits_handover: view.row.awaits_handover(),
            ..reported
        }
    });
    let awaited = state.progress.iter().filter(|progress| state.view_of(progress.dataset).is_none()).cloned();
    let is_link_down = state.workers.iter().all(|worker| !worker.problem.is_empty());
    SiteHealth {
        name: state.site.name.clone(),
        peer: state.site.peer.as_ref().map(|peer| peer.name.clone()).unwrap_or_default(),
        max_lag_ms: state.site.settings.max_lag_ms,
        silence_ms: state.workers.iter().filter_map(|worker| worker.silence_ms).min().unwrap_or(0),
        has_workers: !state.workers.is_empty(),
        problem: state
            .workers
            .first()
            .filter(|_| is_link_down)
            .map(|worker| worker.problem.clone())
            .unwrap_or_default(),
        progress: own.chain(awaited).collect(),
        peer_coverage: state.site.awaited.coverage.clone().unwrap_or_default(),
        ..SiteHealth::default()
    }
}

fn without_copy(progress: &Progress) -> Dataset {
    let Progress { copied_bytes, total_bytes, bytes_per_second, difference_count, .. } = *progress;
    Dataset {
        id: dataset_id(progress.dataset()),
        name: progress.name.clone(),
        role: DatasetRole::Standby,
        lag_ms: progress.lag_ms,
        problem: unless_empty(&progress.problem),
        name_taken: progress.is_name_taken,
        ahead: progress.is_ahead,
        unreadable_count: progress.unreadable_count,
        first_copy: (total_bytes > 0).then_some(FirstCopy { copied_bytes, total_bytes, bytes_per_second }),
        verification: Verification { difference_count, ..Verification::default() },
        ..Dataset::default()
    }
}

fn with_copy(view: &DatasetView, progress: Option<&Progress>) -> Dataset {
    let row = &view.row;
    let reported = progress.map(without_copy).unwrap_or_default();
    let verified = &row.verification;
    let verification = Verification {
        running: verified.is_due() || verified.is_repairing,
        ended_ms: (verified.ended_count > 0).then_some(verified.ended_ms),
        compared_bytes: verified.compared_bytes,
        difference_count: verified.difference_count,
    };
    Dataset {
        id: dataset_id(row.id()),
        name: view.name.clone(),
        kind: Some(describe_kind(row.kind())),
        group: unless_empty(&view.group),
        role: match row.role() {
            Role::Primary => DatasetRole::Primary,
            Role::Standby => DatasetRole::Standby,
            Role::Demoted => DatasetRole::Demoted,
            Role::Fenced => DatasetRole::Fenced,
        },
        changing: row.role_change.is_some() || row.awaits_handover(),
        epoch: row.epoch,
        deleted: view.is_deleted,
        verification: if row.role() == Role::Standby { verification } else { reported.verification.clone() },
        diverged: row.diverged.iter().map(describe_diverged).collect(),
        ..reported
    }
}

fn describe_diverged(diverged: &Diverged) -> DivergedState {
    let Diverged { number, created_ms, objects, bytes, .. } = *diverged;
    DivergedState { number, snapshot: diverged.snapshot_name(), created_ms, objects, bytes }
}

fn unless_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

pub(super) fn describe_kind(kind: rows::DatasetKind) -> DatasetKind {
    match kind {
        rows::DatasetKind::Volume => DatasetKind::Volume,
        rows::DatasetKind::Bucket => DatasetKind::Bucket,
        rows::DatasetKind::Tree => DatasetKind::Tree,
        rows::DatasetKind::Accounts => DatasetKind::Accounts,
    }
}
