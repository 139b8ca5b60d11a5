//! The work of a site that needs no peer: it reports to the leader, finishes role changes, and ends what need not be kept.

use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use platform::injected::InjectedBug;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::leader_time::LeaderTime;
use proto::level;
use proto::site::change::{Named, Nothing, Release, SiteChange};
use proto::site::query::{AskReports, DatasetView, Progress, WorkerReport, WorkerState};
use proto::site::questions;
use proto::site::rows::{ACCOUNTS, MirrorSnapshotRow, Moment, Role, SiteRow};
use types::ids::DatasetId;

use super::shared::{Queue, Shared};
use super::tracker::Work;
use super::{history, periods};
use crate::error::Result;
use crate::receiving::role_changes;

const PERIOD: Duration = Duration::from_millis(500);
/// The polling period while the cluster has no site row.
const IDLE_PERIOD: Duration = Duration::from_secs(2);
const EXPIRY_PERIOD: Duration = Duration::from_secs(20);
/// With many datasets, it looks for expired snapshots once in so many lists.
const LISTS_PER_EXPIRY: u32 = 60;
/// A primary that is nearly full drops snapshots that the standby has not confirmed for this long.
const UNCONFIRMED_MAX_MS: u64 = 60_000;

pub(super) struct Coordinator {
    shared: Rc<Shared>,
    has_level: bool,
    /// The datasets that this worker is responsible for. The next field says when they were listed.
    datasets: Vec<DatasetView>,
    listed: Option<Instant>,
    /// Whether something has changed at this site since the datasets were listed.
    is_outdated: bool,
    /// When it next looks for expired snapshots of all datasets.
    expiry_due: Instant,
    /// The site's wake-up counter, as the leader last reported it.
    wake_count: u64,
    /// When the leader's last answer arrived, and the time in it.
    answered: Option<(Instant, LeaderTime)>,
    /// What the process had pulled at the last report.
    pulled_bytes: u64,
}

impl Worker for Coordinator {
    fn name(&self) -> String {
        "site-keeper".into()
    }

    fn state(&self) -> String {
        format!("{} datasets", self.datasets.len())
    }

    async fn step(&mut self) -> StepResult {
        let shared = Rc::clone(&self.shared);
        // A change during the round must not be missed.
        let context = shared.context();
        let changed = shared.context().changed.notified();
        let round = Box::pin(self.round()).await;
        let period = if shared.site.borrow().is_some() { PERIOD } else { IDLE_PERIOD };
        let least = shared.hasty_list_period().min(period);
        context.clock().sleep(least).await;
        self.is_outdated |= context.clock().timeout(period - least, changed).await.is_ok();
        round.map_err(|error| {
            Problem::new("the site's datasets are not known", error, Duration::ZERO).without_backoff()
        })?;
        Ok(Next::Now)
    }
}

impl Coordinator {
    pub fn new(shared: &Rc<Shared>) -> Coordinator {
        let shared = Rc::clone(shared);
        Coordinator {
            shared,
            has_level: false,
            datasets: Vec::new(),
            listed: None,
            is_outdated: false,
            expiry_due: Instant(0),
            wake_count: 0,
            answered: None,
            pulled_bytes: 0,
        }
    }

    async fn round(&mut self) -> Result<()> {
        let shared = Rc::clone(&self.shared);
        let meta = self.shared.context().meta.clone();
        self.has_level = self.has_level || meta.feature_level().await? >= level::SITES;
        if !self.has_level {
            return Ok(());
        }
        let is_fresh = self.list_if_due().await?;
        let Some(site) = self.report().await? else { return Ok(()) };
        if site.needs_registration && shared.has(ACCOUNTS, "") {
            meta.change_all_pages(SiteChange::Register(Nothing {})).await?;
        }
        shared.receiver.attachments.forget_ended();
        if !is_fresh {
            return Ok(());
        }
        let now = shared.context().clock().now();
        let is_expiry_due = now >= self.expiry_due;
        if is_expiry_due {
            self.expiry_due = now + shared.list_period() * LISTS_PER_EXPIRY;
        }
        for view in &self.datasets {
            // What a primary keeps of a changed dataset may be filling its disks.
            if is_expiry_due || view.row.role() == Role::Primary && view.unchanged_ms.is_none() {
                start_expiry(&shared, &site, view.row.id());
            }
            look_after(&shared, view);
        }
        Ok(())
    }

