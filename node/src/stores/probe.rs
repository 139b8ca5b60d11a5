//! Finds out that a disk is dead although no client writes to it, by replacing a small file there now and then.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use platform::Platform;
use platform::clock::Instant;
use platform::disk::{Disk, DiskError, is_device_error};

const FILE: &str = "probe";
const PERIOD: Duration = Duration::from_secs(10);
const PERIOD_AFTER_FAILURE: Duration = Duration::from_secs(1);
/// After so many failures in a row the disk counts as failed, until a write succeeds.
const FAILURES_MAX: u32 = 3;
/// A fuller disk is not written to: that would use up the reserve that deleting depends on.
const AVAILABLE_MIN: u64 = 16 << 20;

#[derive(Default)]
pub(super) struct Probe {
    /// When the next probe is due; `None` before the first check.
    next: Cell<Option<Instant>>,
    is_running: Cell<bool>,
    failures: Cell<u32>,
}

impl Probe {
    pub(super) fn has_failed(&self) -> bool {
        self.failures.get() >= FAILURES_MAX
    }

    /// Probes in a task of its own, so that a disk that hangs holds nothing up.
    pub(super) fn start_if_due(self: &Rc<Self>, platform: &Platform, dir: &Disk) {
        let probe = Rc::clone(self);
        let clock = platform.clock().clone();
        let dir = dir.clone();
        let next = self.next.get().unwrap_or(clock.now() + PERIOD);
        self.next.set(Some(next));
        if clock.now() < next || self.is_running.replace(true) {
            return;
        }
        platform.tasks().spawn(async move {
            let error = write(&dir).await.err().filter(is_of_device);
            probe.failures.set(if error.is_some() { probe.failures.get().saturating_add(1) } else { 0 });
            if let Some(error) = error.as_ref().filter(|_| probe.failures.get() == FAILURES_MAX) {
                tracing::error!(%error, "this disk takes no writes, and is reported as failed");
            }
            probe.next.set(Some(clock.now() + if error.is_some() { PERIOD_AFTER_FAILURE } else { PERIOD }));
            probe.is_running.set(false);
        });
    }
}

async fn write(dir: &Disk) -> Result<(), DiskError> {
    if dir.space()?.available < AVAILABLE_MIN {
        return Ok(());
    }
    dir.write_file(FILE, b"Bixi replaces this file to see whether the disk works.\n").await
}

fn is_of_device(error: &DiskError) -> bool {
    match error {
        DiskError::Io { source, .. } => is_device_error(source),
        // The disk is poisoned, because the log of a replica in the same directory has hit the failure first.
        DiskError::Poisoned { .. } => true,
        _ => false,
    }
}
