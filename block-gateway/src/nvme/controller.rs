//! One path of one host to a subsystem: whether it may use the volume, and what it has running there.
//!
//! ```text
//! inaccessible -> optimized -> closed -> drained
//! ```
//!
//! It never goes back. Commands that the host has given up on may still wait in its sockets, so a controller that loses the volume is closed.
//! A reset or a shutdown deletes its I/O queues for the same reason: their commands are refused, also once it is enabled again.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use client::exports::connections::Connection;
use client::tenants::registry::HostMeter;
use platform::Platform;
use platform::clock::Instant;
use platform::injected::InjectedBug;
use platform::stop::Stop;
use proto::export::{ExportRow, NvmePath, VolumeTarget};
use tokio::sync::Notify;
use types::ids::ClusterId;

use super::command::{Connect, IO_QUEUES_MAX};
use super::configuration::Configuration;
use super::events::{Events, Notice};
use super::health::Counters;
use crate::lease::{DrainGuard, Lease};

/// The keep-alive timeout for a host that asks for none. Without it a dead host would keep the volume from moving to
/// another node.
const KEEP_ALIVE_DEFAULT: Duration = Duration::from_secs(30);
const KEEP_ALIVE_CHECK: Duration = Duration::from_millis(500);

/// An export, as a node has found it for a host.
#[derive(Clone)]
pub(super) struct Subsystem {
    pub cluster: ClusterId,
    pub export: ExportRow,
    pub target: VolumeTarget,
    /// The name of the volume or snapshot.
    pub name: String,
    /// Its allocated bytes, as of its last checkpoint.
    pub used: u64,
    pub meter: HostMeter,
}

pub(super) struct Controller {
    pub platform: Platform,
    pub id: u16,
    pub subsystem: Subsystem,
    /// The Connect command that created the controller's admin queue.
    pub connect: Connect,
    pub events: Events,
    pub keep_alive: Cell<Duration>,
    pub counters: Cell<Counters>,
    /// The number of I/O queues that the host has asked for.
    pub queue_count: Cell<u16>,
    /// A command has arrived since the last check.
    pub is_heard: Cell<bool>,
    /// Signalled once the node has tried to attach the volume for this controller.
    pub judged: Stop,
    size: Cell<u64>,
    /// Present from when it is optimized until it is drained. Its commands share it, so it counts as one client of the volume.
    lease: RefCell<Option<Rc<Lease>>>,
    closed: Stop,
    /// The I/O queues that are connected or have commands running.
    queues: RefCell<BTreeSet<u16>>,
    configuration: Cell<Configuration>,
    /// How often the host has reset it or shut it down.
    reset_count: Cell<u64>,
    /// Commands from before the last reset or shutdown are still running.
    is_resetting: Cell<bool>,
    running: Cell<usize>,
    /// The time at which commands were first seen running with none having completed since. It is used to detect a
    /// stall.
    waiting_since: Cell<Option<Instant>>,
    drain_guard: RefCell<Option<DrainGuard>>,
    report: RefCell<Option<Rc<Connection>>>,
    /// Wakes the arbiter.
    news: Rc<Notify>,
}

/// Held by a command while it may use the volume.
pub(super) struct RunningCommand<'a>(&'a Controller);

/// Keeps the number of an I/O queue from being used again.
pub(super) struct QueueNumber {
    controller: Rc<Controller>,
    queue: u16,
    /// That of the controller when the queue was connected.
    reset_count: u64,
}

impl Controller {
    pub(super) fn new(
        platform: &Platform,
        id: u16,
        subsystem: Subsystem,
        connect: Connect,
        news: Rc<Notify>,
    ) -> Controller {
        Controller {
            platform: platform.clone(),
            id,
            subsystem,
            keep_alive: Cell::new(connect.keep_alive),
            connect,
            events: Events::default(),
            counters: Cell::default(),
            queue_count: Cell::new(IO_QUEUES_MAX),
            configuration: Cell::default(),
            reset_count: Cell::new(0),
            is_resetting: Cell::new(false),
            is_heard: Cell::new(false),
            judged: Stop::default(),
            size: Cell::new(0),
            lease: RefCell::default(),
            closed: Stop::default(),
            queues: RefCell::default(),
            running: Cell::new(0),
            waiting_since: Cell::new(None),
            drain_guard: RefCell::default(),
            report: RefCell::default(),
            news,
        }
    }

    /// Whether both controllers are paths of the same host to the same export, so that the host fails over between
    /// them.
    pub(super) fn is_path_beside(&self, other: &Controller) -> bool {
        self.subsystem.export.id == other.subsystem.export.id
            && (self.is_for_one_host() || self.connect.host == other.connect.host)
    }

    /// Then each of its queues is connected at most once after a reset, so that no intruder can add one.
    pub(super) fn is_for_one_host(&self) -> bool {
        !self.subsystem.export.holder.is_empty()
    }

    pub(super) fn configuration(&self) -> Configuration {
        self.configuration.get()
    }

    pub(super) fn configure(&self, next: Configuration) {
        if self.configuration.replace(next).takes_commands() && !next.takes_commands() {
            self.reset_count.update(|count| count + 1);
            self.is_resetting.set(self.running.get() > 0);
            self.queues.take();
            self.events.drop_requests();
            self.events.enable(0);
        }
    }

