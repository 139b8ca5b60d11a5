//! Compares this site's datasets with the peer's about each second, and starts what follows: a transfer, a takeover, fencing, or the
//! retirement of a copy. An idle pair exchanges only that list.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use platform::injected::InjectedBug;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::level;
use proto::site::change::{Named, Nothing, Promote, Promotion, ReceiveStep, SiteChange, Verify};
use proto::site::content::Description;
use proto::site::link::PeerDataset;
use proto::site::query::DatasetView;
use proto::site::rows::{
    ACCOUNTS, AWAITED_NAMES_MAX, Awaited, AwaitedDataset, Coverage, DatasetKind, DatasetRow, Moment, PeerRow, Role,
    SiteRow,
};
use types::ids::DatasetId;
use types::volume::{account_of, in_account};

use super::periods;
use super::shared::{Queue, Shared};
use super::tracker::Work;
use crate::error::{Result, SiteError};
use crate::link::{Link, Survey};
use crate::metadata::Dataset;
use crate::receiving::{role_changes, unreadable, verification};

const PERIOD: Duration = Duration::from_secs(1);
/// The longest pause between snapshots that a primary's request is honoured for.
const PAUSE_MAX_MS: u64 = 600_000;

pub(super) struct Puller {
    shared: Rc<Shared>,
}

impl Worker for Puller {
    fn name(&self) -> String {
        "site-puller".into()
    }

    fn state(&self) -> String {
        match self.shared.site.borrow().as_ref().and_then(|site| site.peer.as_ref()) {
            None => "unpaired".into(),
            Some(peer) if self.shared.link_problem.borrow().is_empty() => format!("paired with {}", peer.name),
            Some(_) => self.shared.link_problem.borrow().clone(),
        }
    }

    async fn step(&mut self) -> StepResult {
        let shared = &self.shared;
        let context = self.shared.context();
        let site = shared.site.borrow().clone();
        let began = context.clock().now();
        let period =
            site.as_ref().map_or(PERIOD, |site| PERIOD.min(Duration::from_millis(site.settings.every_ms.max(100))));
        // A change during the round must not be missed.
        let changed = context.changed.notified();
        let mut problem = None;
        let mut least_period = shared.list_period();
        match site.filter(|site| site.peer.is_some() && shared.is_in_team()) {
            Some(site) => {
                if let Err(error) = Box::pin(self.round(site)).await {
                    // A peer that does not answer has a finding of its own.
                    let is_own_failure = !matches!(error, SiteError::Unreachable(_));
                    problem = is_own_failure
                        .then(|| Problem::new("the sites were not compared", error, Duration::ZERO).without_backoff());
                    least_period = shared.hasty_list_period();
                }
            }
            None => shared.tracker.borrow_mut().keep_awaited(|_| false),
        }
        context.clock().sleep_until(began + shared.hasty_list_period()).await;
        let due = began + period.max(least_period);
        // It does not matter whether the wait ends by a change or by the timeout.
        let _ = context.clock().timeout(due.saturating_since(context.clock().now()), changed).await;
        problem.map_or(Ok(Next::Now), Err)
    }
}

impl Puller {
    pub fn new(shared: &Rc<Shared>) -> Puller {
        Puller { shared: Rc::clone(shared) }
    }

    async fn round(&self, site: SiteRow) -> Result<()> {
        let shared = &self.shared;
        let context = self.shared.context();
        // List this site's datasets first. A copy that is then missing from the other site's list must have been
        // deleted there.
        let link = context.links.of(&site).await?;
        let own = context.meta.datasets().await?;
        let asked = context.clock().now();
        let asked_ms = context.clock().unix_ms();
        let survey = link.survey().await;
        let problem = survey.as_ref().err().map(ToString::to_string).unwrap_or_default();
        match (shared.link_problem.replace(problem.clone()).is_empty(), problem.is_empty()) {
            (true, false) => tracing::warn!(problem, "the link to the other site is down"),
            (false, true) => tracing::info!("the link to the other site is up again"),
            _ => {}
        }
        let round = Round {
            shared,
            site,
            link,
            own: own.into_iter().map(|view| (view.row.id(), view)).collect(),
            survey: survey?,
            asked,
            asked_ms,
            awaited_bases: OnceCell::new(),
        };
        shared.dataset_count.set(round.own.len().max(round.survey.datasets.len()));
        shared.heard.set(Some(context.clock().now()));
        round.run().await
    }
}

