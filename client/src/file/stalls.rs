//! Notices that this reactor has not run for a second: the process was stopped, swapped out or blocked.
//!
//! A client that gets no answer sends its call to another gateway and goes on. If the first gateway then carried the call out, it
//! would undo newer changes. So work from before a stall is dropped. This narrows the window and does not close it: a command that
//! has already left, or a stall between the check and the send, is not caught.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use platform::clock::{Clock, Instant};
use platform::worker::{Next, StepResult, Worker};
use tokio::sync::Notify;

/// The shortest time without a check that counts as a stall.
pub const STALL: Duration = Duration::from_secs(1);
/// The interval between the checks of an idle reactor.
const PERIOD: Duration = Duration::from_millis(100);

/// How many stalls there have been. Work remembers it when it begins.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct StallCount(u64);

/// The stalls of one reactor. One clone must run as a worker. Cheap to clone.
#[derive(Clone)]
pub struct Stalls(Rc<StallState>);

struct StallState {
    clock: Clock,
    last_check: Cell<Instant>,
    count: Cell<StallCount>,
    noticed: Notify,
}

impl Stalls {
    /// Begins to count.
    pub fn new(clock: Clock) -> Stalls {
        let last_check = Cell::new(clock.now());
        Stalls(Rc::new(StallState { clock, last_check, count: Cell::default(), noticed: Notify::new() }))
    }

    /// The number of stalls as of the last check. This call does not check for a new stall, so inside
    /// [`Stalls::unless_stalled`] it returns the count that the work began with.
    pub fn count(&self) -> StallCount {
        self.0.count.get()
    }

    /// Runs `work`, but drops it and returns `None` once the count differs from `before`. It checks before each step of the work,
    /// since after a stall any task may be the first to run.
    pub async fn unless_stalled<T>(&self, before: StallCount, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        let mut noticed = pin!(self.0.noticed.notified());
        poll_fn(|context| {
            self.check();
            if self.count() != before || noticed.as_mut().poll(context).is_ready() {
                return Poll::Ready(None);
            }
            work.as_mut().poll(context).map(Some)
        })
        .await
    }

    fn check(&self) {
        let now = self.0.clock.now();
        let gap = now.saturating_since(self.0.last_check.replace(now));
        if gap >= STALL {
            tracing::warn!(
                ?gap,
                "the NFS gateway has stalled; it closes its connections, and clients send their calls again"
            );
            self.0.count.update(|count| StallCount(count.0 + 1));
            self.0.noticed.notify_waiters();
        }
    }
}

impl Worker for Stalls {
    fn name(&self) -> String {
        "stall-check".into()
    }

    fn state(&self) -> String {
        format!("{} stalls", self.count().0)
    }

    async fn step(&mut self) -> StepResult {
        self.check();
        Ok(Next::After(PERIOD))
    }
}
