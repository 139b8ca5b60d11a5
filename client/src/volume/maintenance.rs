//! Periodic maintenance of an attached volume: checkpoints, compaction and flattening.

use std::rc::{Rc, Weak};

use platform::worker::{Next, Worker};

use super::device::{Volume, VolumeState};

/// Runs until this process loses the volume or drops its last handle.
pub(super) struct Maintenance {
    volume: Weak<VolumeState>,
    name: String,
    is_started: bool,
    /// Journal bytes since this worker's last checkpoint.
    unsaved_bytes: u64,
}

impl Maintenance {
    pub(super) fn new(volume: &Volume) -> Maintenance {
        Maintenance {
            volume: Rc::downgrade(&volume.0),
            name: volume.0.name.clone(),
            is_started: false,
            unsaved_bytes: 0,
        }
    }

    fn is_checkpoint_due(&self, volume: &VolumeState) -> bool {
        let is_idle = volume.platform.clock().now().saturating_since(volume.queue.changed()) >= volume.config.idle;
        let index = volume.map.index.borrow();
        let has_work = !index.is_stored() || volume.checkpointer.drops_more();
        self.unsaved_bytes >= volume.config.due_bytes || is_idle && has_work || index.first_frozen().is_some()
    }
}

impl Worker for Maintenance {
    fn name(&self) -> String {
        "volume-maintenance".into()
    }

    fn state(&self) -> String {
        format!("{}: {} journal bytes since the last checkpoint", self.name, self.unsaved_bytes)
    }

    async fn step(&mut self) -> Next {
        let Some(volume) = Volume::if_owned(&self.volume) else { return Next::Done };
        if !std::mem::replace(&mut self.is_started, true) {
            return Next::After(volume.0.config.period);
        }
        self.unsaved_bytes += volume.0.journal.take_appended();
        if self.is_checkpoint_due(&volume.0) {
            match volume.checkpoint().await {
                Ok(()) => self.unsaved_bytes = 0,
                Err(_) if volume.ended().is_some() => return Next::Done,
                Err(error) => tracing::warn!(volume = %self.name, %error, "index is not saved yet"),
            }
        }
        if let Err(error) = volume.compact().await
            && volume.ended().is_none()
        {
            tracing::warn!(volume = %self.name, %error, "journal is not compacted");
        }
        if let Err(error) = volume.flatten().await
            && volume.ended().is_none()
        {
            tracing::warn!(volume = %self.name, %error, "clone is not flattened");
        }
        Next::After(volume.0.config.period)
    }
}