struct Round<'a> {
    shared: &'a Rc<Shared>,
    site: SiteRow,
    link: Rc<Link>,
    own: BTreeMap<DatasetId, DatasetView>,
    survey: Survey,
    /// When the survey was asked for.
    asked: Instant,
    asked_ms: u64,
    /// See [`Round::find_awaited_bases`].
    awaited_bases: OnceCell<Rc<BTreeSet<DatasetId>>>,
}

impl Round<'_> {
    async fn run(&self) -> Result<()> {
        let shared = self.shared;
        let context = self.shared.context();
        self.note_progress_of_peer();
        let own = self.own.values().filter(|view| shared.has(view.row.id(), &view.group));
        let outdated = role_changes::hear(context, own.clone(), &self.survey).await?;
        own.filter(|view| !outdated.contains(&view.row.id())).for_each(|view| self.follow_peer(view));
        let mut groups: BTreeMap<(&str, u64), Vec<PeerDataset>> = BTreeMap::new();
        for peer in self.survey.datasets.iter().filter(|peer| is_offered(peer) && shared.has(peer.id(), &peer.group)) {
            groups
                .entry((&peer.group, if peer.group.is_empty() { peer.id } else { 0 }))
                .or_default()
                .push(peer.clone());
        }
        // A member that went ahead alone would leave its group in a state that the primary never had.
        let unsettled =
            self.survey.unsettled_groups(|id| self.own.get(&id).is_none_or(|own| own.row.role() == Role::Standby));
        groups.retain(|(group, _), members| {
            !unsettled.contains(*group) && members.iter().all(|member| self.is_pulled(member))
        });
        groups.into_values().for_each(|members| self.pull(members));
        self.note_awaited().await?;
        self.note_addresses().await
    }

    fn note_progress_of_peer(&self) {
        let mut tracker = self.shared.tracker.borrow_mut();
        tracker.retain(|id| self.own.contains_key(&id) || self.survey.find(id).is_some());
        tracker.keep_awaited(|id| {
            self.survey.find(id).is_some_and(|peer| self.is_pulled(peer) && self.shared.has(id, &peer.group))
        });
        for progress in self.survey.progress.iter().filter(|progress| self.own.contains_key(&progress.dataset())) {
            tracker.of(progress.dataset()).heard = Some((self.asked, progress.clone()));
        }
    }

    async fn note_awaited(&self) -> Result<()> {
        let lacking = self.survey.datasets.iter().filter(|peer| is_offered(peer) && !self.own.contains_key(&peer.id()));
        let named = |peer: &PeerDataset| AwaitedDataset { id: peer.id, name: format!("{:.64}", peer.name) };
        let awaited = Awaited {
            first: lacking.clone().take(AWAITED_NAMES_MAX).map(named).collect(),
            count: lacking.count() as u64,
            coverage: self
                .survey
                .coverage
                .as_ref()
                .filter(|_| self.link.has_own_level(level::PROVEN_MIRROR))
                .map(|coverage| bounded(coverage, self.link.has_own_level(level::SITE_SETTINGS))),
        };
        if self.shared.has(ACCOUNTS, "") && awaited != self.site.awaited {
            self.shared.context().meta.change(SiteChange::NoteAwaited(awaited)).await?;
        }
        Ok(())
    }

    /// An address that is silent for a while stays known, as long as there are not many.
    async fn note_addresses(&self) -> Result<()> {
        let known = &self.link.peer;
        if self.shared.has(ACCOUNTS, "")
            && self.survey.addresses.iter().any(|address| !known.addresses.contains(address))
        {
            let silent = known
                .addresses
                .iter()
                .filter(|address| !self.survey.addresses.contains(address))
                .take(self.survey.addresses.len());
            let addresses = self.survey.addresses.iter().chain(silent).cloned().collect();
            self.shared.context().meta.change(SiteChange::NotePeer(PeerRow { addresses, ..known.clone() })).await?;
        }
        Ok(())
    }

    /// Whether this site is, or is to become, the standby for this dataset of the other site.
    fn is_pulled(&self, peer: &PeerDataset) -> bool {
        let is_standby = |own: &DatasetView| {
            own.row.role() == Role::Standby && own.row.epoch == peer.epoch && own.row.role_change.is_none()
        };
        is_offered(peer) && self.own.get(&peer.id()).is_none_or(is_standby)
    }

    /// Follows a deletion at either site, and verifies a copy.
    fn follow_peer(&self, view: &DatasetView) {
        let shared = self.shared;
        let row = &view.row;
        let id = view.row.id();
        let peer = self.survey.find(id);
        let has_followed = |peer: &PeerDataset| peer.epoch == row.epoch && peer.is_deleted;
        if view.is_gone && row.role() == Role::Primary && peer.is_none_or(has_followed) {
            // The row of a deleted dataset stays until the other site has retired its copy. Only this row can fence that
            // site, and tells it that the dataset was deleted and not lost with a step back in time.
            shared.spawn(vec![id], Work::Mirroring, Queue::Diffs, move |shared| async move {
                shared
                    .context()
                    .meta
                    .change_all_pages(SiteChange::Forget(Named { dataset: id.0 }))
                    .await
                    .map(|()| Duration::ZERO)
            });
        }
        let is_followed = row.is_receiving() && !view.is_deleted && row.peer == self.link.peer.cluster;
        // A primary that stamps its snapshots also keeps the rows of deleted datasets.
        let is_unknown = peer.is_none() && view.newest.as_ref().is_some_and(|newest| newest.name.stamp != 0);
        shared.tracker.borrow_mut().of(id).is_unknown_to_primary = is_followed && is_unknown;
        if !is_followed || is_unknown {
            return;
        }
        if peer.is_none_or(|peer| peer.is_deleted && peer.epoch == row.epoch) && id != ACCOUNTS {
            // A copy with diverged writes is kept. It has nothing left to receive, but must give up its name to a new
            // dataset of that name.
            let stays = !row.diverged.is_empty();
            let is_successor = |peer: &PeerDataset| {
                is_offered(peer)
                    && peer.name == view.name
                    && (peer.kind() == DatasetKind::Volume) == (row.kind() == DatasetKind::Volume)
            };
            let gives_way = stays && self.survey.datasets.iter().any(is_successor);
            let view = view.clone();
            let step = match peer.is_some_and(|peer| peer.is_gone) && self.link.has_own_level(level::STANDINGS) {
                true => ReceiveStep::RetireAsHistory(Nothing {}),
                false => ReceiveStep::Retire(Nothing {}),
            };
            if stays {
                shared.tracker.borrow_mut().of(id).advance(row.epoch, self.asked, 0);
            }
            shared.spawn(vec![id], Work::Mirroring, Queue::Diffs, move |shared| async move {
                if gives_way {
                    return move_aside(&shared, id).await.map(|()| Duration::ZERO);
                }
                retire(&shared, view, step).await.map(|()| Duration::ZERO)
            });
        } else if row.newest != 0 && peer.is_some_and(|peer| self.is_pulled(peer)) && !row.verification.is_repairing {
            self.verify(row);
            self.fetch_unreadable(view);
        }
    }

    fn fetch_unreadable(&self, view: &DatasetView) {
        if view.row.unreadable.is_empty() {
            return;
        }
        let link = Rc::clone(&self.link);
        let view = view.clone();
        self.shared.spawn(vec![view.row.id()], Work::Refetching, Queue::Verifications, move |shared| async move {
            unreadable::try_again(shared.context(), &link, &view).await.map(|()| unreadable::PATIENCE)
        });
    }

    fn verify(&self, row: &DatasetRow) {
        let id = row.id();
        let link = Rc::clone(&self.link);
        let is_asked_for = row.verification.is_due();
        let now = Moment { unix_ms: self.asked_ms, clock_ms: self.shared.clock_ms.get() };
        if !is_asked_for && !periods::is_verification_due(&row.verification, now) {
            return;
        }
        self.shared.spawn(vec![id], Work::Verifying, Queue::Verifications, move |shared| async move {
            let context = shared.context();
            if !is_asked_for {
                context.meta.change(SiteChange::Verify(Verify { dataset: id.0, ..Verify::default() })).await?;
            }
            verification::run(context, &link, id).await.map(|()| Duration::ZERO)
        });
    }

    /// Starts a transfer of a dataset or a group if there is something new and it is due, or takes over after the last one.
    fn pull(&self, members: Vec<PeerDataset>) {
        let shared = self.shared;
        let ids: Vec<DatasetId> = members.iter().map(|member| member.id()).collect();
        let now = shared.context().clock().now();
        let own = ids.iter().map(|id| self.own.get(id)).collect::<Option<Vec<_>>>();
        let is_demoted = members.iter().all(|member| member.role() == Role::Demoted);
        if let Some(promotions) = own.as_ref().filter(|_| is_demoted).and_then(|own| self.handovers(own)) {
            return shared.spawn(ids, Work::Mirroring, Queue::RoleChanges, move |shared| async move {
                take_over(&shared, promotions).await
            });
        }
        let mut tracker = shared.tracker.borrow_mut();
        let mut is_settled = !is_demoted;
        let mut age_ms = Some(0);
        for member in &members {
            let tracked = tracker.of(member.id());
            let own = self.own.get(&member.id());
            if own.is_none() {
                tracked.name.clone_from(&member.name);
            }
            let has_newest = own.is_some_and(|own| {
                !own.is_deleted && own.newest.as_ref().is_some_and(|newest| Some(newest.name) == member.newest)
            });
            age_ms = age_ms.zip(member.unchanged_ms.filter(|_| has_newest)).map(|(one, other)| other.max(one));
            // A failure, such as that of a primary which had gone back and is now restored, ends only with a transfer.
            is_settled &= !tracked.has_problem();
            is_settled &= tracked.seen_revision == Some(member.revision);
            is_settled &= own.is_some_and(|own| own.row.transfer.is_none() && !own.row.verification.is_repairing);
        }
        for (member, age_ms) in members.iter().filter_map(|member| Some((member, age_ms?))) {
            tracker.of(member.id()).advance(member.epoch, self.asked, age_ms);
        }
        let every = Duration::from_millis(self.site.settings.every_ms);
        // Allow some slack, because rounds do not start exactly on time.
        let is_due = is_demoted || tracker.of(ids[0]).due.is_none_or(|due| due <= now + PERIOD.min(every) / 2);
        if is_demoted {
            ids.iter().for_each(|id| tracker.hurry(*id));
        }
        drop(tracker);
        if is_due && !(is_settled && age_ms.is_some()) {
            let has_copy = |id: &DatasetId| *id == ACCOUNTS || self.own.get(id).is_some_and(|own| own.row.newest != 0);
            let awaited = if ids.iter().all(has_copy) {
                Rc::default()
            } else {
                Rc::clone(self.awaited_bases.get_or_init(|| Rc::new(self.find_awaited_bases())))
            };
            let queue = match ids.iter().any(has_copy) {
                true if is_demoted => Queue::RoleChanges,
                true => Queue::Diffs,
                false => Queue::FirstCopies,
            };
            let link = Rc::clone(&self.link);
            let is_unexpected = is_demoted && own.iter().flatten().any(|own| !own.row.awaits_handover());
            shared.spawn(ids, Work::Mirroring, queue, move |shared| async move {
                if is_unexpected {
                    role_changes::expect_handover(shared.context(), &members).await?;
                }
                transfer(&shared, &link, &members, &awaited, every).await
            });
        }
    }

    /// The volumes that may yet bring the base snapshot of a clone: they are behind the peer, and nothing holds them up.
    fn find_awaited_bases(&self) -> BTreeSet<DatasetId> {
        let is_behind = |peer: &&PeerDataset| {
            let newest = self.own.get(&peer.id()).and_then(|own| own.newest.as_ref());
            self.is_pulled(peer) && (newest.map(|newest| newest.name) != peer.newest || peer.unchanged_ms.is_none())
        };
        let mut tracker = self.shared.tracker.borrow_mut();
        self.survey
            .datasets
            .iter()
            .filter(is_behind)
            .map(|peer| peer.id())
            .filter(|id| !tracker.of(*id).has_problem())
            .collect()
    }

    /// Returns the promotions for a takeover, if all members have the final snapshot of this epoch.
    fn handovers(&self, members: &[&DatasetView]) -> Option<Vec<Promotion>> {
        let skips_final = self.shared.context().platform().injected(InjectedBug::TakeOverBeforeFinal);
        let promotion = |view: &&DatasetView| {
            let last = view
                .newest
                .as_ref()
                .filter(|last| last.is_final && last.name.epoch == view.row.epoch || skips_final)?;
            let promotion = Promotion {
                dataset: view.row.id,
                epoch: view.row.epoch,
                handover: Some(last.name),
                ..Promotion::default()
            };
            (view.row.transfer.is_none() && !view.is_deleted).then_some(promotion)
        };
        members.iter().map(promotion).collect()
    }
}

