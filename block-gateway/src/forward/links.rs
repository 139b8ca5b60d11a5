//! The owner's end of the links: which clients of other nodes use its volumes, and whether those nodes still run.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use client::volume::VolumeError;
use platform::worker::{Next, Worker};
use proto::forward::KeepAlive;
use tokio::sync::Notify;

use super::KEEP_ALIVE_HOLD;
use crate::lease::{DrainGuard, VolumeLease};

/// How long a new client waits for a silent link, which is then expelled. As long as for a silent owner.
const ROLL_CALL: Duration = Duration::from_secs(3);
/// Links are checked at this interval. Checks are counted instead of time, so that a stalled owner expels nobody.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
const SILENT_CHECKS_MAX: u32 = 10;
/// A volume is handed over after so many checks at which all its clients were those of one other node.
const CHECKS_BEFORE_HAND_OVER: u32 = 3;

/// The links of one reactor, by their numbers.
#[derive(Default)]
pub(crate) struct Links {
    open: RefCell<BTreeMap<u64, Rc<Link>>>,
    roll_call: Cell<u64>,
    /// A roll call has begun or was answered, or a link was closed.
    news: Notify,
}

/// One generation of a link.
pub(super) struct Link {
    number: u64,
    node: String,
    pub held: Rc<VolumeLease>,
    pub generation: u64,
    /// The last roll call that it has answered.
    answered: Cell<u64>,
    silent_checks: Cell<u32>,
    /// Held by the changes that are running; [`Link::running_change`] starts one.
    changes: RefCell<Weak<RunningChanges>>,
    /// Present while its client has disconnected with changes in flight.
    draining: RefCell<Option<DrainGuard>>,
}

/// Shared by the running changes of a link.
#[derive(Default)]
pub(super) struct RunningChanges {
    /// Set when the link is closed, so that nobody writes before these changes have finished.
    guard: Cell<Option<DrainGuard>>,
}

impl Link {
    /// Hold the result until the change has finished.
    pub(super) fn running_change(&self) -> Rc<RunningChanges> {
        let running = self.changes.borrow().upgrade().unwrap_or_default();
        *self.changes.borrow_mut() = Rc::downgrade(&running);
        running
    }

    fn end(&self) {
        if let Some(running) = self.changes.take().upgrade() {
            running.guard.set(Some(self.held.leave()));
        }
        self.draining.take();
    }
}

impl Links {
    pub(super) fn get(&self, number: u64) -> Option<Rc<Link>> {
        self.open.borrow().get(&number).cloned()
    }

    pub(super) fn roll_call(&self) -> u64 {
        self.roll_call.get()
    }

    /// Opens a link, or takes it to a higher generation. `None` if it has a higher one already.
    pub(super) fn open(&self, held: Rc<VolumeLease>, node: &str, number: u64, generation: u64) -> Option<Rc<Link>> {
        let earlier = self.get(number);
        if earlier.as_ref().is_some_and(|earlier| earlier.generation > generation) {
            return None;
        }
        earlier.inspect(|earlier| self.close(earlier));
        let platform = held.registry.meta().platform().clone();
        let link = Rc::new(Link {
            number,
            node: node.to_owned(),
            held,
            generation,
            // This call may have been delayed, so it answers no roll call.
            answered: Cell::new(0),
            silent_checks: Cell::new(0),
            changes: RefCell::default(),
            draining: RefCell::default(),
        });
        self.open.borrow_mut().insert(number, Rc::clone(&link));
        platform.spawn_worker(LinkWatch { link: Rc::downgrade(&link), checks_alone: 0 });
        Some(link)
    }

    pub(super) fn is_open(&self, link: &Rc<Link>) -> bool {
        self.get(link.number).is_some_and(|open| Rc::ptr_eq(&open, link))
    }

    pub(super) fn close(&self, link: &Link) {
        self.open.borrow_mut().remove(&link.number);
        link.end();
        self.news.notify_waiters();
    }

    pub(crate) fn close_all(&self) {
        self.open.take().values().for_each(|link| self.close(link));
    }

    /// Notes a keep-alive, and returns when there is news for its node or the hold is over.
    pub(super) async fn keep_alive(&self, link: &Rc<Link>, heard: KeepAlive) {
        link.silent_checks.set(0);
        link.answered.set(link.answered.get().max(heard.roll_call));
        link.draining.replace(heard.is_draining.then(|| link.held.leave()));
        self.news.notify_waiters();
        let has_news = || heard.roll_call != self.roll_call.get() || !self.is_open(link);
        self.wait_until(&link.held, KEEP_ALIVE_HOLD, has_news).await;
    }

