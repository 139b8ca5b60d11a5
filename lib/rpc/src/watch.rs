//! For how long calls have waited for their peers. Waiting in a queue of the network, or for one's own processor, is no evidence
//! against a peer, so timeouts, hedges and the search for stragglers all count by a [`Watch`].
//!
//! A watch looks at the connections of its calls in steps, and blames the peers for each step that nothing else explains:
//!
//! | what it sees in a step | blame |
//! |---|---|
//! | a request is not delivered yet, and its connection has delivered bytes | begins anew |
//! | a payload is arriving, an earlier call was answered, or bytes wait to be read | begins anew |
//! | its own timer is late by more than a step | grows by a quarter of the step |
//! | a call that was made some time after the delivery is answered | is at least that time |
//! | anything else | grows by the step |
//!
//! An excuse either uses up bytes that were ahead of the call or lets later calls pass it, so every wait ends. A peer that answers nothing has no excuse.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;

use platform::Platform;
use platform::clock::{Elapsed, Instant};
use platform::injected::InjectedBug;

use crate::connection::{Calls, Progress};

/// A time limit is divided into this many steps, if they are not shorter than the next constant.
const STEP_COUNT: u32 = 4;
const STEP_MIN: Duration = Duration::from_millis(5);
/// A client whose call is still in a queue after this time needs more of the link.
const CLIENT_WAITS_AFTER: Duration = Duration::from_millis(50);
/// A long wait in a queue is remembered for between one and two of these periods.
const QUEUEING_PERIOD: Duration = Duration::from_secs(2);

/// Watches one call, or several for which a task waits together.
pub struct Watch {
    platform: Platform,
    queueing: Rc<Queueing>,
    calls: RefCell<Vec<WatchedCall>>,
    has_waited_here: Cell<bool>,
}

/// The blame of one wait.
pub struct Blame<'a> {
    watch: &'a Watch,
    began: Instant,
    last_step: Instant,
    total: Duration,
}

/// The longest wait of the last seconds that a queue or the lack of a processor has explained, for all calls of a reactor.
#[derive(Default)]
pub(crate) struct Queueing {
    period_began: Cell<Instant>,
    /// In this period and in the one before.
    longest: Cell<[Duration; 2]>,
    last_sending: Cell<Option<Instant>>,
}

struct WatchedCall {
    connection: Weak<Calls>,
    history: History,
}

/// What has been seen of one call.
#[derive(Default)]
struct History {
    call: u64,
    last: Option<Progress>,
    delivered: Option<Instant>,
    /// The number of a later call, and how long after the delivery that call was still to be made.
    rival: Option<(u64, Duration)>,
    overtaken_by: Duration,
}

/// The strongest sorts last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Excuse {
    Receiving,
    Sending,
}

impl Watch {
    pub(crate) fn new(platform: &Platform, queueing: &Rc<Queueing>) -> Watch {
        Watch {
            platform: platform.clone(),
            queueing: Rc::clone(queueing),
            calls: RefCell::default(),
            has_waited_here: Cell::new(false),
        }
    }

    pub(crate) fn add(&self, connection: &Rc<Calls>, call: u64) {
        let history = History { call, ..History::default() };
        self.calls.borrow_mut().push(WatchedCall { connection: Rc::downgrade(connection), history });
    }

    /// Runs `future`, but drops it when the peers are to blame for `limit`.
    pub async fn timeout<F: Future + Unpin>(&self, limit: Duration, mut future: F) -> Result<F::Output, Elapsed> {
        let mut blame = self.blame();
        loop {
            let step = (limit / STEP_COUNT).max(STEP_MIN).min(limit - blame.total);
            if let Ok(output) = self.platform.clock().timeout(step, &mut future).await {
                return Ok(output);
            }
            if blame.add_step(step) >= limit {
                return Err(Elapsed(limit));
            }
        }
    }

    /// Begins a wait whose steps the caller takes.
    pub fn blame(&self) -> Blame<'_> {
        let now = self.platform.clock().now();
        Blame { watch: self, began: now, last_step: now, total: Duration::ZERO }
    }

    /// Whether some call has waited to be sent, or for this reactor's processor. The calls' latency then says nothing about the peers.
    pub fn has_waited_here(&self) -> bool {
        self.has_waited_here.get()
    }

    /// How long calls of this reactor have lately waited in queues or for a processor. Where they do, packets are lost too, and
    /// any connection may stand still for a moment.
    pub fn recent_queueing(&self) -> Duration {
        let [current, before] = self.queueing.longest_at(self.platform.clock().now());
        current.max(before)
    }

    fn note_excuse(&self, waited: Duration, now: Instant) {
        let [current, before] = self.queueing.longest_at(now);
        self.queueing.longest.set([current.max(waited), before]);
    }
}

