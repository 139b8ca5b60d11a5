//! Switchover, failover and rejoin.

use std::collections::BTreeMap;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::site::change::{DatasetAtEpoch, Demote, Named, Promote, Promotion, Rejoin, Rejoining, SiteChange};
use proto::site::link::{PeerDataset, PeerQuestion};
use proto::site::query::DatasetView;
use proto::site::rows::{ACCOUNTS, Role};
use types::ids::DatasetId;

use super::instants::{self, Candidates};
use super::outcome::RoleOutcome;
use super::selection::DatasetName;
use super::status::SiteState;
use super::{selection, status};
use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::link::Link;
use crate::list_period;
use crate::metadata::{AT_ONCE, Dataset, by_group};
use crate::receiving::role_changes;

/// A switchover begins only if the lag is below this, not counting the time that listing many datasets takes.
const SWITCHOVER_LAG_MS: u64 = 10_000;
/// How long the request to stop writes is repeated while connections break.
const DEMOTION_PATIENCE: Duration = Duration::from_secs(15);
const DEMOTION_PAUSE: Duration = Duration::from_millis(200);
/// The most dataset names that one message lists.
const LISTED_MAX: usize = 10;

/// What a failover does with one dataset.
struct Planned<'a> {
    view: &'a DatasetView,
    promotion: Option<Promotion>,
    outcome: RoleOutcome,
}

#[derive(Clone, Copy, Default)]
pub struct FailoverOptions {
    /// Go back to the newest snapshot that has nothing written after this time.
    pub at_ms: Option<u64>,
    /// Fail over even if the primary answers.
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
    let survey = link.survey().await?;
    let unsettled = survey.unsettled_groups(|id| state.view_of(id.0).is_none_or(|own| own.row.role() == Role::Standby));
    let mut theirs = survey.datasets;
    theirs.retain(|peer| !peer.is_deleted);
    selection::keep_named(&mut theirs, names, |peer| DatasetName {
        kind: peer.kind(),
        name: &peer.name,
        group: &peer.group,
    })?;
    theirs.retain(|peer| matches!(peer.role(), Role::Primary | Role::Demoted));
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
    let is_meant = |view: &&DatasetView| names.is_empty() || theirs.iter().any(|peer| peer.id == view.row.id);
    require_no_loss(&state, &link, state.datasets.iter().filter(is_meant))?;
    let (left, moved): (Vec<_>, Vec<_>) =
        theirs.iter().partition(|peer| state.progress_of(peer.id).is_some_and(|progress| progress.is_name_taken));
    let attached = moved.iter().filter(|peer| !peer.attached_by.is_empty() && !detaches);
    if let Some(list) = listed(attached.map(|peer| format!("{} by {}", peer.name, peer.attached_by))) {
        return Err(SiteError::Conflict(format!(
            "volumes are attached at site {}: {list}. Stop their guests, or add --detach",
            link.peer.name
        )));
    }
    let list_period = list_period::usual(state.datasets.len(), state.workers.len(), &state.site.settings);
    let lag_max_ms = SWITCHOVER_LAG_MS + 2 * list_period::hasty(list_period).as_millis() as u64;
    let has_caught_up = |peer: &PeerDataset| {
        let is_recent =
            state.progress_of(peer.id).and_then(|progress| progress.lag_ms).is_some_and(|lag_ms| lag_ms < lag_max_ms);
        // The workers may not have noticed yet that the primary has gone back in time.
        let own_newest = own(peer).and_then(|own| own.newest.as_ref());
        let is_ahead = own_newest.zip(peer.newest).is_some_and(|(own, theirs)| theirs.precedes(own.name));
        !is_ahead
            && own(peer).is_some_and(|own| own.row.is_receiving() && own.row.epoch == peer.epoch && own.row.newest != 0)
            && is_recent
            && !unsettled.contains(&peer.group)
    };
    let behind = moved.iter().filter(|peer| peer.role() == Role::Primary && !has_caught_up(peer));
    if let Some(list) = listed(behind.map(|peer| peer.name.clone())) {
        if !is_dry_run {
            context.wake_workers().await;
        }
        return Err(SiteError::Behind(list));
    }
    if !is_dry_run {
        let datasets = moved.iter().map(|peer| DatasetAtEpoch { dataset: peer.id, epoch: peer.epoch }).collect();
        ask_to_stop_writes(context, &link, Demote { datasets, detaches }).await?;
        role_changes::expect_handover(context, moved.iter().copied()).await?;
        context.wake_workers().await;
    }
    let outcome = |peer: &PeerDataset, obstacle| RoleOutcome {
        id: peer.id(),
        name: peer.name.clone(),
        obstacle,
        complete_before_ms: None,
        clone_name: None,
    };
    let left = left.into_iter().map(|peer| outcome(peer, Some("its name is taken here".to_owned())));
    Ok(moved.into_iter().map(|peer| outcome(peer, None)).chain(left).collect())
}

