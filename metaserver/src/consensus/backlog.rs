//! A follower applies a backlog of committed entries in slices, between which its reactor serves everything else.
//!
//! A follower that returns has many thousands to apply. Without pauses its node would answer clients and echoes so late that the
//! leader would call the machine or its link slow, and hand over.
//!
//! Invariant: Raft gets no message and no tick while there is a backlog. So the follower accepts entries no faster than it applies
//! them, and does not campaign against a leader whose heartbeats wait in its inbox.

use std::time::Duration;

use super::replica::{Core, Replica};
use crate::store::StoreFault;

/// This many entries are applied between two looks at the clock. Any more are a backlog.
pub(super) const STEP_ENTRIES: usize = 16;
/// A slice ends after this time, or with this many entries.
const SLICE_TIME: Duration = Duration::from_millis(4);
pub(super) const SLICE_ENTRIES: usize = 256;
/// The pause between two slices. A task that only yields runs dozens of times before the reactor looks at its sockets.
const SLICE_PAUSE: Duration = Duration::from_micros(1);

impl Core {
    pub(super) fn has_backlog(&self) -> bool {
        self.deferred.len() > STEP_ENTRIES
    }
}

impl Replica {
    /// Applies deferred entries until no backlog is left, or the replica stops.
    pub(super) async fn apply_backlog(&self) -> Result<(), StoreFault> {
        // The messages and the log write of the last turn begin first.
        platform::tasks::yield_now().await;
        while self.stopped().is_none() {
            self.apply_slice(&mut self.0.core.borrow_mut())?;
            self.0.platform.cover("follower has applied a slice of its backlog");
            if !self.0.core.borrow().has_backlog() {
                break;
            }
            self.0.platform.clock().sleep(SLICE_PAUSE).await;
        }
        Ok(())
    }

    fn apply_slice(&self, core: &mut Core) -> Result<(), StoreFault> {
        let clock = self.0.platform.clock();
        let ends = clock.now() + SLICE_TIME;
        let mut entries = std::mem::take(&mut core.deferred);
        let mut count = 0;
        while count < entries.len().min(SLICE_ENTRIES) && clock.now() < ends {
            let step = &entries[count..entries.len().min(count + self.step_len(core))];
            self.apply_entries(core, step)?;
            count += step.len();
        }
        entries.drain(..count);
        core.deferred = entries;
        Ok(())
    }

    /// The changes of a leader in this process can only be taken whole, so a step ends where they do.
    fn step_len(&self, core: &Core) -> usize {
        match self.0.config.shared_changes.next_after(core.applied) {
            Some(run) if run.after_index == core.applied => (run.last_index - core.applied) as usize,
            Some(run) => STEP_ENTRIES.min((run.after_index - core.applied) as usize),
            None => STEP_ENTRIES,
        }
    }
}
