//! Periodic maintenance of an attached volume: checkpoints, defragmentation, compaction and flattening.

pub(super) mod checkpoint;
pub(super) mod compaction;
pub(super) mod defrag;
mod expansion;
pub(super) mod flatten;
pub(super) mod moves;
pub(super) mod restripe;

use std::rc::{Rc, Weak};

use platform::worker::{Next, Problem, StepResult, Worker};

use self::defrag::Round;
use super::device::{Volume, VolumeState};
use crate::volume::error::VolumeError;

/// Steps without defragmentation after it has failed or found no room.
const DEFRAG_PAUSE: u32 = 30;
/// Steps in one period while room for a compaction is expected at any moment.
const HURRIED_STEPS: u32 = 5;

/// Runs until this process loses the volume or drops its last handle.
pub(crate) struct Maintenance {
    volume: Weak<VolumeState>,
    name: String,
    is_started: bool,
    /// Journal bytes since this worker's last checkpoint.
    unsaved_bytes: u64,
    /// Steps until defragmentation is tried again.
    defrag_pause: u32,
    /// The replay has skipped a missing record with a sequence number below this one.
    gap_below: u64,
}

impl Maintenance {
    pub(crate) fn new(volume: &Volume, gap_below: u64) -> Maintenance {
        Maintenance {
            volume: Rc::downgrade(&volume.0),
            name: volume.0.name.clone(),
            is_started: false,
            unsaved_bytes: 0,
            defrag_pause: 0,
            gap_below,
        }
    }

    /// Runs a round of defragmentation if one is due. Returns whether another should follow.
    async fn defragment(&mut self, volume: &Volume) -> Result<bool, VolumeError> {
        if self.defrag_pause > 0 {
            self.defrag_pause -= 1;
            return Ok(false);
        }
        let round = volume.defragment().await;
        if matches!(round, Ok(Round::NoRoom) | Err(_)) {
            self.defrag_pause = DEFRAG_PAUSE;
        }
        Ok(matches!(round?, Round::More))
    }

    fn is_checkpoint_due(&self, volume: &VolumeState) -> bool {
        let is_idle = volume.platform.clock().now().saturating_since(volume.queue.changed()) >= volume.config.idle;
        let index = volume.map.index.borrow();
        let has_work = !index.is_stored() || volume.checkpointer.drops_more();
        // A gap in the records calls for a checkpoint soon, because after a recovery of the metadata a replay stops at
        // the first missing record.
        let has_gap = self.gap_below.max(volume.queue.failed()) > volume.checkpointer.saved().unwrap_or(0);
        has_gap
            || self.unsaved_bytes >= volume.config.due_bytes
            || is_idle && has_work
            || index.first_frozen().is_some()
    }
}

impl Worker for Maintenance {
    fn name(&self) -> String {
        "volume-maintenance".into()
    }

    fn state(&self) -> String {
        format!("{}: {} journal bytes since the last checkpoint", self.name, self.unsaved_bytes)
    }

    async fn step(&mut self) -> StepResult {
        let Some(volume) = Volume::if_owned(&self.volume) else { return Ok(Next::Done) };
        if !std::mem::replace(&mut self.is_started, true) {
            return Ok(Next::After(volume.0.config.period));
        }
        // A stage that fails does not hold the later ones up.
        let mut problem = None;
        let name = self.name.clone();
        let mut note = |what: &str, error: VolumeError| {
            tracing::warn!(volume = %name, %error, "{what}");
            problem.get_or_insert_with(|| Problem::new(what, error, volume.0.config.period).without_backoff());
        };
        self.unsaved_bytes += volume.0.journal.take_appended();
        if self.is_checkpoint_due(&volume.0) {
            match volume.checkpoint().await {
                Ok(()) => self.unsaved_bytes = 0,
                Err(_) if volume.ended().is_some() => return Ok(Next::Done),
                Err(error) => note("index is not saved yet", error),
            }
        }
        // Compaction waits for the end of the pass: it would copy data that is about to be moved anyway.
        let is_defragmenting = self.defragment(&volume).await.unwrap_or_else(|error| {
            if volume.ended().is_none() {
                note("volume is not defragmented", error);
            }
            false
        });
        if !is_defragmenting
            && let Err(error) = volume.compact().await
            && volume.ended().is_none()
        {
            note("journal is not compacted", error);
        }
        if let Err(error) = volume.flatten().await
            && volume.ended().is_none()
        {
            note("clone is not flattened", error);
        }
        let hurries = volume.0.compaction.is_newly_refused(volume.0.platform.clock().now());
        problem.map_or(Ok(Next::After(volume.0.config.period / if hurries { HURRIED_STEPS } else { 1 })), Err)
    }
}
