//! Writes, flushes and reads one block of a file of its own. That shows a disk to be dead, hanging, slow or healthy again
//! although no client uses it.

use std::cell::Cell;

use platform::buffer::{BLOCK, Buffer};
use platform::disk::{DiskError, File, Open, is_device_error};
use tokio::sync::OnceCell;

use super::Store;

const FILE: &str = "probe";
/// After so many failures in a row the disk counts as failed, until a probe succeeds.
const FAILURES_MAX: u32 = 3;
/// The file is not created on a fuller disk: that would use up the reserve that deleting depends on.
const AVAILABLE_MIN: u64 = 1 << 20;

#[derive(Default)]
pub(super) struct ProbeState {
    file: OnceCell<File>,
    is_running: Cell<bool>,
    failures: Cell<u32>,
}

impl Store {
    pub(super) fn fails_probes(&self) -> bool {
        self.0.probe.failures.get() >= FAILURES_MAX
    }

    /// Probes in a task of its own, unless the last one still runs, so that a disk that hangs holds nothing up.
    pub(crate) fn start_probe(&self) {
        if self.is_failed() || self.0.probe.is_running.replace(true) {
            return;
        }
        let store = self.clone();
        self.0.platform.tasks().spawn(async move {
            let ProbeState { is_running, failures, .. } = &store.0.probe;
            let error = store.write_and_read().await.err().filter(is_of_device);
            failures.set(if error.is_some() { failures.get().saturating_add(1) } else { 0 });
            if let Some(error) = error.filter(|_| failures.get() == FAILURES_MAX) {
                tracing::error!(%error, "this disk takes no writes, and is reported as failed");
            }
            is_running.set(false);
        });
    }

    /// Succeeds only if the device has flushed a write and read it back.
    pub(crate) async fn probe(&self) -> Result<(), DiskError> {
        self.write_and_read().await?
    }

    /// The inner result is that of the read. Unreadable sectors are the scrub's matter, and do not fail the whole disk.
    async fn write_and_read(&self) -> Result<Result<(), DiskError>, DiskError> {
        let disk = &self.0.disk;
        let open = async || {
            let has_room = disk.space()?.available >= AVAILABLE_MIN;
            disk.open(FILE, if has_room { Open::CreateOrExisting } else { Open::Existing }).await
        };
        let file = self.0.probe.file.get_or_try_init(open).await?;
        file.write_at(0, vec![Buffer::zeros(BLOCK)]).await?;
        file.flush().await?;
        Ok(file.read_at(0, BLOCK).await.map(drop))
    }
}

/// A lack of space or of descriptors is no fault of the device.
fn is_of_device(error: &DiskError) -> bool {
    match error {
        DiskError::Io { source, .. } => is_device_error(source),
        // The disk is poisoned, because a flush has failed before: of a probe, or of a replica's log in the same directory.
        DiskError::Poisoned { .. } => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use platform::fault::DiskFault;

    use crate::store::tests::{open, simulated};

    #[test]
    fn disk_that_is_full_or_unreadable_neither_passes_a_probe_nor_counts_as_failed() {
        simulated(|sim| async move {
            let platform = sim.node();
            let store = open(&platform).await;
            for fault in [DiskFault::Full, DiskFault::ReadFails] {
                sim.fault(fault);
                store.probe().await.expect_err("no block was written and read back");
                for _ in 0..2 * super::FAILURES_MAX {
                    store.start_probe();
                    platform.clock().sleep(Duration::from_secs(1)).await;
                }
                assert!(!store.fails_probes());
                sim.fault(DiskFault::Healthy);
            }
            store.probe().await.expect("there is room");
            sim.fault(DiskFault::Full);
            store.probe().await.expect("its block is written over");
        });
    }
}