/// Fails if a switchover of these datasets would lose something, since it promises that it does not.
fn require_no_loss<'a>(
    state: &SiteState,
    link: &Link,
    views: impl Iterator<Item = &'a DatasetView> + Clone,
) -> Result<()> {
    let peer = &link.peer.name;
    let ahead = views.clone().filter(|view| state.is_ahead(view.row.id));
    if let Some(list) = listed(ahead.map(|view| view.name.clone())) {
        return Err(SiteError::Conflict(format!(
            "site {peer} has gone back in time, and lacks writes that this site has: {list}. Run bixi site failover here to go \
             on with this site's data, or bixi site rejoin here to follow {peer}"
        )));
    }
    let lacking = views.filter(|view| view.row.is_receiving() && !view.row.unreadable.is_empty());
    listed(lacking.map(|view| view.name.clone())).map_or(Ok(()), |list| {
        Err(SiteError::Conflict(format!(
            "this site lacks objects that site {peer} cannot read, in {list}. Repair or delete them there; bixi site status names them"
        )))
    })
}

/// Asks the primary to stop writes, and retries. If a connection breaks, the primary may have received the request and
/// even handed some datasets over, for which it refuses a second request. Its list of datasets tells which ones are
/// left.
async fn ask_to_stop_writes(context: &SiteContext, link: &Link, mut demote: Demote) -> Result<()> {
    let deadline = context.clock().now() + DEMOTION_PATIENCE;
    let mut may_have_heard = false;
    while !demote.datasets.is_empty() {
        let error = match link.ask(PeerQuestion::Demote(demote.clone())).await {
            Err(SiteError::Unreachable(why)) => SiteError::Unreachable(format!(
                "{why}. If it has stopped writes already, the switchover completes when the link is back"
            )),
            Err(refused @ SiteError::Conflict(_)) if may_have_heard => refused,
            answer => return answer.map(drop),
        };
        may_have_heard = true;
        context.clock().sleep(DEMOTION_PAUSE).await;
        if let Ok(survey) = link.survey().await {
            let is_primary = |peer: &PeerDataset, epoch: u64| peer.role() == Role::Primary && peer.epoch == epoch;
            demote.datasets.retain(|at| survey.find(at.dataset()).is_some_and(|peer| is_primary(peer, at.epoch)));
        }
        if !demote.datasets.is_empty() && context.clock().now() >= deadline {
            return Err(error);
        }
    }
    Ok(())
}

