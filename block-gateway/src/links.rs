//! The owner's end of the links of [`crate::forward`]: which clients of other nodes use its volumes, and whether those nodes still run.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use client::volume::VolumeError;
use proto::forward::{ForwardVolume, KeepAlive};
use tokio::sync::Notify;

use crate::lease::{DrainGuard, VolumeLease};

/// The longest that a keep-alive is held.
pub(crate) const KEEP_ALIVE_HOLD: Duration = Duration::from_millis(500);
/// How long a new client waits for an unresponsive link, which is then closed. This equals the time allowed to an
/// unresponsive owner.
const ROLL_CALL: Duration = Duration::from_secs(3);

/// The links of one reactor, by their numbers.
#[derive(Default)]
pub(crate) struct Links {
    open: RefCell<BTreeMap<u64, Rc<Link>>>,
    roll_call: Cell<u64>,
    /// Notified when a roll call (a liveness check of the links) begins or is answered, or when a link is closed.
    news: Notify,
}

/// One generation of a link.
pub(crate) struct Link {
    number: u64,
    pub node: String,
    pub held: Rc<VolumeLease>,
    pub generation: u64,
    /// The export that has admitted its client; 0 = none.
    pub export: u64,
    /// The number of the last roll call (liveness check) that the link's node has answered.
    answered: Cell<u64>,
    /// How often it was checked since its last keep-alive.
    pub silent_checks: Cell<u32>,
    /// Its last keep-alive came from a slow machine.
    is_slow: Cell<bool>,
    /// Held by the changes that are running; [`Link::running_change`] starts one.
    changes: RefCell<Weak<RunningChanges>>,
    /// Present while its client has disconnected with changes in flight.
    draining: RefCell<Option<DrainGuard>>,
}

/// Shared by the running changes of a link.
#[derive(Default)]
pub(crate) struct RunningChanges {
    /// Set when the link is closed. New and resuming clients wait for it, or these changes could overwrite theirs.
    guard: Cell<Option<DrainGuard>>,
}

impl Link {
    /// Hold the result until the change has finished.
    pub(crate) fn running_change(&self) -> Rc<RunningChanges> {
        let running = self.changes.borrow().upgrade().unwrap_or_default();
        *self.changes.borrow_mut() = Rc::downgrade(&running);
        running
    }

    /// Whether its node could take the volume, and is fit for it.
    pub(crate) fn may_take(&self) -> bool {
        self.silent_checks.get() <= 1 && self.draining.borrow().is_none() && !self.is_slow.get()
    }

    fn end(&self) {
        if let Some(running) = self.changes.take().upgrade() {
            running.guard.set(Some(self.held.leave()));
        }
        self.draining.take();
    }
}

impl Links {
    pub(crate) fn get(&self, number: u64) -> Option<Rc<Link>> {
        self.open.borrow().get(&number).cloned()
    }

    pub(crate) fn roll_call(&self) -> u64 {
        self.roll_call.get()
    }

    /// Opens a link, or takes it to a higher generation. `None` if it has a higher one already.
    pub(crate) fn open(&self, held: Rc<VolumeLease>, node: &str, call: &ForwardVolume) -> Option<Rc<Link>> {
        let ForwardVolume { link: number, generation, export, .. } = *call;
        let earlier = self.get(number);
        if earlier.as_ref().is_some_and(|earlier| earlier.generation > generation) {
            return None;
        }
        earlier.inspect(|earlier| self.close(earlier));
        let link = Rc::new(Link {
            number,
            node: node.to_owned(),
            held,
            generation,
            export,
            // The opening call may have been delayed, so it does not prove that the node is alive and counts as no
            // answer to a roll call.
            answered: Cell::new(0),
            silent_checks: Cell::new(0),
            is_slow: Cell::new(false),
            changes: RefCell::default(),
            draining: RefCell::default(),
        });
        self.open.borrow_mut().insert(number, Rc::clone(&link));
        Some(link)
    }

    pub(crate) fn is_open(&self, link: &Rc<Link>) -> bool {
        self.get(link.number).is_some_and(|open| Rc::ptr_eq(&open, link))
    }

    pub(crate) fn close(&self, link: &Link) {
        self.open.borrow_mut().remove(&link.number);
        link.end();
        self.news.notify_waiters();
    }

    pub(crate) fn close_all(&self) {
        self.open.take().values().for_each(|link| self.close(link));
    }

    /// Notes a keep-alive, and returns when there is news for its node or the hold is over.
    pub(crate) async fn keep_alive(&self, link: &Rc<Link>, heard: KeepAlive) {
        link.silent_checks.set(0);
        link.is_slow.set(heard.is_slow);
        link.answered.set(link.answered.get().max(heard.roll_call));
        link.draining.replace(heard.is_draining.then(|| link.held.leave()));
        self.news.notify_waiters();
        let has_news = || heard.roll_call != self.roll_call.get() || !self.is_open(link);
        self.wait_until(&link.held, KEEP_ALIVE_HOLD, has_news).await;
    }

    /// Admits a new client, whether local or forwarded. The client may have given up on another connection, so its
    /// earlier writes must have finished or been fenced by the time this returns.
    ///
    /// Fails if this process has lost the volume.
    pub(crate) async fn admit(&self, held: &Rc<VolumeLease>) -> Result<(), VolumeError> {
        let attachment = &held.attachment;
        if let Some(first) = attachment.succession.admits_from.get() {
            held.attachment.platform().clock().sleep_until(first).await;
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
        let _ = held.attachment.platform().clock().timeout(longest, waiting).await;
    }

    pub(crate) fn expel(&self, link: &Link) {
        tracing::warn!(volume = link.held.name, node = link.node, "a node that forwards a client is silent");
        let attachment = &link.held.attachment;
        attachment.succession.note_expelled(attachment.volume().epoch());
        self.close(link);
    }

    pub(crate) fn of(&self, held: &Rc<VolumeLease>) -> Vec<Rc<Link>> {
        self.open.borrow().values().filter(|link| Rc::ptr_eq(&link.held, held)).cloned().collect()
    }
}
