//! One round through a queue of blobs. A blob that fails stays in the queue, and holds no other up.

use std::cell::RefCell;

use futures_util::{StreamExt, stream};
use platform::clock::Clock;
use proto::remote::tiering::TierEntry;

use super::{BLOBS_AT_ONCE, PAUSE_AFTER_PROBLEM};
use crate::error::{RemoteError, Result};

pub(super) struct Round<'a> {
    clock: &'a Clock,
    /// Gets the text of each failure.
    problem: &'a RefCell<String>,
    pub has_failed: bool,
    failures_in_a_row: usize,
}

impl<'a> Round<'a> {
    pub fn new(clock: &'a Clock, problem: &'a RefCell<String>) -> Round<'a> {
        Round { clock, problem, has_failed: false, failures_in_a_row: 0 }
    }

    /// Carries a page of blobs. It fails only if this worker has lost its lease.
    pub async fn carry(&mut self, page: Vec<TierEntry>, carry: &impl AsyncFn(TierEntry) -> Result<()>) -> Result<()> {
        let mut results = stream::iter(page).map(|entry| carry(entry)).buffer_unordered(BLOBS_AT_ONCE);
        while let Some(result) = results.next().await {
            // Damage concerns one blob, and says nothing about the next.
            let is_answered = matches!(result, Ok(()) | Err(RemoteError::Damaged(_)));
            self.failures_in_a_row = if is_answered { 0 } else { self.failures_in_a_row + 1 };
            match result {
                Ok(()) => {}
                Err(error @ RemoteError::Outdated) => return Err(error),
                Err(error) => (self.has_failed, *self.problem.borrow_mut()) = (true, error.to_string()),
            }
            // Pause after many failures, because each failed move leaves a name that has to be deleted in the remote.
            if self.failures_in_a_row > BLOBS_AT_ONCE {
                self.clock.sleep(PAUSE_AFTER_PROBLEM).await;
            }
        }
        Ok(())
    }
}
