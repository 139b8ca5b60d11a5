//! Limits the appends that a pool of chunks has in flight to what its disks and links have lately taken in a moment. All others
//! wait here in their order, where they hold no offset, run into no timeout, and delay no other call.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use platform::clock::{Clock, Instant};
use tokio::sync::{Mutex, Notify};

/// The window holds what was stored in about this time.
const PERIOD: Duration = Duration::from_millis(200);
/// It always holds this many bytes, and this many appends, so that the link is busy while a disk flushes.
const BYTES_MIN: u64 = 1 << 20;
const APPENDS_MIN: usize = 2;

#[derive(Default)]
pub(super) struct Window {
    /// Held by the first of those who wait.
    queue: Mutex<()>,
    left: Notify,
    append_count: Cell<usize>,
    bytes: Cell<u64>,
    /// The bytes that were stored, each weighed down by its age.
    recent_bytes: Cell<u64>,
    last_stored: Cell<Instant>,
}

/// An append's place in the window, from [`super::ChunkWriter::wait_for_turn`].
pub struct Permit {
    window: Rc<Window>,
    len: u64,
    pub(super) asked: Instant,
    /// The part of its wait in which other appends were stored, and the rest.
    pub(super) moved_for: Duration,
    pub(super) stalled_for: Duration,
}

impl Window {
    pub(super) async fn enter(self: &Rc<Self>, clock: &Clock, len: u64) -> Permit {
        let asked = clock.now();
        let _first = match self.queue.try_lock() {
            Ok(first) => first,
            Err(_) => self.queue.lock().await,
        };
        while self.append_count.get() >= APPENDS_MIN
            && self.bytes.get() + len > self.recent_at(clock.now()).max(BYTES_MIN)
        {
            self.left.notified().await;
        }
        self.append_count.update(|count| count + 1);
        self.bytes.update(|bytes| bytes + len);
        let moved_for = self.last_stored.get().saturating_since(asked);
        let stalled_for = clock.now().saturating_since(asked + moved_for);
        Permit { window: Rc::clone(self), len, asked, moved_for, stalled_for }
    }

    fn recent_at(&self, now: Instant) -> u64 {
        let age = now.saturating_since(self.last_stored.get());
        (u128::from(self.recent_bytes.get()) * PERIOD.as_nanos() / (PERIOD + age).as_nanos()) as u64
    }
}

impl Permit {
    pub(super) fn note_stored(&self, now: Instant) {
        self.window.recent_bytes.set(self.window.recent_at(now) + self.len);
        self.window.last_stored.set(now);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.window.append_count.update(|count| count - 1);
        self.window.bytes.update(|bytes| bytes - self.len);
        self.window.left.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use futures_util::future::join_all;
    use platform::sim::{SimOptions, Simulation};

    use super::*;

    /// Sends 400 appends of 1 MiB at once over a link that takes `each` for one, with `latency` behind it. Returns the most that
    /// were in flight, and how long all took.
    fn send_all(each: Duration, latency: Duration) -> (usize, Duration) {
        let simulation = Simulation::new(1, SimOptions::default());
        let clock = simulation.platform().clock().clone();
        let sending = async move {
            let window = Rc::new(Window::default());
            let link = Mutex::new(());
            let order = RefCell::new(Vec::new());
            let began = clock.now();
            let append = async |number: usize| {
                let turn = window.enter(&clock, 1 << 20).await;
                let in_flight = window.append_count.get();
                order.borrow_mut().push(number);
                let sending = link.lock().await;
                clock.sleep(each).await;
                drop(sending);
                clock.sleep(latency).await;
                turn.note_stored(clock.now());
                in_flight
            };
            let most = join_all((0..400).map(append)).await.into_iter().max().unwrap();
            assert!(order.borrow().is_sorted());
            (most, clock.now().saturating_since(began))
        };
        simulation.run(sending, Duration::from_secs(600)).unwrap()
    }

    #[test]
    fn window_keeps_a_link_busy_with_a_short_queue() {
        let ms = Duration::from_millis;
        assert_eq!(send_all(ms(250), ms(10)), (2, ms(100_010)));
        let (most, took) = send_all(ms(5), ms(30));
        assert!(most <= 42 && took < ms(2200), "{most} in flight, {took:?}");
    }
}
