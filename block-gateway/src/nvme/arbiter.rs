//! Decides which of a node's controllers for one volume are optimized.
//!
//! While one of them waits, the node tries to attach the volume, without force. It detaches it after the last one is drained, so that a
//! host that has lost only this node gets another. It also leaves the volume to the nodes that `preference` puts before it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use client::volume::{AttachOptions, NO_REVISION, Ownership, VolumeError, named};
use platform::injected::InjectedBug;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::ask;
use proto::export::{VolumeTarget, host_number};
use proto::node_paths::NodePaths;
use proto::volume::{AskWatch, VolumeRow};
use tokio::sync::Notify;

use super::command::Connect;
use super::controller::{Controller, Subsystem};
use super::preference::Preference;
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
            let arbiter = Arbiter {
                arbiters,
                name,
                target,
                controllers: Rc::clone(&controllers),
                revision: NO_REVISION,
                preference: Preference::default(),
            };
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
    /// The revision of the last volume row by which the volume was left to another node.
    revision: u64,
    preference: Preference,
}

/// What came of trying to get the volume.
enum Attempt {
    Got(Lease),
    LeftToOthers,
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

    fn own_paths(&self) -> NodePaths {
        let open = self.controllers().into_iter().filter(|one| !one.is_closed());
        let hosts = BTreeSet::from_iter(open.map(|one| host_number(one.subsystem.export.id, &one.connect.host)));
        let is_slow = self.registry().meta().is_machine_slow();
        NodePaths { node: self.registry().owner().to_owned(), hosts: Vec::from_iter(hosts), is_slow }
    }

    fn may_take(&mut self, row: &VolumeRow) -> bool {
        if row.is_held_back || row.is_in_use() && !row.has_silent_owner {
            self.preference.note_owned();
            return !row.is_held_back && row.owner == self.registry().owner();
        }
        let own = self.own_paths();
        let now = self.registry().meta().platform().clock().now();
        self.preference.may_take(&own, &row.paths, &row.owner, now)
    }

    /// Hands the volume over if all its clients can go on at a better node. An NBD client of this node cannot.
    async fn leave_to_better_node(&mut self) {
        let Some(held) = self.controllers().iter().find_map(|one| one.lease()?.volume().cloned()) else { return };
        let registry = self.registry().clone();
        let own = self.own_paths();
        let paths = held.attachment.volume().paths();
        let successors = self.preference.successors(&own, &paths, registry.meta().platform().clock().now());
        if successors.is_empty() {
            return;
        }
        let close_clients = || {
            let mut optimized = self.controllers();
            optimized.retain(|one| {
                one.lease().is_some_and(|lease| lease.volume().is_some_and(|its| Rc::ptr_eq(its, &held)))
            });
            let links = registry.links().of(&held);
            // Each client holds one reference, and so does this function.
            let may_leave = Rc::strong_count(&held) == optimized.len() + links.len() + 1
                && links.iter().all(|link| link.may_take() && successors.contains(&link.node.as_str()));
            if may_leave {
                tracing::info!(volume = self.name, ?successors, own.is_slow, "volume is handed over to a better node");
                optimized.iter().for_each(|one| one.close("its volume is handed over"));
                links.iter().for_each(|link| registry.links().close(link));
            }
            may_leave
        };
        registry.hand_over(&held, close_clients).await;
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
        if !self.may_take(&row) {
            self.revision = row.revision;
            return Ok(Attempt::LeftToOthers);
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
                self.preference.note_owned();
            }
            Ok(Attempt::Got(_)) => {}
            Ok(Attempt::LeftToOthers) => self.controllers().iter().for_each(|one| one.judged.begin()),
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
        self.leave_to_better_node().await;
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
