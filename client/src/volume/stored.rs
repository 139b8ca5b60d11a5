//! Gives a mirror a volume's bytes as they are stored. The bytes of an encrypted volume stay encrypted. Their
//! encryption depends only on their offset in the volume, so the other site can store them unchanged.

use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use proto::site::link::{ChangedRange, RangePage};

use super::admin::snapshot_numbered;
use super::context::VolumeContext;
use super::device::Volume;
use super::error::VolumeError;
use super::ids::SnapshotId;
use super::index::mapped::{Mapped, changes};
use super::snapshots::{read_root, ready};
use super::write_path::write_queue::all;

/// Extents of an index that are kept in memory. Each page is read once.
const EXTENTS_MAX: usize = 1 << 16;
/// One step compares so many index pages that differ, within so many bytes.
const STEP_PAGES: usize = 4;
const STEP_LEN: u64 = 16 << 30;
/// A page ends once it has so many ranges, or bytes of data.
const RANGES_MAX: usize = 4096;
const DATA_MAX: u64 = 64 << 20;

/// A snapshot, or the volume of a mirror's owner. Cheap to clone.
#[derive(Clone)]
pub struct StoredBytes {
    map: Rc<Mapped>,
    size: u64,
}

impl StoredBytes {
    /// Opens any snapshot, also a hidden one. It waits for the index.
    ///
    /// # Errors
    /// `NotFound`; the index is not stored in time.
    #[boxed(?Send)]
    pub async fn of_snapshot(context: &VolumeContext, id: SnapshotId) -> Result<StoredBytes, VolumeError> {
        let row = snapshot_numbered(&context.meta, id.volume, id.number).await?;
        let row =
            ready(context, id.volume, row.ok_or_else(|| VolumeError::NotFound("the snapshot is gone".into()))?).await?;
        let index = read_root(&context.reader, &row.root).await?;
        Ok(StoredBytes { map: Rc::new(Mapped::new(context.reader.clone(), index, EXTENTS_MAX, None)), size: row.size })
    }

    pub fn size(&self) -> u64 {
        self.size
    }

    /// Reads a range as it is stored. Unmapped bytes read as zeroes.
    #[boxed(?Send)]
    pub async fn read(&self, start: u64, len: u64) -> Result<Bytes, VolumeError> {
        self.map.read(start, len).await
    }

    /// Returns one page of the ranges from `start` on that differ from the snapshot `older`. Without `older` it returns
    /// the ranges that hold data.
    #[boxed(?Send)]
    pub async fn differences(&self, older: Option<&StoredBytes>, start: u64) -> Result<RangePage, VolumeError> {
        let empty = Mapped::new(self.map.reader.clone(), read_root(&self.map.reader, &[]).await?, EXTENTS_MAX, None);
        let (older, end) = older.map_or((&empty, self.size), |older| (&older.map, older.size.max(self.size)));
        let mut ranges = Vec::<ChangedRange>::new();
        let mut data_len = 0;
        let mut at = start;
        while at < end && ranges.len() < RANGES_MAX && data_len < DATA_MAX {
            for change in changes(older, &self.map, at, (end - at).min(STEP_LEN), STEP_PAGES).await? {
                at = change.start + change.len;
                let pieces =
                    if change.is_changed { self.map.allocation(change.start, change.len).await? } else { Vec::new() };
                for piece in pieces {
                    let has_data = piece.at.is_some();
                    data_len += if has_data { piece.len } else { 0 };
                    match ranges.last_mut() {
                        Some(last) if (last.start + last.len, last.has_data) == (piece.start, has_data) => {
                            last.len += piece.len
                        }
                        _ => ranges.push(ChangedRange { start: piece.start, len: piece.len, has_data }),
                    }
                }
            }
            platform::tasks::yield_now().await;
        }
        Ok(RangePage { ranges, next: (at < end).then_some(at) })
    }
}

/// Methods for an owner that was attached to receive a mirror's diffs. Such an owner has no cipher and no rate limits,
/// and its caller knows the size.
impl Volume {
    pub fn stored(&self, size: u64) -> StoredBytes {
        StoredBytes { map: Rc::clone(&self.0.map), size }
    }

    /// Whether no record was ever appended to it.
    pub fn is_unwritten(&self) -> bool {
        self.0.queue.applied() == 0
    }

    #[boxed(?Send)]
    pub async fn write_stored(&self, start: u64, data: Bytes) -> Result<(), VolumeError> {
        self.flush()?;
        let clock = self.0.platform.clock();
        let delay = self.0.compaction.write_delay(data.len() as u64, clock.now());
        if !delay.is_zero() {
            clock.sleep(delay).await;
        }
        all(self.put(start, &data, None).await?).await
    }

    #[boxed(?Send)]
    pub async fn clear_stored(&self, start: u64, len: u64) -> Result<(), VolumeError> {
        self.flush()?;
        self.clear_range(start, len).await
    }
}