    /// Returns whether it has read the list anew.
    async fn list_if_due(&mut self) -> Result<bool> {
        let shared = &self.shared;
        let now = self.shared.context().clock().now();
        if shared.site.borrow().is_none() || !shared.is_in_team() {
            (self.datasets, self.listed) = (Vec::new(), None);
            return Ok(false);
        }
        let period = if self.is_outdated { shared.hasty_list_period() } else { shared.list_period() };
        if self.listed.is_some_and(|listed| now < listed + period) {
            return Ok(false);
        }
        self.datasets = shared.context().meta.datasets().await?;
        shared.dataset_count.update(|count| count.max(self.datasets.len()));
        self.datasets.retain(|view| shared.has(view.row.id(), &view.group));
        (self.listed, self.is_outdated) = (Some(now), false);
        Ok(true)
    }

    /// Returns the site's row, if the cluster has one.
    async fn report(&mut self) -> Result<Option<SiteRow>> {
        let shared = &self.shared;
        let context = self.shared.context();
        let now = context.clock().now();
        let now_ms = context.clock().unix_ms();
        let throttle = &shared.receiver.throttle;
        let progress = {
            let mut tracker = shared.tracker.borrow_mut();
            let own = self
                .datasets
                .iter()
                .filter(|view| !view.is_deleted)
                .map(|view| tracker.of(view.row.id()).progress(view, now, now_ms));
            let own: Vec<Progress> = own.collect();
            own.into_iter().chain(tracker.without_copy()).collect()
        };
        let worker = WorkerState {
            id: shared.id,
            address: context.address.clone(),
            is_busy: std::mem::replace(&mut self.pulled_bytes, throttle.pulled_bytes()) != throttle.pulled_bytes(),
            silence_ms: shared.heard.get().map(|heard| now.saturating_since(heard).as_millis() as u64),
            problem: shared.link_problem.borrow().clone(),
        };
        let made = self.answered.map(|(at, time)| time.after(now.saturating_since(at)));
        let made_clock_ms = made.map(|made| made.clock_ms);
        let term = made.map_or(0, |made| made.term);
        let report = Some(WorkerReport { worker, progress, made_clock_ms, term });
        let reports = context.meta.ask(questions::Reports(AskReports { report, wakes: false })).await?;
        self.answered = Some((context.clock().now(), LeaderTime { term: reports.term, clock_ms: reports.clock_ms }));
        shared.clock_ms.set(reports.clock_ms);
        if shared.follow_team(&reports.workers) {
            self.listed = None;
        }
        if std::mem::replace(&mut self.wake_count, reports.wake_count) != reports.wake_count {
            shared.tracker.borrow_mut().make_all_due();
            context.changed.notify_waiters();
        }
        let busy_count =
            1 + reports.workers.iter().filter(|worker| worker.is_busy && worker.id != shared.id).count() as u64;
        throttle.set_limit(reports.site.as_ref().map_or(0, |site| site.settings.bandwidth.div_ceil(busy_count)));
        context.note_drill_address(
            reports.site.as_ref().and_then(|site| site.drill.as_ref()).map_or("", |drill| &drill.s3_address),
        );
        shared.site.replace(reports.site.clone());
        Ok(reports.site)
    }
}

fn start_expiry(shared: &Rc<Shared>, site: &SiteRow, id: DatasetId) {
    let is_paired = site.peer.is_some();
    let history_ms = site.settings.history_ms;
    shared.spawn(vec![id], Work::Expiring, Queue::Diffs, move |shared| async move {
        expire(&shared, id, is_paired, history_ms).await?;
        Ok(EXPIRY_PERIOD.min(Duration::from_millis(history_ms / 4).max(PERIOD)))
    });
}

