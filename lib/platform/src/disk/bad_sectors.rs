//! Reads around sectors that answer with an error, so that their readers can treat them like any other damaged bytes.
//!
//! A block counts as bad only if it fails again and again while the device answers for another block of the file. Otherwise a loose
//! cable would make all data look damaged.

use async_recursion::async_recursion as boxed;

use super::{DiskError, File};
use crate::buffer::{BLOCK, Buffer};

/// Stands for each byte of a bad block. It is not zero, because zeros mean "never written" in several formats.
pub const FILLER: u8 = 0xb5;
/// Reads of a single block that must fail. A hard disk takes seconds for each, so they are few.
const TRIES: u32 = 3;
/// A scratch covers neighbouring sectors, so other blocks are tried at these distances.
const PROBE_DISTANCES: [u64; 3] = [BLOCK as u64, 1 << 20, 64 << 20];

/// Whether this block of a read around damage could not be read.
pub fn is_bad_block(block: &[u8]) -> bool {
    block.iter().all(|byte| *byte == FILLER)
}

impl File {
    /// Like [`File::read_at`], but a bad block reads as [`FILLER`] and is logged with its offset. The caller must verify the bytes.
    ///
    /// Fails if no other block can be read either. So a bad block is an error in a file that has no other.
    pub async fn read_around_damage(&self, offset: u64, len: usize) -> Result<Buffer, DiskError> {
        match self.read_at(offset, len).await {
            Err(error) if error.is_unreadable() => self.read_by_blocks(offset, len).await,
            read => read,
        }
    }

    #[boxed(?Send)]
    async fn read_by_blocks(&self, offset: u64, len: usize) -> Result<Buffer, DiskError> {
        let end = self.len().await?.min(offset + len as u64);
        let mut bytes = Buffer::with_capacity(len);
        for at in (offset..end).step_by(BLOCK) {
            match self.read_block(at).await? {
                Some(block) => bytes.extend_from_slice(&block),
                None => bytes.extend_from_slice(&[FILLER; BLOCK][..BLOCK.min((end - at) as usize)]),
            }
        }
        Ok(bytes)
    }

    /// `None` if the block is bad.
    async fn read_block(&self, offset: u64) -> Result<Option<Buffer>, DiskError> {
        for tried in 1..=TRIES {
            match self.read_at(offset, BLOCK).await {
                Ok(block) => return Ok(Some(block)),
                Err(error) if !error.is_unreadable() => return Err(error),
                // The last try follows the probe, so the device has not merely come back in between.
                Err(error) if tried == TRIES - 1 && !self.answers_beside(offset).await? => return Err(error),
                Err(_) => {}
            }
        }
        tracing::warn!(file = %self.path.display(), offset, "a sector cannot be read, and counts as damaged");
        Ok(None)
    }

    async fn answers_beside(&self, offset: u64) -> Result<bool, DiskError> {
        // A hole reads as zeros without the device.
        let written = self.written().await?;
        let is_other = |at: &u64| *at != offset && written.iter().any(|range| range.contains(at));
        let near = PROBE_DISTANCES.into_iter().flat_map(|by| [offset.checked_sub(by), offset.checked_add(by)]);
        let ends = [written.first().map(|first| first.start), written.last().map(|last| last.end.saturating_sub(1))];
        for at in near.chain(ends).flatten().map(|at| at - at % BLOCK as u64).filter(is_other) {
            if self.read_at(at, BLOCK).await.is_ok() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{BLOCK, Buffer, is_bad_block};
    use crate::disk::Open;
    use crate::fault::DiskFault;
    use crate::sim::{SimOptions, Simulation};

    #[test]
    fn bad_sector_costs_its_block_until_it_is_written_and_a_dead_device_is_an_error() {
        let simulation = Simulation::new(1, SimOptions::default());
        let faults = simulation.clone();
        let disk = simulation.node("a").open_disk("/d".as_ref()).expect("a disk");
        let story = async move {
            let file = disk.open("f", Open::CreateNew).await.expect("a file");
            let write =
                async |at, blocks| file.write_at(at, vec![Buffer::copy_of(&vec![7; blocks * BLOCK]).freeze()]).await;
            let bad_blocks = async || {
                let read = file.read_around_damage(0, 4 * BLOCK).await;
                read.map(|bytes| Vec::from_iter(bytes.chunks(BLOCK).map(is_bad_block))).ok()
            };
            write(0, 3).await.expect("a write");
            faults.disk_fault("a", "/d", DiskFault::BadSector { file: "f".into(), offset: BLOCK as u64 + 600 });
            assert!(file.read_at(0, 2 * BLOCK).await.is_err_and(|error| error.is_unreadable()));
            assert_eq!(bad_blocks().await, Some(vec![false, true, false]));
            write(BLOCK as u64, 1).await.expect("a write");
            assert_eq!(bad_blocks().await, Some(vec![false; 3]));
            faults.disk_fault("a", "/d", DiskFault::ReadFails);
            assert_eq!(bad_blocks().await, None);
        };
        simulation.run(story, Duration::from_secs(60)).expect("it ends");
    }
}