    pub(super) fn status(&self) -> u32 {
        self.configuration().status(self.is_resetting.get())
    }

    /// Sets the connection record through which the controller's state is reported until it is closed.
    pub(super) fn report_to(&self, connection: Rc<Connection>) {
        self.report.replace(Some(connection));
        self.report_state();
    }

    fn report_state(&self) {
        if let Some(report) = &*self.report.borrow() {
            report.set_path(NvmePath { host: self.connect.host.clone(), is_optimized: self.has_volume() });
        }
    }

    pub(super) fn size(&self) -> u64 {
        self.size.get()
    }

    /// Sets the volume size, and notifies the host if it has changed. Inaccessible controllers do so too, because Linux
    /// does not use a path whose size differs from that of the other paths.
    pub(super) fn set_size(&self, size: u64) {
        if ![0, size].contains(&self.size.replace(size)) {
            self.events.raise(Notice::SizeChanged);
        }
    }

    /// Whether it is optimized, or closed and not yet drained.
    pub(super) fn has_volume(&self) -> bool {
        self.lease.borrow().is_some()
    }

    /// `None` unless it is optimized.
    pub(super) fn lease(&self) -> Option<Rc<Lease>> {
        self.lease.borrow().clone().filter(|_| !self.is_closed())
    }

    pub(super) fn optimize(&self, lease: Lease) {
        self.set_size(lease.device().size());
        self.lease.replace(Some(Rc::new(lease)));
        self.report_state();
        self.events.raise(Notice::PathChanged);
    }

    /// Called when this node has lost the volume, or may have lost it.
    pub(super) fn lose_volume(&self) {
        if self.platform.injected(InjectedBug::ControllerOutlivesOwnership) {
            self.lease.take();
        } else {
            self.close("this node cannot serve its volume");
        }
    }

    /// Ends all its connections. Commands that use the volume run to their end, and no other begins.
    pub(super) fn close(&self, why: &str) {
        if self.is_closed() {
            return;
        }
        tracing::info!(volume = self.subsystem.name, controller = self.id, why, "an NVMe controller is closed");
        let guard = self.lease().and_then(|lease| Some(lease.volume()?.leave()));
        self.drain_guard.replace(guard);
        self.closed.begin();
        self.report.take();
        self.events.drop_requests();
        self.release_if_drained();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.is_begun()
    }

    pub(super) async fn closed(&self) {
        self.closed.begun().await;
    }

    fn release_if_drained(&self) {
        if self.running.get() == 0 && self.is_closed() {
            self.drain_guard.take();
            self.lease.take();
            self.news.notify_one();
        }
    }

    pub(super) fn begin_command(&self) -> RunningCommand<'_> {
        self.running.set(self.running.get() + 1);
        RunningCommand(self)
    }

    /// For how long callers have seen commands running and none ending.
    pub(super) fn stalled_for(&self, now: Instant) -> Duration {
        let since = self.waiting_since.get().or((self.running.get() > 0).then_some(now));
        self.waiting_since.set(since);
        since.map_or(Duration::ZERO, |since| now.saturating_since(since))
    }

    /// `None` unless the controller is enabled, and while a deleted queue or an earlier one of that number could still write.
    pub(super) fn take_queue_number(self: &Rc<Controller>, queue: u16) -> Option<QueueNumber> {
        let is_ready = self.configuration().takes_commands() && !self.is_resetting.get();
        let is_free = is_ready && queue <= self.queue_count.get() && self.queues.borrow_mut().insert(queue);
        is_free.then(|| QueueNumber { controller: Rc::clone(self), queue, reset_count: self.reset_count.get() })
    }

    /// Returns when the host has sent nothing for its keep-alive timeout. It counts checks instead of measuring time,
    /// so that a stall of this process is not mistaken for a silent host.
    pub(super) async fn silent(&self) {
        let mut silence = Duration::ZERO;
        loop {
            self.platform.clock().sleep(KEEP_ALIVE_CHECK).await;
            silence = if self.is_heard.take() { Duration::ZERO } else { silence + KEEP_ALIVE_CHECK };
            if silence >= Some(self.keep_alive.get()).filter(|asked| !asked.is_zero()).unwrap_or(KEEP_ALIVE_DEFAULT) {
                return;
            }
        }
    }
}

impl Drop for RunningCommand<'_> {
    fn drop(&mut self) {
        self.0.running.set(self.0.running.get() - 1);
        if self.0.running.get() == 0 {
            self.0.is_resetting.set(false);
        }
        self.0.waiting_since.set(None);
        self.0.release_if_drained();
    }
}

impl QueueNumber {
    /// Whether the controller was reset or shut down since the queue was connected.
    pub(super) fn is_deleted(&self) -> bool {
        self.reset_count != self.controller.reset_count.get()
    }
}

impl Drop for QueueNumber {
    fn drop(&mut self) {
        if !self.is_deleted() && !self.controller.is_for_one_host() {
            self.controller.queues.borrow_mut().remove(&self.queue);
        }
    }
}