    /// Lets a new client in, of this node or another. It may be one that has given up on another connection, so its
    /// earlier writes must have finished or be fenced when this returns.
    ///
    /// # Errors
    /// This process has lost the volume.
    pub(super) async fn admit(&self, held: &Rc<VolumeLease>) -> Result<(), VolumeError> {
        // Clients of the last owner that waited for the attach resume first.
        held.registry.attached(&held.name).await;
        let attachment = &held.attachment;
        if let Some(first) = attachment.succession.admits_from.get() {
            held.registry.meta().platform().clock().sleep_until(first).await;
        }
        loop {
            self.call_roll(held).await;
            if attachment.succession.admit(attachment.volume().epoch()) {
                break;
            }
            attachment.raise_epoch().await?;
        }
        held.settled().await;
        Ok(())
    }

    /// Waits until each link of a volume has shown that its node runs, and expels those that do not in time.
    async fn call_roll(&self, held: &Rc<VolumeLease>) {
        let roll_call = self.roll_call.get() + 1;
        let silent = || self.of(held).into_iter().filter(|link| link.answered.get() < roll_call);
        if silent().next().is_none() {
            return;
        }
        self.roll_call.set(roll_call);
        self.news.notify_waiters();
        self.wait_until(held, ROLL_CALL, || silent().next().is_none()).await;
        silent().for_each(|link| self.expel(&link));
    }

    async fn wait_until(&self, held: &VolumeLease, longest: Duration, is_done: impl Fn() -> bool) {
        let waiting = async {
            while !is_done() {
                self.news.notified().await;
            }
        };
        let _ = held.registry.meta().platform().clock().timeout(longest, waiting).await;
    }

    fn expel(&self, link: &Link) {
        tracing::warn!(volume = link.held.name, node = link.node, "a node that forwards a client is silent");
        let attachment = &link.held.attachment;
        attachment.succession.note_expelled(attachment.volume().epoch());
        self.close(link);
    }

    fn of(&self, held: &Rc<VolumeLease>) -> Vec<Rc<Link>> {
        self.open.borrow().values().filter(|link| Rc::ptr_eq(&link.held, held)).cloned().collect()
    }

    /// Whether all clients of the link's volume are of the link's node, and that node could take the volume.
    fn is_alone(&self, link: &Link) -> bool {
        let links = self.of(&link.held);
        let may_take = |other: &Rc<Link>| {
            other.node == link.node && other.silent_checks.get() <= 1 && other.draining.borrow().is_none()
        };
        Rc::strong_count(&link.held) == links.len()
            && links.iter().all(may_take)
            && link.held.attachment.volume().ended().is_none()
    }
}

/// Expels a link whose node is silent, and hands the volume over to a node that is its only user.
struct LinkWatch {
    link: Weak<Link>,
    checks_alone: u32,
}

impl Worker for LinkWatch {
    fn name(&self) -> String {
        "volume-link".into()
    }

    fn state(&self) -> String {
        self.link.upgrade().map(|link| format!("{}: a client of {}", link.held.name, link.node)).unwrap_or_default()
    }

    async fn step(&mut self) -> Next {
        let Some(link) = self.link.upgrade() else { return Next::Done };
        let (registry, name) = (&link.held.registry, &link.held.name);
        let links = registry.links();
        if !links.is_open(&link) {
            return Next::Done;
        }
        link.silent_checks.set(link.silent_checks.get() + 1);
        if link.silent_checks.get() > SILENT_CHECKS_MAX {
            links.expel(&link);
            return Next::Done;
        }
        self.checks_alone = if links.is_alone(&link) { self.checks_alone + 1 } else { 0 };
        if self.checks_alone > CHECKS_BEFORE_HAND_OVER {
            let close_links = || {
                let is_alone = links.is_open(&link) && links.is_alone(&link);
                if is_alone {
                    tracing::info!(volume = name, node = link.node, "volume is handed over to its only user");
                    links.of(&link.held).iter().for_each(|link| links.close(link));
                }
                is_alone
            };
            registry.hand_over(&link.held, close_links).await;
        }
        Next::After(CHECK_PERIOD)
    }
}
