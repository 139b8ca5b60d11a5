//! Drills: writable clones of the standby's snapshots, while mirroring goes on.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use futures_util::{StreamExt, stream};
use proto::site::change::{CloneForDrill, Nothing, SiteChange};
use proto::site::rows::{DatasetKind, DrillRow};

use super::roles::{RoleOutcome, load};
use super::selection;
use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::metadata::{AT_ONCE, Dataset};

/// Clones the newest snapshots, or those of a time. A drill that is going on keeps the clones that it has.
#[boxed(?Send)]
pub async fn start(
    context: &SiteContext,
    names: &[String],
    at_ms: Option<u64>,
    s3_address: String,
    is_dry_run: bool,
) -> Result<Vec<RoleOutcome>> {
    let mut views = selection::own(context, names).await?;
    views.retain(|view| view.row.kind() != DatasetKind::Accounts && (at_ms.is_some() || view.row.is_receiving()));
    if views.is_empty() {
        return Err(SiteError::Conflict("a drill runs at a standby, and this site has no copy of these".into()));
    }
    // The members of a group are read one after the other, and may have got a later snapshot meanwhile.
    let mut group_ms: BTreeMap<&str, u64> = BTreeMap::new();
    for (view, newest) in
        views.iter().filter(|view| !view.group.is_empty()).filter_map(|view| Some((view, view.newest.as_ref()?)))
    {
        group_ms.entry(&view.group).or_insert(newest.taken_ms);
    }
    let datasets = load(context, &views).await?;
    at_ms.map(|at_ms| selection::check_time(context, &datasets, !names.is_empty(), at_ms)).transpose()?;
    if !is_dry_run {
        context.meta.change(SiteChange::BeginDrill(DrillRow { s3_address, ..DrillRow::default() })).await?;
    }
    let make_clone = async |dataset: &Dataset| {
        let (view, time_ms) = (&dataset.view, at_ms.or(group_ms.get(&dataset.view.group[..]).copied()));
        let snapshot = time_ms.map_or(view.newest.as_ref(), |time_ms| selection::snapshot_at(dataset, time_ms));
        let obstacle = match snapshot {
            None if at_ms.is_some() => return None,
            None => Some("its first copy is not complete".to_owned()),
            Some(_) if is_dry_run => None,
            Some(snapshot) => {
                let clone = CloneForDrill { dataset: view.row.id, snapshot: snapshot.local };
                context.meta.change(SiteChange::CloneForDrill(clone)).await.err().map(|error| error.to_string())
            }
        };
        let complete_before_ms = snapshot.map(|snapshot| snapshot.asked_ms).filter(|ms| *ms > 0);
        Some(RoleOutcome { id: view.row.id, name: view.name.clone(), obstacle, complete_before_ms })
    };
    let outcomes: Vec<Option<RoleOutcome>> = stream::iter(&datasets).map(make_clone).buffered(AT_ONCE).collect().await;
    context.wake_workers().await;
    Ok(outcomes.into_iter().flatten().collect())
}

/// Deletes the clones, with all that was written to them.
#[boxed(?Send)]
pub async fn stop(context: &SiteContext, is_dry_run: bool) -> Result<()> {
    if context.meta.site().await?.drill.is_none() {
        return Err(SiteError::Conflict("no drill is going on".into()));
    }
    if !is_dry_run {
        context.meta.change_all_pages(SiteChange::EndDrill(Nothing {})).await?;
        context.wake_workers().await;
    }
    Ok(())
}