impl Blame<'_> {
    /// Accounts for a sleep that was to last `step`, and returns the blame so far. The first step has nothing to compare with, so
    /// it should be well below the caller's limit.
    pub fn add_step(&mut self, step: Duration) -> Duration {
        let watch = self.watch;
        let now = watch.platform.clock().now();
        let slept = now.saturating_since(std::mem::replace(&mut self.last_step, now));
        let waited = now.saturating_since(self.began);
        if watch.platform.injected(InjectedBug::OwnQueueBlamesPeer) {
            self.total = waited;
            return self.total;
        }
        let mut excuse = None;
        let mut overtaken_by = Duration::ZERO;
        for WatchedCall { connection, history } in watch.calls.borrow_mut().iter_mut() {
            if let Some(progress) = connection.upgrade().and_then(|connection| connection.progress(history.call)) {
                let own_excuse = history.add(progress, now);
                if own_excuse.is_some() && waited >= CLIENT_WAITS_AFTER && progress.class.carries_client_data() {
                    watch.platform.meters().link_share.note_waiting_client(now);
                }
                excuse = excuse.max(own_excuse);
                overtaken_by = overtaken_by.max(history.overtaken_by);
            }
        }
        let has_overslept = slept > step + step.max(STEP_MIN);
        self.total = match excuse {
            Some(_) => Duration::ZERO,
            None if has_overslept => self.total + step.max(STEP_MIN) / 4,
            None => self.total + step,
        };
        self.total = self.total.max(overtaken_by.min(waited));
        watch.has_waited_here.update(|before| before || has_overslept || excuse == Some(Excuse::Sending));
        if excuse == Some(Excuse::Sending) {
            watch.queueing.last_sending.set(Some(now));
        }
        if excuse.is_some() || has_overslept {
            watch.note_excuse(if excuse.is_some() { waited - self.total.min(waited) } else { slept - step }, now);
        }
        self.total
    }
}

impl History {
    fn add(&mut self, progress: Progress, now: Instant) -> Option<Excuse> {
        if progress.is_delivered {
            let since_delivery = now.saturating_since(*self.delivered.get_or_insert(now));
            if let Some((_, later_by)) = self.rival.take_if(|(rival, _)| progress.highest_answered >= *rival) {
                self.overtaken_by = later_by;
            }
            if self.rival.is_none_or(|(rival, _)| rival == progress.next_call) {
                self.rival = Some((progress.next_call, since_delivery));
            }
        }
        let last = self.last.replace(progress)?;
        if !last.is_delivered && progress.flow.delivered_bytes > last.flow.delivered_bytes {
            return Some(Excuse::Sending);
        }
        let is_arriving = progress.flow.is_inside_frame && progress.flow.arrived_bytes > last.flow.arrived_bytes;
        let has_moved_up = progress.last_answered != last.last_answered && progress.last_answered < self.call;
        (is_arriving || has_moved_up || progress.flow.has_unread).then_some(Excuse::Receiving)
    }
}

impl Queueing {
    /// When a request was last seen to wait for the link.
    pub fn last_sending(&self) -> Option<Instant> {
        self.last_sending.get()
    }

    /// Whether a request was seen to wait for the link shortly before `moment`, or after it.
    pub fn was_link_full_at(&self, moment: Instant) -> bool {
        self.last_sending().is_some_and(|last| moment < last + QUEUEING_PERIOD)
    }

    fn longest_at(&self, now: Instant) -> [Duration; 2] {
        let age = now.saturating_since(self.period_began.get());
        if age >= QUEUEING_PERIOD {
            let [ended, _] = self.longest.get();
            self.longest.set([Duration::ZERO, if age < QUEUEING_PERIOD * 2 { ended } else { Duration::ZERO }]);
            self.period_began.set(now);
        }
        self.longest.get()
    }
}

#[cfg(test)]
mod tests;
