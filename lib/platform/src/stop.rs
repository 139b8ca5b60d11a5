//! Graceful shutdown: servers are notified, and the process waits for their remaining work.

use std::sync::Arc;

use tokio::sync::watch::Sender;

/// The stop of one process, shared by its reactors. Cheap to clone.
#[derive(Clone, Default)]
pub struct Stop(Arc<StopState>);

#[derive(Default)]
struct StopState {
    is_begun: Sender<bool>,
    working: Sender<usize>,
}

/// Something that a stop waits for, until it is dropped.
pub struct Working(Stop);

impl Stop {
    /// Starts the shutdown and wakes all waiters.
    pub fn begin(&self) {
        self.0.is_begun.send_replace(true);
    }

    /// Whether the process is about to end.
    pub fn is_begun(&self) -> bool {
        *self.0.is_begun.borrow()
    }

    /// Waits until it is.
    pub async fn begun(&self) {
        // Never an error: the sender is ours.
        let _ = self.0.is_begun.subscribe().wait_for(|is_begun| *is_begun).await;
    }

    /// Delays the shutdown until the returned guard is dropped.
    pub fn work(&self) -> Working {
        self.0.working.send_modify(|count| *count += 1);
        Working(self.clone())
    }

    /// Waits until nothing is left to wait for.
    pub async fn finished(&self) {
        let _ = self.0.working.subscribe().wait_for(|count| *count == 0).await;
    }
}

impl Drop for Working {
    fn drop(&mut self) {
        self.0.0.working.send_modify(|count| *count -= 1);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::Stop;

    #[test]
    fn a_stop_waits_for_unfinished_work() {
        let stop = Stop::default();
        let (one, two) = (stop.work(), stop.clone().work());
        assert!(stop.begun().now_or_never().is_none() && !stop.is_begun());
        stop.begin();
        assert!(stop.clone().begun().now_or_never().is_some() && stop.is_begun());
        drop(one);
        assert!(stop.finished().now_or_never().is_none());
        drop(two);
        assert!(stop.finished().now_or_never().is_some());
    }
}
