//! The state of the pair and its datasets, and the request for a verification.

use async_recursion::async_recursion as boxed;
use proto::site::change::{SiteChange, Verify};
use proto::site::query::{AskReports, DatasetView, Progress, WorkerState};
use proto::site::questions;
use proto::site::rows::{Coverage, DatasetRow, MirrorSnapshotRow, Role, SiteRow};
use types::ids::DatasetId;

use super::outcome::RoleOutcome;
use super::selection;
use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::rejoin_lag;

pub struct SiteState {
    /// The site's row, or a default row if the cluster has never had a pairing token or a peer.
    pub site: SiteRow,
    pub workers: Vec<WorkerState>,
    /// By id.
    pub datasets: Vec<DatasetView>,
    /// The progress of each dataset, ordered by id. It includes the other site's datasets of which there is no copy
    /// here.
    pub progress: Vec<Progress>,
    /// The cluster clock.
    pub clock_ms: u64,
}

impl SiteState {
    pub fn view_of(&self, id: u64) -> Option<&DatasetView> {
        self.datasets.binary_search_by_key(&id, |view| view.row.id).ok().map(|index| &self.datasets[index])
    }

    /// Whether this site is the standby of a dataset, and has writes that a primary which has gone back in time lacks.
    pub fn is_ahead(&self, id: u64) -> bool {
        self.view_of(id).is_some_and(|view| view.row.is_receiving())
            && self.progress_of(id).is_some_and(|progress| progress.is_ahead)
    }

    pub fn progress_of(&self, id: u64) -> Option<&Progress> {
        self.progress.binary_search_by_key(&id, |progress| progress.dataset).ok().map(|index| &self.progress[index])
    }
}

#[boxed(?Send)]
pub async fn state(context: &SiteContext) -> Result<SiteState> {
    let reports = context.meta.ask(questions::Reports(AskReports::default())).await?;
    let site = reports.site.unwrap_or_default();
    let datasets = context.meta.datasets().await?;
    let mut state =
        SiteState { site, workers: reports.workers, datasets, progress: Vec::new(), clock_ms: reports.clock_ms };
    let now_ms = context.clock().unix_ms();
    for mut progress in reports.progress {
        if let Some((view, lag_ms)) = state.view_of(progress.dataset).zip(progress.lag_ms) {
            progress.lag_ms = rejoin_lag::corrected(view, lag_ms, state.clock_ms, now_ms);
        }
        state.progress.push(progress);
    }
    Ok(state)
}

#[boxed(?Send)]
pub async fn site(context: &SiteContext) -> Result<SiteRow> {
    context.meta.site().await
}

/// What this site protects apart from the mirror; nothing below feature level 26.
#[boxed(?Send)]
pub async fn coverage(context: &SiteContext) -> Result<Coverage> {
    Ok(context.meta.coverage().await?.unwrap_or_default())
}

/// A dataset's row with its snapshots, oldest first.
#[boxed(?Send)]
pub async fn history(context: &SiteContext, id: DatasetId) -> Result<Option<(DatasetRow, Vec<MirrorSnapshotRow>)>> {
    Ok(context.meta.find(id).await?.map(|dataset| (dataset.view.row, dataset.snapshots)))
}

/// Whether the users and keys here are those that the other site sends.
#[boxed(?Send)]
pub async fn has_mirrored_accounts(context: &SiteContext) -> Result<bool> {
    context.meta.has_mirrored_accounts().await
}

/// Asks for a verification of the standby's copies.
#[boxed(?Send)]
pub async fn verify(
    context: &SiteContext,
    names: &[String],
    wants_repair: bool,
    is_dry_run: bool,
) -> Result<Vec<RoleOutcome>> {
    let mut datasets = selection::own(context, names).await?;
    let link = context.links.of(&context.meta.site().await?).await?;
    datasets.retain(|view| view.row.is_receiving());
    if datasets.is_empty() {
        return Err(SiteError::Conflict(format!(
            "a standby verifies its copies, and this site has none of these; run it at {}",
            link.peer.name
        )));
    }
    let survey = link.survey().await?;
    let outcome = |view: DatasetView| {
        let obstacle = match survey.find(view.row.id()) {
            _ if view.row.newest == 0 => Some("its first copy is not complete"),
            // Any other copy of a deleted dataset is about to be retired.
            peer if peer.is_none_or(|peer| peer.is_deleted) && !view.row.diverged.is_empty() => {
                Some("the primary has deleted it")
            }
            Some(peer) if matches!(peer.role(), Role::Standby | Role::Fenced) || peer.epoch < view.row.epoch => {
                Some("the other site is not its primary; see bixi site status")
            }
            _ => None,
        };
        RoleOutcome {
            id: view.row.id(),
            name: view.name,
            obstacle: obstacle.map(str::to_owned),
            complete_before_ms: None,
            clone_name: None,
        }
    };
    let outcomes: Vec<RoleOutcome> = datasets.into_iter().map(outcome).collect();
    if !is_dry_run {
        let ask =
            |outcome: &RoleOutcome| SiteChange::Verify(Verify { dataset: outcome.id.0, wants_repair, progress: None });
        context.meta.change_each(outcomes.iter().filter(|outcome| outcome.obstacle.is_none()).map(ask)).await?;
        context.wake_workers().await;
    }
    Ok(outcomes)
}
