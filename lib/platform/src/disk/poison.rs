//! Whether a flush in a directory has failed. All handles on the directory share it, on whichever reactor they are.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct Poison {
    is_set: AtomicBool,
    /// Failed durable writes for which it is not known yet whether the write or its flush failed.
    pending: AtomicUsize,
    decided: Notify,
}

/// Held while it is being determined whether a flush has failed.
pub(crate) struct PendingFlushResult<'a>(&'a Poison);

impl Poison {
    pub(crate) fn set(&self) {
        self.is_set.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_set(&self) -> bool {
        self.is_set.load(Ordering::SeqCst)
    }

    pub(crate) fn begin_deciding(&self) -> PendingFlushResult<'_> {
        self.pending.fetch_add(1, Ordering::SeqCst);
        PendingFlushResult(self)
    }

    /// Waits until no [`PendingFlushResult`] is held.
    pub(crate) async fn decided(&self) {
        loop {
            // Made before the check, so that a decision on another thread in between is not missed.
            let decided = self.decided.notified();
            if self.pending.load(Ordering::SeqCst) == 0 {
                return;
            }
            decided.await;
        }
    }
}

impl Drop for PendingFlushResult<'_> {
    fn drop(&mut self) {
        self.0.pending.fetch_sub(1, Ordering::SeqCst);
        self.0.decided.notify_waiters();
    }
}
