//! Graceful shutdown: servers are notified, and the process waits for their remaining work.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use tokio::sync::Notify;

/// The stop of one process, shared by its reactors. Cheap to clone.
#[derive(Clone, Default)]
pub struct Stop(Arc<StopState>);

/// No `watch` channel: that wakes its waiters in an order that the seed of a simulation does not decide.
#[derive(Default)]
struct StopState {
    is_begun: AtomicBool,
    beginning: Notify,
    working: AtomicUsize,
    finishing: Notify,
}

/// A guard for work in progress. The shutdown waits until it is dropped.
pub struct Working(Stop);

impl Stop {
    /// Starts the shutdown and wakes all waiters.
    pub fn begin(&self) {
        self.0.is_begun.store(true, SeqCst);
        self.0.beginning.notify_waiters();
    }

    /// Whether the process is about to end.
    pub fn is_begun(&self) -> bool {
        self.0.is_begun.load(SeqCst)
    }

    /// Waits until the shutdown has begun.
    pub async fn begun(&self) {
        wait_until(&self.0.beginning, || self.is_begun()).await;
    }

    /// Delays the shutdown until the returned guard is dropped.
    pub fn work(&self) -> Working {
        self.0.working.fetch_add(1, SeqCst);
        Working(self.clone())
    }

    /// Waits until nothing is left to wait for.
    pub async fn finished(&self) {
        wait_until(&self.0.finishing, || self.0.working.load(SeqCst) == 0).await;
    }
}

async fn wait_until(news: &Notify, is_so: impl Fn() -> bool) {
    loop {
        // Register for the notification before the check, so that none from another thread is missed.
        let notified = news.notified();
        if is_so() {
            return;
        }
        notified.await;
    }
}

impl Drop for Working {
    fn drop(&mut self) {
        if self.0.0.working.fetch_sub(1, SeqCst) == 1 {
            self.0.0.finishing.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::Stop;

    #[test]
    fn a_stop_waits_for_unfinished_work() {
        let stop = Stop::default();
        let one = stop.work();
        let two = stop.clone().work();
        assert!(stop.begun().now_or_never().is_none() && !stop.is_begun());
        stop.begin();
        assert!(stop.clone().begun().now_or_never().is_some() && stop.is_begun());
        drop(one);
        assert!(stop.finished().now_or_never().is_none());
        drop(two);
        assert!(stop.finished().now_or_never().is_some());
    }
}
