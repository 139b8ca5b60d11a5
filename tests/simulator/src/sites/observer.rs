//! Looks at a site's copies all the time, and at everything that it keeps in the end.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use client::object::Objects;
use client::volume::{Volume, VolumeContext};
use mirror::context::SiteContext;
use mirror::operator::status::{self, SiteState};
use platform::clock::Instant;
use proto::bucket_snapshot::CloneBucket;
use proto::site::query::DatasetView;
use proto::site::rows::{DatasetKind, Diverged, Role};
use types::ids::DatasetId;
use types::names::BucketName;

use super::datasets::{ALL, GROUP};
use super::pair::{DatasetSight, Pair, Phase, Sights};
use super::tenant;
use crate::checkers::Checker;
use crate::slots::{self, Fallible, SlotState};

/// How long a standby keeps a snapshot after it is replaced.
pub const HISTORY: Duration = Duration::from_secs(6);
const PERIOD: Duration = Duration::from_millis(700);
/// A tolerance for comparing times, because the clocks run at different speeds.
pub const CLOCK_MARGIN: Duration = Duration::from_millis(300);
const ATTEMPTS: usize = 50;

pub struct Observer<'a> {
    pair: &'a Pair,
    side: usize,
    site: &'a SiteContext,
    objects: &'a Objects,
    volumes: &'a VolumeContext,
    /// When each snapshot was last seen as the newest, by dataset, epoch and number.
    newest_at: RefCell<BTreeMap<(DatasetId, u64, u64), Instant>>,
}