/// Cuts what the peer has said to the size that a row may have.
fn bounded(coverage: &Coverage, stores_settings: bool) -> Coverage {
    let names = |all: &[String]| all.iter().take(AWAITED_NAMES_MAX).map(|name| format!("{name:.64}")).collect();
    Coverage {
        unmirrored: names(&coverage.unmirrored),
        backup_remotes: names(&coverage.backup_remotes),
        replicated: coverage.replicated.iter().copied().take(AWAITED_NAMES_MAX).collect(),
        has_group_mappings: coverage.has_group_mappings && stores_settings,
        classes: coverage
            .classes
            .iter()
            .copied()
            .take(if stores_settings { proto::class::NAMES.len() } else { 0 })
            .collect(),
        ..*coverage
    }
}

fn is_offered(peer: &PeerDataset) -> bool {
    matches!(peer.role(), Role::Primary | Role::Demoted) && !peer.is_deleted
}

async fn transfer(
    shared: &Shared,
    link: &Rc<Link>,
    members: &[PeerDataset],
    awaited: &BTreeSet<DatasetId>,
    every: Duration,
) -> Result<Duration> {
    let began = shared.context().clock().now();
    let pulled = shared.receiver.pull(link, members, &|base| awaited.contains(&base)).await?;
    let mut tracker = shared.tracker.borrow_mut();
    for member in members {
        let tracked = tracker.of(member.id());
        pulled.age_ms.inspect(|age_ms| tracked.advance(member.epoch, pulled.asked, *age_ms));
        // The round after a commit confirms it, so that the primary lets go of the snapshot before.
        tracked.seen_revision = (!pulled.has_committed).then_some(member.revision);
        tracked.paused_until = pulled.age_ms.map(|_| began + Duration::from_millis(pulled.pause_ms.min(PAUSE_MAX_MS)));
        tracked.due = tracked.paused_until.map(|paused_until| paused_until.max(began + every));
    }
    if pulled.has_committed && (pulled.age_ms.is_none() || members[0].role() == Role::Demoted) {
        shared.context().changed.notify_waiters();
    }
    Ok(Duration::ZERO)
}

