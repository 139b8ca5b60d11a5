//! The state of the pair and its datasets, and the request for a verification.

use async_recursion::async_recursion as boxed;
use proto::site::change::{SiteChange, Verify};
use proto::site::query::{AskBoard, DatasetView, Progress, SiteQuestion, WorkerState};
use proto::site::rows::{ACCOUNTS, DatasetRow, MirrorSnapshotRow, Role, SiteRow};

use super::roles::RoleOutcome;
use super::selection;
use crate::context::SiteContext;
use crate::error::{Result, SiteError};

pub struct SiteState {
    /// The default if the cluster has never had a token or a peer.
    pub site: SiteRow,
    pub workers: Vec<WorkerState>,
    /// By id.
    pub datasets: Vec<DatasetView>,
    /// By id. It also has the peer's datasets of which there is no copy here.
    pub progress: Vec<Progress>,
    /// The cluster clock.
    pub clock_ms: u64,
}

impl SiteState {
    pub fn view_of(&self, id: u64) -> Option<&DatasetView> {
        self.datasets.binary_search_by_key(&id, |view| view.row.id).ok().map(|index| &self.datasets[index])
    }

    pub fn progress_of(&self, id: u64) -> Option<&Progress> {
        self.progress.binary_search_by_key(&id, |progress| progress.dataset).ok().map(|index| &self.progress[index])
    }
}

#[boxed(?Send)]
pub async fn state(context: &SiteContext) -> Result<SiteState> {
    let board = context.meta.ask(SiteQuestion::Board(AskBoard { report: None })).await?;
    let (site, datasets) = (board.site.unwrap_or_default(), context.meta.datasets().await?);
    Ok(SiteState { site, workers: board.workers, datasets, progress: board.progress, clock_ms: board.clock_ms })
}

#[boxed(?Send)]
pub async fn site(context: &SiteContext) -> Result<SiteRow> {
    context.meta.site().await
}

/// A dataset's row with its snapshots, oldest first.
#[boxed(?Send)]
pub async fn history(context: &SiteContext, id: u64) -> Result<Option<(DatasetRow, Vec<MirrorSnapshotRow>)>> {
    Ok(context.meta.find(id).await?.map(|dataset| (dataset.view.row, dataset.snapshots)))
}

/// Whether the users and keys here are those that the other site sends.
#[boxed(?Send)]
pub async fn has_mirrored_accounts(context: &SiteContext) -> Result<bool> {
    if !context.meta.has_datasets().await? {
        return Ok(false);
    }
    Ok(context.meta.find(ACCOUNTS).await?.is_some_and(|accounts| accounts.view.row.role() != Role::Primary))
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
    link.survey().await?;
    for view in datasets.iter().filter(|view| !is_dry_run && view.row.newest != 0) {
        context.meta.change(SiteChange::Verify(Verify { dataset: view.row.id, wants_repair, progress: None })).await?;
    }
    context.changed.notify_waiters();
    let outcome = |view: DatasetView| {
        let obstacle = (view.row.newest == 0).then(|| "its first copy is not complete".to_owned());
        RoleOutcome { id: view.row.id, name: view.name, obstacle, complete_before_ms: None }
    };
    Ok(datasets.into_iter().map(outcome).collect())
}