/// Makes this site the primary without the peer's consent.
#[boxed(?Send)]
pub async fn failover(context: &SiteContext, names: &[String], options: FailoverOptions) -> Result<Vec<RoleOutcome>> {
    let FailoverOptions { at_ms, is_forced, is_dry_run } = options;
    let now_ms = context.clock().unix_ms();
    let state = status::state(context).await?;
    let is_changing =
        |view: &DatasetView| view.row.role_change.as_ref().is_some_and(|change| change.role() == Role::Primary);
    let is_meant =
        |view: &DatasetView| at_ms.is_some() || view.row.role() != Role::Primary && view.row.retired.is_none();
    let mut views = selection::own(context, names).await?;
    views.retain(is_meant);
    if views.is_empty() {
        return Err(SiteError::Conflict("this site is the primary already".into()));
    }
    if let Some(survey) = async { context.links.of(&state.site).await.ok()?.survey().await.ok() }.await {
        let is_served = |view: &&DatasetView| {
            survey.find(view.row.id()).is_some_and(|peer| peer.role() == Role::Primary && !peer.is_deleted)
        };
        // A switchover is no alternative once the primary has gone back in time.
        let is_forced = is_forced || views.iter().any(|view| state.is_ahead(view.row.id));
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
    // Load the datasets again. The wait for the other site may have taken seconds, in which copies were made and
    // completed.
    let datasets = selection::load_whole_groups(context, names, is_meant).await?;
    at_ms.map(|at_ms| selection::check_time(context, &datasets, !names.is_empty(), at_ms)).transpose()?;
    let earlier = at_ms.map(|at_ms| selection::snapshots_at(&datasets, at_ms)).unwrap_or_default();
    let mut planned: Vec<Planned<'_>> = Vec::new();
    for dataset in &datasets {
        let view = &dataset.view;
        let row = &dataset.view.row;
        let back = earlier.get(&row.id()).copied();
        if back.is_none() && (row.retired.is_some() || row.role() == Role::Primary) {
            continue;
        }
        let is_standby = row.role() == Role::Standby;
        let lag_ms = state.progress_of(row.id).and_then(|progress| progress.lag_ms);
        let used = back.or(view.newest.as_ref().filter(|_| is_standby));
        let known_ms = lag_ms
            .filter(|_| is_standby && used.is_some_and(|used| used.local == row.newest))
            .map(|lag_ms| now_ms.saturating_sub(lag_ms));
        let complete_before_ms = used
            .map(|used| used.asked_ms.max(known_ms.unwrap_or(0)).min(back.and(at_ms).unwrap_or(u64::MAX)))
            .filter(|ms| *ms > 0);
        let obstacle = (is_standby && row.newest == 0).then(|| "its first copy is not complete".to_owned());
        let back_to = back.map_or(0, |back| back.local);
        let at_ms = back.and(at_ms);
        let promotion = Promotion { dataset: row.id, epoch: row.epoch, handover: None, back_to, at_ms };
        let promotion = (obstacle.is_none() && !is_changing(view)).then_some(promotion);
        let outcome =
            RoleOutcome { id: row.id(), name: view.name.clone(), obstacle, complete_before_ms, clone_name: None };
        planned.push(Planned { view, promotion, outcome });
    }
    let mut errors = if is_dry_run { BTreeMap::new() } else { promote(context, &planned).await };
    let outcomes = planned.into_iter().map(|Planned { outcome, .. }| RoleOutcome {
        obstacle: outcome.obstacle.or(errors.remove(&outcome.id)),
        ..outcome
    });
    Ok(outcomes.chain(if names.is_empty() { without_copy(&state) } else { Vec::new() }).collect())
}

/// Returns why datasets were not promoted, by their ids.
async fn promote(context: &SiteContext, planned: &[Planned<'_>]) -> BTreeMap<DatasetId, String> {
    // Promote retired copies first, and then those that go back in time, because each may take its name back from a
    // dataset that is still a standby.
    let turn_of =
        |one: &&Planned<'_>| (one.view.row.retired.is_none(), one.promotion.is_none_or(|one| one.back_to == 0));
    let mut turns: BTreeMap<_, Vec<Vec<Promotion>>> = BTreeMap::new();
    for group in by_group(planned, |one| one.view) {
        let members = Vec::from_iter(group.iter().filter_map(|one| one.promotion));
        turns.entry(group.iter().map(turn_of).min()).or_default().extend((!members.is_empty()).then_some(members));
    }
    let send = async |members: Vec<Promotion>| {
        let refused = context.meta.change(SiteChange::Promote(Promote { members: members.clone() })).await.err();
        Vec::from_iter(members.iter().filter_map(|member| Some((member.dataset(), refused.as_ref()?.to_string()))))
    };
    let mut errors = BTreeMap::new();
    for groups in turns.into_values() {
        errors.extend(stream::iter(groups).map(send).buffer_unordered(AT_ONCE).concat().await);
    }
    context.wake_workers().await;
    errors
}

/// The other site's datasets of which this site has no copy. The workers know more about them, but forget it at a
/// restart.
fn without_copy(state: &SiteState) -> Vec<RoleOutcome> {
    const UNCOPIED: &str = "its first copy is not complete";
    let awaited = &state.site.awaited;
    let stored = awaited.first.iter().map(|one| (one.id(), (&one.name, UNCOPIED)));
    let reported = state.progress.iter().map(|progress| {
        (progress.dataset(), (&progress.name, if progress.is_name_taken { "its name is taken here" } else { UNCOPIED }))
    });
    let mut lacking: BTreeMap<DatasetId, (&String, &str)> = stored.chain(reported).collect();
    lacking.retain(|id, _| state.view_of(id.0).is_none());
    let begun_count = awaited.first.iter().filter(|one| !lacking.contains_key(&one.id())).count();
    let unnamed_count = awaited.count.saturating_sub((lacking.len() + begun_count) as u64);
    let unnamed = (unnamed_count > 0)
        .then(|| RoleOutcome::left_out(DatasetId(0), &format!("up to {unnamed_count} more"), "they have no copy"));
    lacking.into_iter().map(|(id, (name, why))| RoleOutcome::left_out(id, name, why)).chain(unnamed).collect()
}

/// Turns the fenced datasets into standbys, and makes copies that are ahead of their primary follow it again. Each keeps
/// the writes that the other site lacks.
#[boxed(?Send)]
pub async fn rejoin(context: &SiteContext, names: &[String], is_dry_run: bool) -> Result<Vec<RoleOutcome>> {
    let link = context.links.of(&context.meta.site().await?).await?;
    let known = selection::own(context, names).await?;
    let survey = link.survey().await?;
    role_changes::hear(context, &known, &survey).await?;
    let mut views = selection::own(context, names).await?;
    let is_whole_site = views.iter().any(|view| view.row.id() == ACCOUNTS && view.row.role() == Role::Fenced);
    let is_left = |view: &&DatasetView| is_whole_site && view.row.role() == Role::Primary;
    let why = format!(
        "site {} has not taken it over, so it is still written here; a switchover there moves it",
        link.peer.name
    );
    let left =
        Vec::from_iter(views.iter().filter(is_left).map(|view| RoleOutcome::left_out(view.row.id(), &view.name, &why)));
    let state = status::state(context).await?;
    views.retain(|view| view.row.role() == Role::Fenced || state.is_ahead(view.row.id));
    let rejoin = async |group: Vec<&Dataset>| {
        let mut candidates = try_join_all(group.iter().map(|dataset| at_both(&link, dataset))).await?;
        let is_deleted = |one: &Candidates<'_>| survey.find(one.dataset).is_none_or(|peer| peer.is_deleted);
        candidates.iter_mut().filter(|one| is_deleted(one)).for_each(|one| one.group = "");
        // A member without a common snapshot stays at the present, and so must the others.
        let lacks_one = candidates.iter().any(|one| one.snapshots.is_empty() && !is_deleted(one));
        let common = if lacks_one { BTreeMap::new() } else { instants::newest(&candidates) };
        let members = Vec::from_iter(group.iter().map(|dataset| &dataset.view.row).map(|row| Rejoining {
            dataset: row.id,
            epoch: row.epoch,
            common: common.get(&row.id()).map_or(0, |snapshot| snapshot.local),
        }));
        if is_dry_run { Ok(()) } else { context.meta.change(SiteChange::Rejoin(Rejoin { members })).await.map(drop) }
    };
    let datasets = selection::load(context, &views).await?;
    let groups = by_group(&datasets, |dataset| &dataset.view);
    let rejoined: Result<()> = stream::iter(groups).map(rejoin).buffered(AT_ONCE).try_collect().await;
    context.wake_workers().await;
    let outcome = |dataset: &Dataset| RoleOutcome {
        id: dataset.view.row.id(),
        name: dataset.view.name.clone(),
        obstacle: None,
        complete_before_ms: None,
        clone_name: None,
    };
    rejoined.map(|()| datasets.iter().map(outcome).chain(left).collect())
}

/// The snapshots of a dataset that the peer has too.
async fn at_both<'a>(link: &Link, Dataset { view, snapshots, .. }: &'a Dataset) -> Result<Candidates<'a>> {
    let theirs = link.ask(PeerQuestion::Snapshots(Named { dataset: view.row.id })).await?.names;
    let snapshots = snapshots.iter().filter(|own| !own.is_of_user && theirs.contains(&own.name)).collect();
    Ok(Candidates { dataset: view.row.id(), group: &view.group, snapshots, unchanged_until_clock_ms: 0 })
}

/// Joins names into a list for a message; `None` if there are none.
fn listed(names: impl Iterator<Item = String>) -> Option<String> {
    let mut names: Vec<String> = names.collect();
    let more = names.len().checked_sub(LISTED_MAX).filter(|more| *more > 0).map(|more| format!("{more} more"));
    names.truncate(LISTED_MAX);
    names.extend(more);
    (!names.is_empty()).then(|| names.join(", "))
}
