//! Limits the pieces that one reactor of an executor has on the network.
//!
//! The limit follows the delay of small calls that share the pieces' connections, as in LEDBAT (RFC 6817). Without it,
//! disks that are faster than the link would fill its queue, and a piece that is urgent would wait behind all others.

use std::cell::Cell;
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

const PIECES_MIN: usize = 2;
const PIECES_MAX: usize = 64;
/// The window shrinks while calls spend more than this on the network.
const DELAY_MAX: Duration = Duration::from_millis(50);

pub(super) struct Window {
    permits: Semaphore,
    size: Cell<usize>,
    size_min: usize,
    /// The longest delay since a piece last ended, if any was measured.
    delay: Cell<Option<Duration>>,
}

/// One piece's part of the window. When it is dropped, the window grows or shrinks by one.
pub(super) struct WindowPermit<'a> {
    window: &'a Window,
    permit: Option<SemaphorePermit<'a>>,
}

impl Default for Window {
    fn default() -> Window {
        Window::at_least(PIECES_MIN)
    }
}

impl Window {
    pub(super) fn at_least(size_min: usize) -> Window {
        Window { permits: Semaphore::new(size_min), size: Cell::new(size_min), size_min, delay: Cell::default() }
    }

    pub(super) fn note_delay(&self, delay: Duration) {
        self.delay.update(|longest| longest.max(Some(delay)));
    }

    pub(super) async fn enter(&self) -> WindowPermit<'_> {
        WindowPermit { window: self, permit: self.permits.acquire().await.ok() }
    }
}

impl Drop for WindowPermit<'_> {
    fn drop(&mut self) {
        let Window { permits, size, size_min, delay } = self.window;
        let Some(delay) = delay.take() else { return };
        if delay > DELAY_MAX && size.get() > *size_min {
            self.permit.take().into_iter().for_each(SemaphorePermit::forget);
            size.update(|size| size - 1);
        } else if delay <= DELAY_MAX && permits.available_permits() == 0 && size.get() < PIECES_MAX {
            permits.add_permits(1);
            size.update(|size| size + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::{Duration, Window};

    #[test]
    fn full_window_grows_until_the_network_has_a_queue() {
        let window = Window::default();
        let fill = |delay_ms| {
            window.note_delay(Duration::from_millis(delay_ms));
            let permits = Vec::from_iter(std::iter::from_fn(|| window.enter().now_or_never()));
            permits.len()
        };
        assert_eq!([1, 1, 200, 200, 200, 1].map(fill), [2, 3, 4, 3, 2, 2]);
    }
}
