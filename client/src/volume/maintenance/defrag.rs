//! Defragmentation: rewrites scattered data in address order while no client writes, so that it reads sequentially.
//!
//! ```text
//! pages that were written -> windows that take too many chunk reads -> moved in address order -> checkpoint
//! ```
//!
//! Data moves as in [`super::compaction`], which afterwards reclaims the old places. Data that a snapshot or a clone's
//! base may share stays where it is, because it would be stored twice.

use proto::ask;
use proto::query::DiskEntry;

use super::moves::MovePipeline;
use crate::volume::convert::{meta_error, read_error};
use crate::volume::device::Volume;
use crate::volume::error::VolumeError;
use crate::volume::index::read_plan::{ChunkRead, plan};
use crate::volume::index::{MappedRange, PAGE_SPAN};

/// The unit that is judged and rewritten.
const WINDOW: u64 = 1 << 20;
/// The most index pages that one round examines.
const ROUND_PAGES: usize = 256;
/// A disk counts as nearly full if its available space is below its size divided by this number.
const FREE_SHARE: u64 = 10;
/// Free space demanded per byte to move: all copies may be on one file system, and clients need room too.
const ROOM_FACTOR: u64 = 8;
/// A detached volume is defragmented if one in this many pages needs it, since that reads its whole index.
const DETACHED_SHARE: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Round {
    /// Nothing is left, or clients are writing.
    Done,
    /// Another round should follow.
    More,
    /// The round has moved nothing, because a disk has too little free space.
    NoRoom,
}

impl Volume {
    /// Runs one round, which moves about as many bytes as make a checkpoint due.
    pub(crate) async fn defragment(&self) -> Result<Round, VolumeError> {
        if !self.is_quiet() {
            return Ok(Round::Done);
        }
        let kept_below = self.kept_below().await?;
        self.0.defrag_queue.note_kept_below(kept_below, &self.0.map.index.borrow());
        if self.0.defrag_queue.is_empty() {
            return Ok(Round::Done);
        }
        if !self.has_room().await? {
            return Ok(Round::NoRoom);
        }
        let mut moving = None;
        let mut moved = 0;
        for _ in 0..ROUND_PAGES {
            if moved >= self.0.config.due_bytes || !self.is_quiet() {
                break;
            }
            // After an error the page is not queued again, so an unreadable one does not block the others.
            let Some(page) = self.0.defrag_queue.pop() else { break };
            moved += self.defragment_page(page, &mut moving).await?;
        }
        if let Some(moving) = moving {
            moving.finish().await?;
            self.0.platform.cover("volume range is defragmented");
            // Append an empty record. A replay starts at the chunk of the last record, so without a new one it would
            // scan all the moved data.
            self.barrier().await?;
            self.checkpoint().await?;
            tracing::info!(volume = %self.0.name, bytes = moved, "scattered data was put in order");
        }
        Ok(if self.is_quiet() && !self.0.defrag_queue.is_empty() { Round::More } else { Round::Done })
    }

    /// Moves the fragmented windows of a page; returns the byte count. Stops as soon as a client has written.
    async fn defragment_page(&self, page: u64, moving: &mut Option<MovePipeline>) -> Result<u64, VolumeError> {
        let mut moved = 0;
        for start in windows(page) {
            if !self.is_quiet() {
                self.0.defrag_queue.add([page]);
                break;
            }
            let kept_below = self.kept_below().await?;
            let ranges = self.0.map.lookup(start, WINDOW).await?;
            let Some(reads) = self.scattered_reads(ranges, kept_below) else { continue };
            let mut pieces = self.0.map.read_planned(&reads).await.map_err(read_error)?;
            pieces.sort_unstable_by_key(|(piece, _)| piece.start);
            let moving = match moving {
                Some(moving) => moving,
                None => moving.insert(MovePipeline::new(self).await?),
            };
            for (piece, data) in pieces {
                moving.add(piece, data).await?;
                moved += piece.len;
            }
        }
        Ok(moved)
    }

    /// Returns the chunk reads needed for the unshared data of a window, but only if they are so many that the window
    /// counts as fragmented.
    fn scattered_reads(&self, mut ranges: Vec<MappedRange>, kept_below: u64) -> Option<Vec<ChunkRead>> {
        let orders = self.0.orders.borrow();
        let is_unshared = |chunk: u64| orders.get(&chunk).is_some_and(|order| *order >= kept_below);
        ranges.retain(|range| range.at.is_some_and(|(chunk, _)| is_unshared(chunk)));
        let reads = plan(&ranges);
        (reads.len() > self.0.config.reads_per_mib_max).then_some(reads)
    }

    /// Whether enough is fragmented for a server to attach the volume for that. Queued pages that are not in memory
    /// count as fragmented, so that a detach reads nothing.
    pub(crate) fn is_worth_defragmenting(&self, kept_below: u64) -> bool {
        let index = self.0.map.index.borrow();
        let half_a_chunk = self.0.config.chunk_len.div_ceil(2 * PAGE_SPAN) as usize;
        let enough = half_a_chunk.max(index.page_numbers().count() / DETACHED_SHARE);
        let is_scattered = |start| {
            !index.absent(start, WINDOW).is_empty()
                || self.scattered_reads(index.lookup(start, WINDOW), kept_below).is_some()
        };
        self.0.defrag_queue.has(enough, |page| windows(page).any(is_scattered))
    }

    fn is_quiet(&self) -> bool {
        let unchanged_for = self.0.platform.clock().now().saturating_since(self.0.queue.changed());
        self.ended().is_none() && (self.0.for_maintenance || unchanged_for >= self.0.config.defragment_after)
    }

    /// Whether every disk has room for a round, and is either not nearly full or has room for the whole volume.
    async fn has_room(&self) -> Result<bool, VolumeError> {
        let for_volume = self.0.map.index.borrow().used().saturating_mul(ROOM_FACTOR);
        let for_round = self.0.config.due_bytes.saturating_mul(ROOM_FACTOR);
        self.disks_have(|disk| (disk.total_bytes / FREE_SHARE).min(for_volume).max(for_round)).await
    }

    /// Whether every disk has room to spare for moving `bytes` that free nothing.
    pub(super) async fn has_room_to_move(&self, bytes: u64) -> Result<bool, VolumeError> {
        self.disks_have(|_| bytes.saturating_mul(ROOM_FACTOR)).await
    }

    async fn disks_have(&self, needed: impl Fn(&DiskEntry) -> u64) -> Result<bool, VolumeError> {
        let disks = self.0.meta.query(ask::Disks).await.map_err(meta_error)?;
        Ok(disks.iter().filter(|disk| disk.is_working()).all(|disk| disk.available_bytes >= needed(disk)))
    }
}

/// The start offsets of the windows in a page.
fn windows(page: u64) -> impl Iterator<Item = u64> {
    (page * PAGE_SPAN..(page + 1) * PAGE_SPAN).step_by(WINDOW as usize)
}
