//! Switchover, failover and rejoin.

use async_recursion::async_recursion as boxed;
use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::site::change::{DatasetAtEpoch, Demote, Named, Promote, Promotion, Rejoin, Rejoining, SiteChange};
use proto::site::link::{PeerDataset, PeerQuestion};
use proto::site::query::DatasetView;
use proto::site::rows::Role;

use super::{selection, status};
use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::metadata::Dataset;
use crate::receiving::role_changes;

/// A switchover begins below this lag.
const SWITCHOVER_LAG_MS: u64 = 10_000;
const AT_ONCE: usize = 16;
/// Names in one message.
const LISTED_MAX: usize = 10;

/// What has become of one dataset.
pub struct RoleOutcome {
    pub id: u64,
    pub name: String,
    /// Why it is left as it was.
    pub obstacle: Option<String>,
    /// After a failover: it has everything that was written before this time.
    pub complete_before_ms: Option<u64>,
}

#[derive(Clone, Copy, Default)]
pub struct FailoverOptions {
    /// Go back to the newest snapshot that has nothing written after this time.
    pub at_ms: Option<u64>,
    /// Also if the primary answers.
    pub is_forced: bool,
    pub is_dry_run: bool,
}

/// Has the peer stop writes. This site takes each dataset over when it has its final snapshot.
#[boxed(?Send)]
pub async fn switchover(
    context: &SiteContext,
    names: &[String],
    detaches: bool,
    is_dry_run: bool,
) -> Result<Vec<RoleOutcome>> {
    let state = status::state(context).await?;
    let link = context.links.of(&state.site).await?;
    let mut theirs = link.survey().await?.datasets;
    theirs.retain(|peer| !peer.is_deleted);
    let is_meant =
        selection::selector(names, &theirs.iter().map(|peer| (&peer.name[..], &peer.group[..])).collect::<Vec<_>>())?;
    theirs.retain(|peer| is_meant(&peer.name, &peer.group) && matches!(peer.role(), Role::Primary | Role::Demoted));
    if theirs.is_empty() {
        return Err(SiteError::Conflict(format!(
            "site {} is the primary of none of these; a switchover is run at the standby",
            link.peer.name
        )));
    }
    let own = |peer: &PeerDataset| state.view_of(peer.id);
    if let Some(peer) = theirs.iter().find(|peer| own(peer).is_some_and(|own| own.row.role() == Role::Fenced)) {
        return Err(SiteError::Conflict(format!("{} is fenced here; run bixi site rejoin first", peer.name)));
    }
    let (left, moved): (Vec<_>, Vec<_>) =
        theirs.iter().partition(|peer| state.progress_of(peer.id).is_some_and(|progress| progress.is_name_taken));
    let attached = moved.iter().filter(|peer| !peer.attached_by.is_empty() && !detaches);
    if let Some(list) = listed(attached.map(|peer| format!("{} by {}", peer.name, peer.attached_by))) {
        return Err(SiteError::Conflict(format!(
            "volumes are attached at site {}: {list}. Stop their guests, or add --detach",
            link.peer.name
        )));
    }
    let has_caught_up = |peer: &PeerDataset| {
        let is_recent = state
            .progress_of(peer.id)
            .and_then(|progress| progress.lag_ms)
            .is_some_and(|lag_ms| lag_ms < SWITCHOVER_LAG_MS + state.site.settings.every_ms);
        own(peer).is_some_and(|own| own.row.is_receiving() && own.row.epoch == peer.epoch && own.row.newest != 0)
            && is_recent
    };
    let behind = moved.iter().filter(|peer| peer.role() == Role::Primary && !has_caught_up(peer));
    if let Some(list) = listed(behind.map(|peer| peer.name.clone())) {
        return Err(SiteError::Behind(list));
    }
    if !is_dry_run {
        let datasets = moved.iter().map(|peer| DatasetAtEpoch { dataset: peer.id, epoch: peer.epoch }).collect();
        link.ask(PeerQuestion::Demote(Demote { datasets, detaches })).await?;
        context.changed.notify_waiters();
    }
    let outcome = |peer: &PeerDataset, obstacle| RoleOutcome {
        id: peer.id,
        name: peer.name.clone(),
        obstacle,
        complete_before_ms: None,
    };
    let left = left.into_iter().map(|peer| outcome(peer, Some("its name is taken here".to_owned())));
    Ok(moved.into_iter().map(|peer| outcome(peer, None)).chain(left).collect())
}

