//! Time: a monotonic clock, the wall clock, and sleeping.
//!
//! Real timers have a granularity of about a millisecond (tokio's wheel). On a simulated machine time stands
//! still while a task runs and jumps to the next event when all tasks wait.

use std::cell::RefCell;
use std::future::Future;
use std::ops::{Add, Sub};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::OnceLock;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::task::coop::unconstrained;
use tokio::time::Sleep;

use crate::world::Process;

/// The wall clock when a simulation starts: 2026-01-01.
const SIMULATED_UNIX_MS: u64 = 1_767_225_600_000;
/// A timeout up to this long is usually a reactor's next timer. See [`Alarm`].
const SHORT_TIMEOUT: Duration = Duration::from_millis(100);

/// A moment of the monotonic clock, in nanoseconds since an arbitrary start of this process.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct Instant(pub u64);

impl Instant {
    /// Time since `earlier`; zero if `earlier` is later.
    pub fn saturating_since(self, earlier: Instant) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;
    /// Saturates at the end of time, so that `now + Duration::MAX` means never.
    fn add(self, duration: Duration) -> Instant {
        Instant(self.0.saturating_add(nanoseconds(duration)))
    }
}

impl Sub<Duration> for Instant {
    type Output = Instant;
    /// Saturates at the start.
    fn sub(self, duration: Duration) -> Instant {
        Instant(self.0.saturating_sub(nanoseconds(duration)))
    }
}

fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// The time given to [`Clock::timeout`] ran out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("no answer within {}ms", .0.as_millis())]
pub struct Elapsed(pub Duration);

/// The clock of a machine or of one simulated process.
#[derive(Clone)]
pub struct Clock {
    kind: Kind,
}

#[derive(Clone)]
enum Kind {
    Real { start: std::time::Instant, alarm: Rc<Alarm> },
    Simulated(Rc<Process>),
}

impl Clock {
    pub(crate) fn real() -> Clock {
        // One origin for all reactors, so that a deadline can travel in a message.
        static ORIGIN: OnceLock<std::time::Instant> = OnceLock::new();
        Clock { kind: Kind::Real { start: *ORIGIN.get_or_init(std::time::Instant::now), alarm: Rc::default() } }
    }

    pub(crate) fn simulated(process: Rc<Process>) -> Clock {
        Clock { kind: Kind::Simulated(process) }
    }

    /// The monotonic clock.
    pub fn now(&self) -> Instant {
        match &self.kind {
            Kind::Real { start, .. } => Instant(nanoseconds(start.elapsed())),
            Kind::Simulated(process) => Instant(process.world.now()),
        }
    }

    /// Milliseconds since 1970 by the wall clock, which may jump: for S3's dates, never for decisions.
    pub fn unix_ms(&self) -> u64 {
        match &self.kind {
            Kind::Real { .. } => std::time::SystemTime::now()
                .duration_since(std::time::UNIX_EPOCH)
                .map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX)),
            Kind::Simulated(process) => (SIMULATED_UNIX_MS + process.world.now() / 1_000_000)
                .saturating_add_signed(process.world.wall_clock_offset_ms(process.host)),
        }
    }

    /// Waits for `duration`.
    pub async fn sleep(&self, duration: Duration) {
        match &self.kind {
            Kind::Real { .. } => tokio::time::sleep(duration).await,
            Kind::Simulated(process) => process.sleep_ns(nanoseconds(duration)).await,
        }
    }

    /// Waits until `moment`; returns at once if it has passed.
    pub async fn sleep_until(&self, moment: Instant) {
        self.sleep(moment.saturating_since(self.now())).await;
    }

    /// Runs `future`, but drops it after `duration`.
    pub fn timeout<F: Future>(
        &self,
        duration: Duration,
        future: F,
    ) -> impl Future<Output = Result<F::Output, Elapsed>> {
        Timeout { timer: Timer { clock: self, duration, sleep: None }, future }
    }
}

/// Written by hand, because an async function would hold `future` twice and compile the timer's code for each caller.
struct Timeout<'a, F> {
    timer: Timer<'a>,
    future: F,
}

impl<F: Future> Future for Timeout<'_, F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        // SAFETY: `future` is only ever reached through this pin, and nothing moves it; `timer` is not pinned.
        let this = unsafe { self.get_unchecked_mut() };
        // SAFETY: as above.
        match unsafe { Pin::new_unchecked(&mut this.future) }.poll(cx) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => this.timer.poll(cx).map(Err),
        }
    }
}

/// The time limit of a [`Timeout`]. It starts when the future first has to wait.
struct Timer<'a> {
    clock: &'a Clock,
    duration: Duration,
    sleep: Option<Pin<Box<dyn Future<Output = ()>>>>,
}

impl Timer<'_> {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Elapsed> {
        let sleep = self.sleep.get_or_insert_with(|| match &self.clock.kind {
            Kind::Real { alarm, .. } => {
                let sleep = tokio::time::sleep(self.duration);
                if self.duration <= SHORT_TIMEOUT {
                    alarm.ring_no_later_than(sleep.deadline());
                }
                // A future that uses up tokio's budget of each poll must not keep its own timer from expiring.
                Box::pin(unconstrained(sleep))
            }
            Kind::Simulated(process) => Box::pin(process.sleep_ns(nanoseconds(self.duration))),
        });
        sleep.as_mut().poll(cx).map(|()| Elapsed(self.duration))
    }
}

/// A timer that wakes no task, and stays set when the timeout that it was set for is over.
///
/// tokio makes two system calls for a timer that is due before all others, even on the timer's own thread. Each read of a shard
/// has such a timeout, after which it is hedged. With the alarm, only one read in that time pays for it.
#[derive(Default)]
struct Alarm(RefCell<Option<Pin<Box<Sleep>>>>);

impl Alarm {
    fn ring_no_later_than(&self, deadline: tokio::time::Instant) {
        let mut set = self.0.borrow_mut();
        if set.as_ref().is_none_or(|sleep| sleep.is_elapsed() || sleep.deadline() > deadline) {
            let sleep = set.insert(Box::pin(tokio::time::sleep_until(deadline)));
            // A timer begins to count when it is first polled.
            _ = Pin::new(&mut unconstrained(sleep)).poll(&mut Context::from_waker(Waker::noop()));
        }
    }
}