fn look_after(shared: &Rc<Shared>, view: &DatasetView) {
    let row = &view.row;
    let id = view.row.id();
    let attachments = &shared.receiver.attachments;
    if view.is_deleted {
        return;
    }
    let is_idle = attachments.is_idle(id, shared.context().clock().now());
    if row.role_change.is_some() || row.diverged.iter().any(|diverged| diverged.bytes.is_none()) {
        shared.tracker.borrow_mut().hurry(id);
        // Detect a role change that only undoes a half-received diff, which a running transfer does by itself.
        let is_undo = row
            .role_change
            .as_ref()
            .is_some_and(|change| change.role() == Role::Standby && !change.keeps_present && change.back_to == 0);
        let work = if is_undo { Work::Mirroring } else { Work::ChangingRole };
        shared.spawn(vec![id], work, Queue::RoleChanges, move |shared| async move {
            role_changes::finish(&shared.receiver, id).await?;
            shared.context().changed.notify_waiters();
            Ok(Duration::ZERO)
        });
    } else if view.is_open && (row.role() == Role::Fenced || row.is_receiving() && (is_idle || !view.has_live_owner)) {
        // A fenced owner that is cut off from the metadata goes on writing until its journal is sealed.
        let view = view.clone();
        shared.spawn(vec![id], Work::Mirroring, Queue::RoleChanges, move |shared| async move {
            role_changes::close(&shared.receiver, &view).await.map(|()| Duration::ZERO)
        });
    }
}

/// Ends the snapshots that the history or the peer no longer needs, and the dataset itself if nothing is left of it.
async fn expire(shared: &Shared, id: DatasetId, is_paired: bool, history_ms: u64) -> Result<()> {
    let context = shared.context();
    let meta = &shared.context().meta;
    let Some(dataset) = meta.find(id).await? else { return Ok(()) };
    let row = &dataset.view.row;
    let is_over = row
        .retired
        .is_some_and(|retired| row.newest == 0 || dataset.clock_ms >= retired.clock_ms.saturating_add(history_ms));
    if row.diverged.is_empty() && (is_over || dataset.view.is_gone && (!is_paired || row.role() != Role::Primary)) {
        return meta.change_all_pages(SiteChange::Forget(Named { dataset: id.0 })).await;
    }
    let has_expired = |snapshot: &&MirrorSnapshotRow| {
        snapshot.history.is_some_and(|period| {
            let from_arrival = context.platform().injected(InjectedBug::HistoryFromArrival);
            let since_ms = period.replaced_clock_ms.filter(|_| !from_arrival).unwrap_or(period.arrived_clock_ms);
            let age_ms = dataset.clock_ms.saturating_sub(since_ms);
            // A snapshot at which this site was promoted marks a gap in the history, so it must outlast all older
            // snapshots.
            if snapshot.promoted_ms.is_some() {
                age_ms >= history_ms
            } else {
                !history::keeps(period, age_ms, history_ms)
            }
        })
    };
    let history: Vec<u64> = dataset.snapshots.iter().filter(has_expired).map(|snapshot| snapshot.local).collect();
    let offered = dataset.snapshots.iter().filter(|snapshot| snapshot.is_offered && row.role() == Role::Primary);
    let now = Moment { unix_ms: context.clock().unix_ms(), clock_ms: dataset.clock_ms };
    let is_older_than =
        |age_ms: u64| offered.clone().next_back().is_some_and(|last| periods::age_ms(last, now) > age_ms);
    let is_stuck = is_older_than(UNCONFIRMED_MAX_MS);
    let keeps_old_bytes = dataset.view.unchanged_ms.is_none() || offered.clone().count() > 1;
    // An unpaired site keeps the snapshot for the length of the history, because sites that pair again continue from a
    // common snapshot.
    let is_obsolete = !is_paired && is_older_than(history_ms);
    let gives_up = is_obsolete || is_stuck && keeps_old_bytes && meta.is_nearly_full().await?;
    let offered: Vec<u64> = offered.filter(|_| gives_up).map(|snapshot| snapshot.local).collect();
    let name = &dataset.view.name;
    let has_given_up = !offered.is_empty();
    if !history.is_empty() || has_given_up {
        meta.change(SiteChange::Release(Release { dataset: id.0, offered, history })).await?;
    }
    if has_given_up && is_obsolete {
        tracing::info!(
            dataset = name,
            "the snapshots for the former standby are gone; a new pairing compares the data"
        );
    } else if has_given_up {
        tracing::warn!(
            dataset = name,
            "the disks are nearly full, so the mirror's snapshots go; the sites will compare their data"
        );
    }
    Ok(())
}