impl<'a> Observer<'a> {
    pub fn new(
        pair: &'a Pair,
        side: usize,
        site: &'a SiteContext,
        objects: &'a Objects,
        volumes: &'a VolumeContext,
    ) -> Observer<'a> {
        Observer { pair, side, site, objects, volumes, newest_at: RefCell::default() }
    }

    pub async fn watch(&self) {
        while self.pair.phase.get() != Phase::Checking {
            if let Err(error) = Box::pin(self.check_copies()).await {
                tracing::debug!(%error, "the copies were not read");
            }
            self.pause().await;
        }
    }

    /// After the clients have stopped: reports what the site holds until both are equal, and then all that it keeps.
    pub async fn finish(&self) {
        while self.pair.phase.get() != Phase::Checking {
            if !self.pair.is_changing_roles.iter().any(|is_changing| is_changing.get()) {
                self.pair.views[self.side].replace(Box::pin(self.views()).await.ok());
            }
            self.pause().await;
        }
        if let Err(error) = Box::pin(self.keep_all()).await {
            self.violated(format!("what it keeps cannot be read: {error}"));
        }
        self.pair.run.machines[self.side].has_read_all.set(true);
    }

    async fn pause(&self) {
        self.volumes.meta.platform().clock().sleep(PERIOD).await;
    }

    fn violated(&self, what: String) {
        self.pair.run.violated(Checker::Sites, format!("at {}: {what}", self.pair.run.machines[self.side].name));
    }

    async fn check_copies(&self) -> Fallible<()> {
        let began = self.pair.run.simulation.now();
        let site = status::state(self.site).await?;
        let was_rolled_back = self.pair.was_rolled_back.get();
        if let Some(progress) = site.progress.iter().find(|progress| progress.is_ahead && !was_rolled_back) {
            self.violated(format!("{} is said to be ahead, although no site has gone back", progress.name));
        }
        if let Some(wrong) = tenant::check_copy(self.site, &site).await? {
            self.violated(wrong);
        }
        let mut states = BTreeMap::new();
        for (index, view) in views_of(&site).filter(|(_, view)| view.row.is_receiving() && view.row.newest != 0) {
            if !was_rolled_back && view.row.transfer.as_ref().is_some_and(|transfer| transfer.base.is_none()) {
                self.violated(format!("{} is copied anew, since the sites have no snapshot in common", view.name));
            }
            self.check_history(view, began).await?;
            let state = self.read_copy(view).await?;
            let mut ledger = self.pair.ledgers[index].borrow_mut();
            ledger.note_mirrored(self.side, &state);
            if !ledger.has_had(&state) {
                self.violated(format!("{} has a state that no primary had: {state:?}", view.name));
            }
            states.insert(index, state);
        }
        if let [Some(data), Some(log)] = GROUP.map(|index| states.get(&index).cloned()) {
            let is_empty = data.iter().chain(&log).all(Option::is_none);
            if !is_empty && !self.pair.group_states.borrow().contains(&[data.clone(), log.clone()]) {
                tracing::info!(datasets = ?site.datasets, "the copies of a group that is torn");
                self.violated(format!("the group has states that it never had together: {data:?} and {log:?}"));
            }
        }
        self.check_lags().await
    }

    /// Each lag is compared with the copy of the same status, because a rejoin takes a copy back.
    async fn check_lags(&self) -> Fallible<()> {
        let began = self.pair.run.simulation.now();
        let site = status::state(self.site).await?;
        for (index, view) in views_of(&site).filter(|(_, view)| view.row.is_receiving() && view.row.newest != 0) {
            let progress = site.progress_of(view.row.id).filter(|progress| progress.role() == Role::Standby);
            let Some(lag_ms) = progress.and_then(|progress| progress.lag_ms) else { continue };
            let due = Instant(began.0.saturating_sub((Duration::from_millis(lag_ms) + CLOCK_MARGIN).as_nanos() as u64));
            let state = self.read_copy(view).await?;
            if let Some(write) = self.pair.ledgers[index].borrow().lacking(&state, view.row.epoch, due) {
                tracing::info!(?view, ?state, "the copy that is behind its lag");
                self.violated(format!("{} lacks write {write}, which is older than its lag of {lag_ms} ms", view.name));
            }
        }
        Ok(())
    }

    async fn check_history(&self, view: &DatasetView, seen: Instant) -> Fallible<()> {
        let id = view.row.id();
        let epoch = view.row.epoch;
        // A snapshot's retention begins at the timestamp of the commit that replaces it. Once a transfer is received,
        // that timestamp may be assigned long before a stalled site applies the commit, so the snapshot is not recorded
        // as the newest then.
        if view.row.transfer.as_ref().is_none_or(|transfer| transfer.received.is_none()) {
            self.newest_at.borrow_mut().insert((id, epoch, view.row.newest), seen);
        }
        let Some((row, kept)) = status::history(self.site, id).await? else { return Ok(()) };
        let now = self.pair.run.simulation.now();
        let mut newest_at = self.newest_at.borrow_mut();
        newest_at.retain(|_, at| now + CLOCK_MARGIN < *at + HISTORY);
        let mut recent = newest_at.range((id, epoch, 0)..=(id, epoch, u64::MAX)).map(|((_, _, local), _)| *local);
        if let Some(local) =
            recent.find(|local| row.epoch == epoch && kept.iter().all(|snapshot| snapshot.local != *local))
        {
            self.violated(format!("snapshot {local} of {} has left the history before its time", view.name));
        }
        Ok(())
    }

    /// The state of the snapshot that was the newest in `view`.
    async fn read_copy(&self, view: &DatasetView) -> Fallible<SlotState> {
        if view.row.kind() == DatasetKind::Volume {
            return slots::read_snapshot(self.volumes, view.row.volume(), view.row.newest).await;
        }
        let state = slots::read_bucket(self.objects, &view.name).await?;
        let later = status::state(self.site).await?;
        let is_same = |now: &DatasetView| {
            now.row.is_receiving() && (now.row.epoch, now.row.newest) == (view.row.epoch, view.row.newest)
        };
        if later.view_of(view.row.id).is_some_and(is_same) {
            Ok(state)
        } else {
            Err("a later snapshot has arrived".into())
        }
    }

    async fn views(&self) -> Fallible<Sights> {
        let site = status::state(self.site).await?;
        let mut views = Sights::new();
        for view in views_of(&site).map(|(_, view)| view).chain(tenant::view_of(&site)) {
            if view.row.role_change.is_some() {
                return Err("it changes its role".into());
            }
            let lacks_bytes =
                (view.row.newest == 0 || !view.row.unreadable.is_empty()) && view.row.role() == Role::Standby;
            let state = match (view.row.role(), view.row.kind()) {
                // Such a copy cannot be read and is not well. The operator must still see its role, to fail over.
                (Role::Standby, _) if lacks_bytes => SlotState::new(),
                (Role::Standby, _) => self.read_copy(view).await?,
                (Role::Primary, DatasetKind::Volume) => {
                    let volume = Volume::attach(self.volumes, &view.name, true, None).await?;
                    let state = slots::read_attached(&volume).await?;
                    volume.detach().await.map(|()| state)?
                }
                (Role::Primary, _) => slots::read_bucket(self.objects, &view.name).await?,
                (Role::Demoted | Role::Fenced, _) => SlotState::new(),
            };
            let progress = site.progress_of(view.row.id);
            let is_well = progress.is_some_and(|progress| {
                !progress.is_ahead && progress.unreadable_count == 0 && progress.problem.is_empty()
            });
            let is_well = is_well && !lacks_bytes && (view.name != tenant::BUCKET || tenant::has_expired(&state));
            let trouble = (!is_well).then(|| format!("{progress:?}"));
            views.insert(
                view.name.clone(),
                DatasetSight { role: view.row.role(), epoch: view.row.epoch, state, trouble },
            );
        }
        Ok(views)
    }

    async fn keep_all(&self) -> Fallible<()> {
        let site = status::state(self.site).await?;
        let views = self.views().await?;
        for (index, view) in views_of(&site) {
            let sight = views.get(&view.name).ok_or("a dataset has gone")?;
            self.pair.ledgers[index].borrow_mut().keep(&sight.state);
            for diverged in &view.row.diverged {
                if !self.pair.shape.has_failovers && !self.pair.was_rolled_back.get() {
                    self.violated(format!("{} has diverged without a failover", view.name));
                }
                let state = self.read_diverged(view, diverged).await?;
                self.pair.ledgers[index].borrow_mut().keep(&state);
            }
        }
        if views_of(&site).any(|(_, view)| view.row.is_receiving()) { self.verify().await } else { Ok(()) }
    }

    async fn read_diverged(&self, view: &DatasetView, diverged: &Diverged) -> Fallible<SlotState> {
        if view.row.kind() == DatasetKind::Volume {
            return slots::read_snapshot(self.volumes, view.row.volume(), diverged.local).await;
        }
        let name = format!("{}-{}-at-{}", view.name, diverged.snapshot_name(), self.side);
        let generation = self.objects.bucket(&BucketName::new(&view.name)?).await?.generation;
        let clone = CloneBucket {
            source: view.row.local,
            generation,
            snapshot: Some(diverged.snapshot_name()),
            name: name.clone(),
            ..CloneBucket::default()
        };
        self.objects.begin_clone(clone).await?;
        for _ in 0..ATTEMPTS {
            if self.objects.clones().await?.is_empty() {
                break;
            }
            self.pause().await;
        }
        slots::read_bucket(self.objects, &name).await
    }

    async fn verify(&self) -> Fallible<()> {
        for outcome in status::verify(self.site, &[], false, false).await? {
            // The operator gives every other dataset a primary again after a rollback.
            let may_lack_primary = outcome.name == "accounts" && self.pair.was_rolled_back.get();
            // The other site's observer may have made such a clone only a moment ago.
            let may_be_new = outcome.name.contains("-diverged-");
            if let Some(obstacle) = outcome.obstacle.filter(|_| !may_lack_primary && !may_be_new) {
                return Err(format!("{} is not verified: {obstacle}", outcome.name).into());
            }
        }
        for _ in 0..ATTEMPTS {
            self.pause().await;
            let site = status::state(self.site).await?;
            if let Some(view) = site.datasets.iter().find(|view| view.row.verification.difference_count > 0) {
                return Err(format!("a verification finds that {} differs", view.name).into());
            }
            if site.datasets.iter().all(|view| !view.row.verification.is_due()) {
                return Ok(());
            }
        }
        Err("a verification does not end".into())
    }
}

/// Returns the site's datasets with their indexes in [`ALL`], in that order.
fn views_of(site: &SiteState) -> impl Iterator<Item = (usize, &DatasetView)> {
    ALL.iter().enumerate().filter_map(|(index, slots)| {
        Some((index, site.datasets.iter().find(|view| view.name == slots.name && view.row.kind() == slots.kind)?))
    })
}
