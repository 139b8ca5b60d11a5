//! Decides which of a node's controllers for one volume are optimized.
//!
//! While one of them waits, the node tries to attach the volume, without force. It detaches it after the last one is drained, so that a
//! host that has lost only this node gets another.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use client::volume::{AttachOptions, Ownership, VolumeError, named};
use platform::injected::InjectedBug;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::ask;
use proto::export::VolumeTarget;
use proto::volume::{AskWatch, VolumeRow};
use tokio::sync::Notify;

use super::command::Connect;
use super::controller::{Controller, Subsystem};
use crate::exported::open_snapshot;
use crate::lease::{Lease, VolumeLease};
use crate::registry::Registry;

/// Each node has a range of controller ids of this size.
pub(super) const IDS_OF_NODE: u16 = 16;
const PERIOD: Duration = Duration::from_millis(500);
/// How long controllers wait for a re-attach. After that the host is better off at another node.
const REATTACH_PATIENCE: Duration = Duration::from_secs(2);
/// A node whose commands hang for this long checks that it is not cut off from the cluster.
const STALL: Duration = Duration::from_secs(3);
/// A revision that no volume row has, so a watch for changes since it returns at once.
const NO_REVISION: u64 = u64::MAX;

/// The controllers of one reactor. Cheap to clone.
#[derive(Clone)]
pub(super) struct Arbiters {
    pub registry: Registry,
    volumes: Rc<RefCell<BTreeMap<VolumeKey, Rc<Controllers>>>>,
    last_id: Rc<Cell<u16>>,
}

/// The name of a volume or snapshot, with its volume number and snapshot number. The numbers are needed because a name
/// can be reused.
type VolumeKey = (String, u64, u64);

fn key_of(Subsystem { name, target, .. }: &Subsystem) -> VolumeKey {
    (name.clone(), target.volume, target.snapshot)
}

#[derive(Default)]
struct Controllers {
    /// Oldest first.
    all: RefCell<Vec<Rc<Controller>>>,
    news: Rc<Notify>,
}

impl Arbiters {
    pub(super) fn new(registry: Registry) -> Arbiters {
        Arbiters { registry, volumes: Rc::default(), last_id: Rc::default() }
    }

    fn of_export(&self, subsystem: &Subsystem) -> Vec<Rc<Controller>> {
        let mut all =
            self.volumes.borrow().get(&key_of(subsystem)).map(|one| one.all.borrow().clone()).unwrap_or_default();
        all.retain(|controller| controller.subsystem.export.id == subsystem.export.id);
        all
    }

    /// Picks an id for a new controller from this node's range, which begins at `first_id`. If all ids are in use, it
    /// reuses one that only other hosts have, which is safe because no host sees another host's controllers.
    pub(super) fn free_id(&self, subsystem: &Subsystem, host: &str, first_id: u16) -> Option<u16> {
        let others = self.of_export(subsystem);
        // Ids are handed out round-robin, so that a late queue of a closed controller does not join a new controller.
        let last = self.last_id.replace((self.last_id.get() + 1) % IDS_OF_NODE);
        let mut ids = (1..=IDS_OF_NODE).map(|step| first_id + (last + step) % IDS_OF_NODE);
        let unused = ids.clone().find(|id| others.iter().all(|other| other.id != *id));
        unused.or_else(|| ids.find(|id| others.iter().all(|other| other.id != *id || other.connect.host != host)))
    }

    pub(super) fn find(&self, subsystem: &Subsystem, host: &str, id: u16) -> Option<Rc<Controller>> {
        self.of_export(subsystem).into_iter().find(|one| one.id == id && one.connect.host == host && !one.is_closed())
    }

    /// Adds an inaccessible controller. The caller closes it in the end.
    pub(super) fn add(&self, id: u16, subsystem: Subsystem, connect: Connect) -> Rc<Controller> {
        let platform = self.registry.meta().platform();
        let key = key_of(&subsystem);
        let target = subsystem.target;
        let mut volumes = self.volumes.borrow_mut();
        let controllers = volumes.entry(key.clone()).or_insert_with(|| {
            let controllers = Rc::<Controllers>::default();
            let arbiters = self.clone();
            let name = key.0.clone();
            let arbiter =
                Arbiter { arbiters, name, target, controllers: Rc::clone(&controllers), revision: NO_REVISION };
            platform.spawn_worker(arbiter).detach();
            controllers
        });
        let controller = Rc::new(Controller::new(platform, id, subsystem, connect, Rc::clone(&controllers.news)));
        controllers.all.borrow_mut().push(Rc::clone(&controller));
        controllers.news.notify_one();
        controller
    }
}

/// Runs for as long as its volume has controllers here.
struct Arbiter {
    arbiters: Arbiters,
    name: String,
    target: VolumeTarget,
    controllers: Rc<Controllers>,
    /// The revision of the last volume row that showed another owner.
    revision: u64,
}

/// What came of trying to get the volume.
enum Attempt {
    Got(Lease),
    OwnedElsewhere,
    /// The controllers have changed meanwhile.
    Interrupted,
}

impl Arbiter {
    fn registry(&self) -> &Registry {
        &self.arbiters.registry
    }

    fn controllers(&self) -> Vec<Rc<Controller>> {
        self.controllers.all.borrow().clone()
    }

    /// Whether `controller` can become optimized next: it is inaccessible, and no other controller of its host could
    /// still write.
    fn is_next(&self, controller: &Controller) -> bool {
        let has_former =
            self.controllers.all.borrow().iter().any(|one| one.is_path_beside(controller) && one.has_volume());
        let ignores_former = controller.platform.injected(InjectedBug::FormerControllerIgnored);
        !controller.is_closed() && !controller.has_volume() && (!has_former || ignores_former)
    }