async fn take_over(shared: &Shared, members: Vec<Promotion>) -> Result<Duration> {
    shared.context().meta.change(SiteChange::Promote(Promote { members: members.clone() })).await?;
    futures_util::future::try_join_all(
        members.iter().map(|member| role_changes::finish(&shared.receiver, member.dataset())),
    )
    .await?;
    shared.context().platform().cover("site takes over");
    Ok(Duration::ZERO)
}

async fn move_aside(shared: &Shared, id: DatasetId) -> Result<()> {
    let meta = &shared.context().meta;
    let Dataset { view: DatasetView { mut row, name, .. }, description, .. } = meta.dataset(id).await?;
    let aside = format!("deleted-{id:016x}");
    let name = if row.kind() == DatasetKind::Volume { in_account(account_of(&name), &aside) } else { aside };
    meta.receive(&mut row, 0, ReceiveStep::Describe(Description { name, ..description })).await
}

async fn retire(shared: &Shared, view: DatasetView, step: ReceiveStep) -> Result<()> {
    let mut row = view.row.clone();
    if row.transfer.is_some() {
        shared.receiver.undo(&mut row).await?;
    } else {
        role_changes::close(&shared.receiver, &view).await?;
    }
    shared.context().meta.receive(&mut row, 0, step).await
}
