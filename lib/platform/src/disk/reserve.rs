//! Space that a directory reserves on a file system that other programs fill too.
//!
//! The reserve is an allocated file without contents. When an essential write finds no space, the file is shrunk and
//! the write retried, so that deleting data works on a completely full file system. The file grows again when there is
//! space.

use async_recursion::async_recursion as boxed;

use super::{Disk, DiskError, Open, Space};
use crate::buffer::BLOCK;
use crate::shared::Shared;

/// The name of the file.
pub const NAME: &str = "reserve";
/// The least released at once: the file system needs some of it for its own tables.
const PIECE: u64 = 1 << 20;
/// The most bytes by which the reserve grows in one step.
const STEP: u64 = 16 << 20;
/// A reserve takes at most the file system's size divided by this number.
const SHARE: u64 = 16;
/// How often a write is tried again: another program may take the released space first.
const TRIES: u32 = 8;

/// The state of a directory's reserve file, shared by all handles on the directory.
#[derive(Default)]
pub(crate) struct Reserve {
    /// Bytes; `None` until it is first read.
    len: Shared<Option<u64>>,
    changing: tokio::sync::Mutex<()>,
}

/// The size of the reserve on a file system of `total` bytes: `wanted`, or less if the file system is small.
pub fn reserve_on(total: u64, wanted: u64) -> u64 {
    wanted.min(total / SHARE)
}

impl Disk {
    /// The size of the reserve in bytes, as last known.
    pub fn reserve(&self) -> u64 {
        self.reserve.len.get().unwrap_or(0)
    }

    /// Grows the reserve toward `wanted` bytes by one step, as long as `beyond` bytes stay available on the file
    /// system. The first call finds the reserve that an earlier process has left.
    #[boxed(?Send)]
    pub async fn fill_reserve(&self, wanted: u64, beyond: u64) -> Result<(), DiskError> {
        let _one = self.reserve.changing.lock().await;
        let len = self.reserve_len().await?;
        let Space { total, available } = self.space()?;
        let wanted = reserve_on(total, wanted);
        let spare = available.saturating_sub(beyond);
        let step = wanted.saturating_sub(len).min(STEP).min(spare) / BLOCK as u64 * BLOCK as u64;
        // Avoid tiny steps: each costs a change of the file system's tables.
        if step == 0 || step < PIECE.min(wanted.saturating_sub(len)) {
            return Ok(());
        }
        let file = self.open_once(NAME, Open::CreateOrExisting).await?;
        let grown = file.set_len(len + step).await;
        self.reserve.len.set(Some(file.len().await?));
        grown
    }

    /// Gives up as much of the reserve as it takes to have `bytes` available, or all of it.
    #[boxed(?Send)]
    pub async fn make_room(&self, bytes: u64) -> Result<(), DiskError> {
        let lacking = bytes.saturating_sub(self.space()?.available);
        if lacking > 0 {
            self.give_up(lacking).await?;
        }
        Ok(())
    }

    /// Runs `op`, which needs `size` bytes; if the disk is full, releases reserved space and retries.
    ///
    /// Fails with the errors of `op`, and with `Full` once nothing of the reserve is left.
    pub async fn at_any_rate<T>(&self, size: u64, op: impl AsyncFn() -> Result<T, DiskError>) -> Result<T, DiskError> {
        let mut tries = 0;
        loop {
            match op().await {
                Err(full @ DiskError::Full { .. }) => {
                    if tries == TRIES || !self.give_up(size).await? {
                        return Err(full);
                    }
                    tries += 1;
                }
                other => return other,
            }
        }
    }

    /// Shrinks the reserve to free `bytes`. Returns whether there was any reserve left to release.
    #[boxed(?Send)]
    async fn give_up(&self, bytes: u64) -> Result<bool, DiskError> {
        let _one = self.reserve.changing.lock().await;
        let len = self.reserve_len().await?;
        if len == 0 {
            return Ok(false);
        }
        let left = len.saturating_sub(bytes.max(PIECE).next_multiple_of(BLOCK as u64));
        self.open_once(NAME, Open::Existing).await?.set_len(left).await?;
        self.reserve.len.set(Some(left));
        Ok(true)
    }

    async fn reserve_len(&self) -> Result<u64, DiskError> {
        if let Some(len) = self.reserve.len.get() {
            return Ok(len);
        }
        let len = match self.open_once(NAME, Open::Existing).await {
            Ok(file) => file.len().await?,
            Err(DiskError::NotFound { .. }) => 0,
            Err(error) => return Err(error),
        };
        self.reserve.len.set(Some(len));
        Ok(len)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::rc::Rc;
    use std::time::Duration;

    use bytes::Bytes;

    use super::super::{DiskError, Open};
    use super::{BLOCK, STEP};
    use crate::fault::DiskFault;
    use crate::sim::{SimOptions, Simulation};

    #[test]
    fn what_must_be_written_finds_room_on_a_full_disk_and_other_writes_do_not() {
        let sim = Rc::new(Simulation::new(1, SimOptions::default()));
        sim.set_faults(false);
        let platform = sim.node("n");
        let handle = Rc::clone(&sim);
        let story = async move {
            let open = || platform.open_disk(Path::new("/d")).expect("disk");
            let disk = open();
            disk.fill_reserve(3 << 20, 0).await.expect("filled");
            assert_eq!(disk.reserve(), 3 << 20);
            handle.disk_fault("n", "/d", DiskFault::RoomFor(0));
            // A newly opened handle does not know the reserve's size yet.
            let disk = open();
            let file = disk.open("file", Open::CreateNew).await.expect("a name takes no room here");
            let write = async || file.write_at(0, vec![Bytes::from(vec![7; BLOCK])]).await;
            assert!(matches!(write().await, Err(DiskError::Full { .. })));
            disk.at_any_rate(BLOCK as u64, write).await.expect("in room of the reserve");
            assert_eq!(disk.reserve(), 2 << 20);
            disk.write_file("small", &[1; 9000]).await.expect("there is some left");
            disk.make_room(2 << 20).await.expect("given up");
            assert!(disk.reserve() < 2 << 20 && disk.space().expect("space").available >= 2 << 20);
            disk.make_room(64 << 20).await.expect("all of it");
            assert_eq!(disk.reserve(), 0);
            let all = disk.space().expect("space").available;
            disk.fill_reserve(64 << 20, all).await.expect("nothing to spare");
            assert_eq!(disk.reserve(), 0);
            handle.disk_fault("n", "/d", DiskFault::Healthy);
            disk.fill_reserve(64 << 20, 0).await.expect("a step");
            assert_eq!(disk.reserve(), STEP);
        };
        sim.run(story, Duration::from_secs(60)).expect("story ends");
    }
}