    /// Closes the controllers whose attachment has ended, and tells the rest the volume's size.
    async fn check_optimized(&self) {
        let clock = self.registry().meta().platform().clock();
        for controller in self.controllers() {
            let Some(held) = controller.lease().and_then(|lease| lease.volume().cloned()) else { continue };
            let is_lost = if held.attachment.volume().ended().is_some() {
                !clock.timeout(REATTACH_PATIENCE, held.attachment.is_alive()).await.unwrap_or(false)
            } else if controller.stalled_for(clock.now()) >= STALL {
                !clock
                    .timeout(REATTACH_PATIENCE, named(self.registry().meta(), &self.name))
                    .await
                    .is_ok_and(|row| row.is_ok())
            } else {
                false
            };
            if is_lost {
                controller.lose_volume();
            } else {
                self.set_size(held.attachment.volume().size());
            }
        }
    }

    fn set_size(&self, size: u64) {
        self.controllers().iter().for_each(|controller| controller.set_size(size));
    }

    async fn get_volume(&mut self, export: u64) -> Result<Attempt, VolumeError> {
        let registry = self.registry().clone();
        let revision = std::mem::replace(&mut self.revision, NO_REVISION);
        if self.target.snapshot != 0 {
            return open_snapshot(&registry, &self.name, self.target).await.map(Attempt::Got);
        }
        if let Some(held) = registry.attached(&self.name).await {
            return self.admit(held, export).await;
        }
        let watching =
            registry.meta().query(ask::WatchVolume(AskWatch { name: self.name.clone(), revision, progress: None }));
        let rows = tokio::select! {
            biased;
            () = self.controllers.news.notified() => return Ok(Attempt::Interrupted),
            rows = watching => rows.map_err(|error| VolumeError::Unavailable(error.to_string()))?,
        };
        let row = rows.into_iter().find(|row| row.id == self.target.volume).ok_or_else(VolumeError::no_export)?;
        self.set_size(row.size);
        if row.is_held_back || row.is_in_use() && !row.has_silent_owner && row.owner != registry.owner() {
            self.revision = row.revision;
            return Ok(Attempt::OwnedElsewhere);
        }
        self.admit(self.attach(&row, export).await?, export).await
    }

    async fn attach(&self, row: &VolumeRow, export: u64) -> Result<Rc<VolumeLease>, VolumeError> {
        let registry = self.registry();
        // With `since`, only one of the nodes that try this gets the volume.
        // An earlier process of this node may not have waited out the read lease of its predecessor, and `since` would skip that.
        let is_own = row.has_owner() && row.owner == registry.owner();
        let since = (!is_own).then_some(Ownership { volume: row.id(), epoch: row.epoch });
        let options = AttachOptions { since, patience: Duration::ZERO, export, ..AttachOptions::default() };
        let held = registry.attach(&self.name, options).await?;
        registry.await_clients_of(row, &held);
        Ok(held)
    }

    async fn admit(&self, held: Rc<VolumeLease>, export: u64) -> Result<Attempt, VolumeError> {
        held.attachment.volume().admit_export(export).await?;
        self.registry().admit(&held).await?;
        Ok(Attempt::Got(Lease::of_volume(held)))
    }

    /// Tries to get the volume for the controller whose turn it is.
    async fn serve(&mut self, next: &Controller) -> Result<(), VolumeError> {
        let attempt = self.get_volume(next.subsystem.export.id).await;
        match &attempt {
            Ok(Attempt::Interrupted) => return Ok(()),
            Ok(Attempt::Got(lease)) if self.is_next(next) => {
                tracing::info!(volume = self.name, controller = next.id, "an NVMe controller is optimized");
                next.optimize(lease.clone());
            }
            Ok(Attempt::Got(_)) => {}
            Ok(Attempt::OwnedElsewhere) => self.controllers().iter().for_each(|one| one.judged.begin()),
            // Closing makes the host reconnect, which finds the volume again if it was only renamed.
            Err(VolumeError::NotFound(why)) => next.close(why),
            Err(_) => {}
        }
        next.judged.begin();
        attempt.map(drop)
    }
}

impl Worker for Arbiter {
    fn name(&self) -> String {
        "nvme-paths".into()
    }

    fn state(&self) -> String {
        let all = self.controllers.all.borrow();
        format!(
            "{}: {} of {} controllers are optimized",
            self.name,
            all.iter().filter(|one| one.lease().is_some()).count(),
            all.len()
        )
    }

    async fn step(&mut self) -> StepResult {
        self.controllers.all.borrow_mut().retain(|one| !one.is_closed() || one.has_volume());
        if self.controllers.all.borrow().is_empty() {
            self.arbiters.volumes.borrow_mut().remove(&(self.name.clone(), self.target.volume, self.target.snapshot));
            self.registry().release(&self.name).await;
            return Ok(Next::Done);
        }
        self.check_optimized().await;
        let mut result = Ok(Next::Now);
        match self.controllers().into_iter().find(|controller| self.is_next(controller)) {
            Some(next) => {
                let Err(error) = self.serve(&next).await else { return result };
                result =
                    Err(Problem::new("the volume is not attached for its host", error, Duration::ZERO)
                        .without_backoff());
            }
            None => self.controllers().iter().for_each(|one| one.judged.begin()),
        }
        let _ = self.registry().meta().platform().clock().timeout(PERIOD, self.controllers.news.notified()).await;
        result
    }
}