/// Makes this site the primary without the peer's consent.
#[boxed(?Send)]
pub async fn failover(context: &SiteContext, names: &[String], options: FailoverOptions) -> Result<Vec<RoleOutcome>> {
    let FailoverOptions { at_ms, is_forced, is_dry_run } = options;
    let (state, now_ms) = (status::state(context).await?, context.clock().unix_ms());
    let mut views = selection::own(context, names).await?;
    let is_changing =
        |view: &DatasetView| view.row.role_change.as_ref().is_some_and(|change| change.role() == Role::Primary);
    views.retain(|view| at_ms.is_some() || view.row.role() != Role::Primary && view.row.retired.is_none());
    if views.is_empty() {
        return Err(SiteError::Conflict("this site is the primary already".into()));
    }
    if let Some(survey) = async { context.links.of(&state.site).await.ok()?.survey().await.ok() }.await {
        let is_served = |view: &&DatasetView| {
            survey.find(view.row.id).is_some_and(|peer| peer.role() == Role::Primary && !peer.is_deleted)
        };
        if let Some(view) =
            views.iter().find(is_served).filter(|view| at_ms.is_none() && !is_forced && !is_changing(view))
        {
            return Err(SiteError::Conflict(format!(
                "the primary of {} answers; use switchover, which loses nothing, or add --force",
                view.name
            )));
        }
        role_changes::hear(context, &views, &survey).await?;
    }
    let datasets = load(context, &views).await?;
    at_ms.map(|at_ms| selection::check_time(context, &datasets, !names.is_empty(), at_ms)).transpose()?;
    let mut planned: Vec<(&Dataset, Option<Promotion>, RoleOutcome)> = Vec::new();
    for dataset in &datasets {
        let (view, row) = (&dataset.view, &dataset.view.row);
        let back = at_ms.and_then(|at_ms| selection::snapshot_at(dataset, at_ms));
        if back.is_none() && (row.retired.is_some() || row.role() == Role::Primary) {
            continue;
        }
        let (is_standby, lag_ms) =
            (row.role() == Role::Standby, state.progress_of(row.id).and_then(|progress| progress.lag_ms));
        let used = back.or(view.newest.as_ref().filter(|_| is_standby));
        let known_ms = lag_ms
            .filter(|_| is_standby && used.is_some_and(|used| used.local == row.newest))
            .map(|lag_ms| now_ms.saturating_sub(lag_ms));
        let complete_before_ms = used
            .map(|used| used.asked_ms.max(known_ms.unwrap_or(0)).min(back.and(at_ms).unwrap_or(u64::MAX)))
            .filter(|ms| *ms > 0);
        let obstacle = (is_standby && row.newest == 0).then(|| "its first copy is not complete".to_owned());
        let promotion =
            Promotion { dataset: row.id, epoch: row.epoch, handover: None, back_to: back.map_or(0, |back| back.local) };
        let promotion = (obstacle.is_none() && !is_changing(view)).then_some(promotion);
        planned.push((
            dataset,
            promotion,
            RoleOutcome { id: row.id, name: view.name.clone(), obstacle, complete_before_ms },
        ));
    }
    // A retired copy takes its name back from a successor that is still a standby.
    planned.sort_by_key(|(dataset, ..)| dataset.view.row.retired.is_none());
    for group in
        planned.chunk_by_mut(|(one, ..), (next, ..)| !one.view.group.is_empty() && one.view.group == next.view.group)
    {
        let members: Vec<Promotion> = group.iter().filter_map(|(_, promotion, _)| *promotion).collect();
        if !is_dry_run
            && !members.is_empty()
            && let Err(error) = context.meta.change(SiteChange::Promote(Promote { members })).await
        {
            group.iter_mut().for_each(|(.., outcome)| _ = outcome.obstacle.get_or_insert(error.to_string()));
        }
    }
    context.changed.notify_waiters();
    let without_copy =
        state.progress.iter().filter(|progress| names.is_empty() && state.view_of(progress.dataset).is_none());
    let without_copy = without_copy.map(|progress| {
        let obstacle = if progress.is_name_taken { "its name is taken here" } else { "its first copy is not complete" };
        RoleOutcome {
            id: progress.dataset,
            name: progress.name.clone(),
            obstacle: Some(obstacle.to_owned()),
            complete_before_ms: None,
        }
    });
    Ok(planned.into_iter().map(|(.., outcome)| outcome).chain(without_copy).collect())
}

/// Makes the fenced datasets standbys. Each keeps what the peer never got.
#[boxed(?Send)]
pub async fn rejoin(context: &SiteContext, names: &[String], is_dry_run: bool) -> Result<Vec<RoleOutcome>> {
    let link = context.links.of(&context.meta.site().await?).await?;
    role_changes::hear(context, &selection::own(context, names).await?, &link.survey().await?).await?;
    let mut views = selection::own(context, names).await?;
    views.retain(|view| view.row.role() == Role::Fenced);
    let with_common = async |dataset: &Dataset| {
        let row = &dataset.view.row;
        let theirs = link.ask(PeerQuestion::Snapshots(Named { dataset: row.id })).await?.names;
        let common = dataset.snapshots.iter().rfind(|own| !own.is_of_user && theirs.contains(&own.name));
        Ok::<_, SiteError>(Rejoining { dataset: row.id, epoch: row.epoch, common: common.map_or(0, |own| own.local) })
    };
    let rejoin = async |group: Vec<&Dataset>| {
        let members = try_join_all(group.into_iter().map(with_common)).await?;
        if is_dry_run { Ok(()) } else { context.meta.change(SiteChange::Rejoin(Rejoin { members })).await.map(drop) }
    };
    let datasets = load(context, &views).await?;
    let groups = role_changes::by_group(&datasets, |dataset| &dataset.view);
    let rejoined: Result<()> = stream::iter(groups).map(rejoin).buffered(AT_ONCE).try_collect().await;
    context.changed.notify_waiters();
    let outcome = |dataset: &Dataset| RoleOutcome {
        id: dataset.view.row.id,
        name: dataset.view.name.clone(),
        obstacle: None,
        complete_before_ms: None,
    };
    rejoined.map(|()| datasets.iter().map(outcome).collect())
}

/// Those that still exist.
pub(super) async fn load(context: &SiteContext, views: &[DatasetView]) -> Result<Vec<Dataset>> {
    let found: Vec<Option<Dataset>> =
        stream::iter(views).map(|view| context.meta.find(view.row.id)).buffered(AT_ONCE).try_collect().await?;
    Ok(found.into_iter().flatten().collect())
}

/// `None` if there are none.
fn listed(names: impl Iterator<Item = String>) -> Option<String> {
    let mut names: Vec<String> = names.collect();
    let more = names.len().checked_sub(LISTED_MAX).filter(|more| *more > 0).map(|more| format!("{more} more"));
    names.truncate(LISTED_MAX);
    names.extend(more);
    (!names.is_empty()).then(|| names.join(", "))
}
