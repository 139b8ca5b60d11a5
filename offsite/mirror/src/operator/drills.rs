//! Drills: writable clones of the standby's snapshots, while mirroring goes on.

use async_recursion::async_recursion as boxed;
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::query::AskBucket;
use proto::site::change::{CloneForDrill, DatasetSnapshot, Nothing, SiteChange};
use proto::site::query::DatasetView;
use proto::site::rows::{DatasetKind, DrillRow};
use proto::{ask, drill_names};

use super::outcome::RoleOutcome;
use super::selection;
use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::metadata::{AT_ONCE, Dataset, by_group};

/// Clones the newest snapshots, or those of a time. A drill that is going on keeps the clones that it has.
#[boxed(?Send)]
pub async fn start(
    context: &SiteContext,
    names: &[String],
    at_ms: Option<u64>,
    s3_address: String,
    is_dry_run: bool,
) -> Result<Vec<RoleOutcome>> {
    let is_meant =
        |view: &DatasetView| view.row.kind() != DatasetKind::Accounts && (at_ms.is_some() || view.row.is_receiving());
    let datasets = selection::load_whole_groups(context, names, is_meant).await?;
    if datasets.is_empty() {
        return Err(SiteError::Conflict("a drill runs at a standby, and this site has no copy of these".into()));
    }
    at_ms.map(|at_ms| selection::check_time(context, &datasets, !names.is_empty(), at_ms)).transpose()?;
    if !is_dry_run {
        context.meta.change(SiteChange::BeginDrill(DrillRow { s3_address, ..DrillRow::default() })).await?;
    }
    let snapshots = match at_ms {
        Some(at_ms) => selection::snapshots_at(&datasets, at_ms),
        None => selection::newest_snapshots(&datasets),
    };
    let clone_group = async |group: Vec<&Dataset>| {
        let mut outcomes = Vec::new();
        let mut sources = Vec::new();
        let mut with_hashed_names = Vec::new();
        for Dataset { view, .. } in group {
            let Some(snapshot) = snapshots.get(&view.row.id()) else {
                let uncopied = RoleOutcome::left_out(view.row.id(), &view.name, "its first copy is not complete");
                outcomes.extend(at_ms.is_none().then_some(uncopied));
                continue;
            };
            let clone = find_clone_name(context, view).await?;
            if clone.name != drill_names::plain(&view.name) {
                with_hashed_names.push(view.row.id);
            }
            // A clone that exists already was made from an earlier snapshot, so this snapshot's time does not apply to
            // it.
            let complete_before_ms = Some(snapshot.asked_ms).filter(|ms| *ms > 0 && !clone.exists);
            outcomes.push(RoleOutcome {
                id: view.row.id(),
                name: view.name.clone(),
                obstacle: None,
                complete_before_ms,
                clone_name: Some(clone.name),
            });
            sources.push(DatasetSnapshot { dataset: view.row.id, snapshot: snapshot.local });
        }
        if let Some((first, others)) = sources.split_first().filter(|_| !is_dry_run) {
            let clone = CloneForDrill {
                dataset: first.dataset,
                snapshot: first.snapshot,
                others: others.to_vec(),
                with_hashed_names,
            };
            if let Err(error) = context.meta.change(SiteChange::CloneForDrill(clone)).await {
                outcomes.iter_mut().for_each(|outcome| _ = outcome.obstacle.get_or_insert(error.to_string()));
            }
        }
        Ok::<_, SiteError>(outcomes)
    };
    let groups = by_group(&datasets, |dataset| &dataset.view);
    let outcomes: Result<Vec<RoleOutcome>> = stream::iter(groups).map(clone_group).buffered(AT_ONCE).try_concat().await;
    context.wake_workers().await;
    let mut outcomes = outcomes?;
    outcomes.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(outcomes)
}

/// Deletes the clones, with all that was written to them.
#[boxed(?Send)]
pub async fn stop(context: &SiteContext, is_dry_run: bool) -> Result<()> {
    if context.meta.site().await?.drill.is_none() {
        return Err(SiteError::Conflict("no drill is going on".into()));
    }
    if !is_dry_run {
        context.meta.change_all_pages(SiteChange::EndDrill(Nothing {})).await?;
        // A mirrored bucket may be waiting for the name of a clone.
        context.objects.forget_all_buckets();
        context.wake_workers().await;
    }
    Ok(())
}

struct CloneName {
    name: String,
    /// The drill has made this clone already.
    exists: bool,
}

/// The name that the dataset's clone has, or else the first that is free. If none is, the command to clone it is refused.
async fn find_clone_name(context: &SiteContext, view: &DatasetView) -> Result<CloneName> {
    let mut free = None;
    for name in drill_names::candidates(&view.name) {
        let named = AskBucket { name: name.clone() };
        let is_own_clone = if view.row.kind().is_bucket() {
            context.meta.0.query(ask::Bucket(named)).await?.bucket.map(|row| row.name_in_drill() == Some(&view.name))
        } else {
            context.meta.0.query(ask::Volume(named)).await?.first().map(|row| row.is_drill_clone())
        };
        match is_own_clone {
            Some(true) => return Ok(CloneName { name, exists: true }),
            Some(false) => {}
            None => free = free.or(Some(name)),
        }
    }
    Ok(CloneName { name: free.unwrap_or_else(|| drill_names::hashed(&view.name)), exists: false })
}
