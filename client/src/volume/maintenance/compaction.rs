//! Compaction: copies live data out of mostly dead chunks, so that a checkpoint can drop them.
//!
//! ```text
//! the chunk with the least in use -> what the index still names there -> consecutive records, whole stripes
//! ```
//!
//! Copied data goes straight into stripes if the volume's policy has them, and no acknowledgement waits for it: its
//! records have no sequence number and are never replayed. That is safe because the source chunk stays until an index
//! that no longer references it is stored; an owner that takes over earlier reads the source and ignores the copies.
//! Writers are throttled when compaction falls behind, so a volume's space is bounded by its policy and not by its
//! clients' speed.
//!
//! Chunks that a snapshot may need stay until it is deleted. They are still compacted, at lower priority: otherwise a
//! volume with a rolling nightly snapshot would keep every chunk that has one live byte.

use std::ops::Range;

use crypto::suite::BLOCK;
use proto::ask;
use proto::disk::journal::{EntryKind, record_kind};
use proto::space::AskToCompact;
use proto::volume::Pin;
use types::ids::ChunkId;

use super::moves::MovePipeline;
use crate::chunk::reader::SealedChunk;
use crate::volume::admin::snapshots;
use crate::volume::convert::{meta_error, read_error};
use crate::volume::device::Volume;
use crate::volume::error::VolumeError;
use crate::volume::index::MappedRange;
use crate::volume::index::read_plan::StoredRange;
use crate::volume::planning::compaction_policy::{Waste, least_alive};
use crate::volume::records::Records;

/// Between checkpoints, one chunk is emptied per this many bytes in use, up to `EMPTIED_MAX`. Batching spreads the cost
/// of storing a large index.
const USED_FOR_ONE: u64 = 2 << 30;
const EMPTIED_MAX: u64 = 16;
/// A round ends when it has passed over so many chunks that could not be emptied.
const SKIPPED_MAX: usize = 64;
/// A volume counts as idle after this many times [`MaintenanceConfig::idle`](crate::volume::config::MaintenanceConfig) without
/// a change.
const IDLE_FACTOR: u32 = 4;

impl Volume {
    /// Compacts mostly dead chunks until none is worth it.
    pub(crate) async fn compact(&self) -> Result<(), VolumeError> {
        while self.ended().is_none() && (self.0.journal.is_striped() || self.worth_compacting(0, &[]).is_some()) {
            let kept_below = self.kept_below().await?;
            let mut backlog = self.restripe_backlog(kept_below).await;
            let has_work = !backlog.is_empty() || self.worth_compacting(kept_below, &[]).is_some();
            if !has_work || !self.empty_some(kept_below, &mut backlog).await? {
                break;
            }
            self.checkpoint().await?;
        }
        Ok(())
    }

    /// Whether compaction or defragmentation would have work to do if the volume were idle.
    pub(crate) async fn is_untidy(&self) -> Result<bool, VolumeError> {
        let kept_below = self.kept_below().await?;
        let waste = if self.0.journal.is_striped() { Waste::Stripes } else { Waste::Idle };
        Ok(self.worth_compacting_for(waste, kept_below, &[]).is_some() || self.is_worth_defragmenting(kept_below))
    }

    /// Empties as many chunks as one checkpoint should drop, the restripe backlog first. Returns whether it emptied
    /// any.
    async fn empty_some(&self, kept_below: u64, backlog: &mut Vec<u64>) -> Result<bool, VolumeError> {
        let most = (self.0.map.index.borrow().used() / USED_FOR_ONE).clamp(1, EMPTIED_MAX) as usize;
        let mut moving = None;
        let mut emptied = Vec::new();
        let mut passed = Vec::new();
        while emptied.len() < most
            && passed.len() < emptied.len() + SKIPPED_MAX
            && self.ended().is_none()
            && self.0.journal.appended() < self.0.config.due_bytes
            && let Some((chunk, over)) = self.next_to_empty(kept_below, backlog, &passed)
        {
            passed.push(chunk);
            // Otherwise the chunk holds only index pages.
            if self.0.map.index.borrow().mapped_in(chunk) > 0 {
                let moving = match &mut moving {
                    Some(moving) => moving,
                    None => moving.insert(MovePipeline::new(self).await?),
                };
                if !self.empty(chunk, moving).await? {
                    continue;
                }
            }
            emptied.push(chunk);
            if self.0.journal.is_striped() {
                self.0.compaction.note_progress(over, self.0.platform.clock().now());
            }
        }
        if let Some(moving) = moving {
            moving.finish().await?;
        }
        for chunk in &emptied {
            // The next checkpoint rewrites the index pages that are in this chunk.
            let pages = self.0.map.index.borrow().pages_in(*chunk);
            self.0.map.fetch_pages(&pages).await?;
            pages.iter().for_each(|row| self.0.map.index.borrow_mut().touch(row.page));
            if self.0.map.index.borrow().mapped_in(*chunk) > 0 {
                // It has lost bytes that are still needed, or the heads that name them.
                tracing::warn!(volume = %self.0.name, chunk = %ChunkId(*chunk), "a chunk cannot be emptied");
                self.0.stuck_chunks.borrow_mut().insert(*chunk, self.0.map.index.borrow().mapped_in(*chunk));
            }
            tracing::info!(volume = %self.0.name, chunk = %ChunkId(*chunk), "a chunk of the journal was compacted");
            self.0.platform.cover("volume chunk is compacted");
        }
        Ok(!emptied.is_empty())
    }

    /// Copies the live data out of a chunk. Returns `false` if it is not sealed yet, unreadable or has to wait for room,
    /// so that the caller tries another.
    async fn empty(&self, chunk: u64, moving: &mut MovePipeline) -> Result<bool, VolumeError> {
        let reader = &self.0.map.reader;
        let sealed = match reader.sealed(ChunkId(chunk)).await {
            Ok(Some(sealed)) => sealed,
            Ok(None) => return Ok(false),
            Err(error) => return Err(read_error(error)),
        };
        if self.is_dense(chunk, sealed).await? || !self.may_move(chunk, sealed.len).await? {
            return Ok(false);
        }
        let live_bytes = self.0.map.index.borrow().live_of(chunk);
        let is_admitted = self.tell_leader(AskToCompact { chunk, live_bytes, notes_expansion: true }).await?;
        if !is_admitted && live_bytes > sealed.stored_len && !self.0.meta.advice().is_short_of_room {
            // It would take room, since compression cannot run. That is nothing to wait for.
            self.0.compaction.postpone(chunk, self.0.platform.clock().now());
            return Ok(false);
        }
        self.0.compaction.note_admission(is_admitted, self.0.platform.clock().now());
        if !is_admitted {
            if sealed.stored_len < sealed.len {
                // The bytes that were moved so far take more room than before, and only a released chunk is compressed.
                self.0.journal.release_last_moved();
            }
            return Ok(false);
        }
        let copied = self.copy_live_data(chunk, sealed, moving).await;
        self.tell_leader(AskToCompact { chunk, ..AskToCompact::default() }).await?;
        copied
    }

    /// Whether compaction may be able to go on in a moment, when other jobs have ended.
    pub(crate) fn awaits_room(&self) -> bool {
        self.0.compaction.awaits_admission(self.0.platform.clock().now())
    }

    /// Returns whether the leader admits the compaction. An older one knows no limit.
    async fn tell_leader(&self, wish: AskToCompact) -> Result<bool, VolumeError> {
        let meta = &self.0.meta;
        Ok(!meta.advice().admits_compactions || meta.query(ask::MayCompact(wish)).await.map_err(meta_error)?)
    }

    async fn copy_live_data(
        &self,
        chunk: u64,
        sealed: SealedChunk,
        moving: &mut MovePipeline,
    ) -> Result<bool, VolumeError> {
        let mut records = Records::new(&self.0.map.reader, chunk, sealed, self.0.id);
        let unreadable = |error: &VolumeError| {
            tracing::warn!(volume = %self.0.name, chunk = %ChunkId(chunk), %error, "a chunk cannot be compacted now");
        };
        loop {
            let record = match records.next().await {
                Ok(Some(record)) if record.head.kind == record_kind::INDEX => continue,
                Ok(Some(record)) => record,
                Ok(None) => break,
                Err(error) => {
                    unreadable(&error);
                    return Ok(false);
                }
            };
            let mut at = record.data_at;
            for entry in record.entries.iter().filter(|entry| entry.kind == EntryKind::Write) {
                let start = entry.start;
                let len = u64::from(entry.len);
                // Data is live if the index still points exactly here.
                let is_live = |piece: &MappedRange| piece.at == Some((chunk, at + (piece.start - start)));
                for piece in self.0.map.lookup(start, len).await?.into_iter().filter(is_live) {
                    let source =
                        StoredRange { start: piece.start, len: piece.len, chunk, offset: at + (piece.start - start) };
                    if let Err(error) = move_sound_parts(&mut records, source, moving).await? {
                        unreadable(&error);
                        return Ok(false);
                    }
                }
                at += len;
            }
        }
        self.0.platform.cover("volume chunk is copied out");
        Ok(true)
    }

    /// Whether a chunk may be emptied now. A full disk causes chunks to be sealed short. Merging such a chunk frees
    /// nothing if all its data is live, so that waits until the disks have room.
    async fn may_move(&self, chunk: u64, sealed_len: u64) -> Result<bool, VolumeError> {
        let live = self.0.map.index.borrow().live_of(chunk);
        if self.0.journal.is_striped() || live < sealed_len - sealed_len / 8 {
            return Ok(true);
        }
        let now = self.0.platform.clock().now();
        if self.0.compaction.lacks_room(now) {
            return Ok(false);
        }
        let has_room = self.has_room_to_move(live).await?;
        if !has_room {
            self.0.compaction.note_no_room(now);
        }
        Ok(has_room)
    }

    /// The order below which chunks may be kept for snapshots. Copying data out of such chunks frees nothing until the
    /// snapshots are deleted.
    pub(crate) async fn kept_below(&self) -> Result<u64, VolumeError> {
        let revision = self.0.revision.get();
        if let Some(below) = self.0.compaction.kept_below(revision) {
            return Ok(below);
        }
        let all = snapshots(&self.0.meta, self.0.id).await?;
        let lasting =
            all.iter().filter(|snapshot| !snapshot.hidden || snapshot.clones > 0 || snapshot.pin() != Pin::Sending);
        let below = lasting.map(|snapshot| snapshot.upto_order).max().unwrap_or(0);
        self.0.compaction.note_kept_below(revision, below);
        Ok(below)
    }

    /// (live bytes, chunk) of the full chunks except `passed`: first those of order `kept_below` and above, then the
    /// older ones.
    fn full(&self, kept_below: u64, passed: &[u64]) -> [Vec<(u64, u64)>; 2] {
        let index = self.0.map.index.borrow();
        let orders = self.0.orders.borrow();
        let is_past = self.0.journal.is_past(self.replay_start());
        let now = self.0.platform.clock().now();
        let is_short_of_room = self.0.meta.advice().is_short_of_room;
        let is_postponed = |chunk: u64| !is_short_of_room && self.0.compaction.is_postponed(chunk, now);
        let mut full = [Vec::new(), Vec::new()];
        for (chunk, order) in
            orders.iter().filter(|(chunk, order)| is_past(**chunk, **order) && !passed.contains(*chunk))
        {
            let live = index.live_of(*chunk);
            let is_stuck = self.0.stuck_chunks.borrow().get(chunk) == Some(&index.mapped_in(*chunk));
            if live > 0 && !is_stuck && !self.0.compaction.is_dense(*chunk, live) && !is_postponed(*chunk) {
                full[usize::from(*order < kept_below)].push((live, *chunk));
            }
        }
        full
    }

    fn next_to_empty(&self, kept_below: u64, backlog: &mut Vec<u64>, passed: &[u64]) -> Option<(u64, u64)> {
        let over = backlog.len() as u64 * self.0.config.chunk_len;
        backlog.pop().map(|chunk| (chunk, over)).or_else(|| self.worth_compacting(kept_below, passed))
    }

    /// (order, chunk) of the full chunks with live data, from order `kept_below` on.
    pub(crate) fn full_since(&self, kept_below: u64) -> Vec<(u64, u64)> {
        let [full, _] = self.full(kept_below, &[]);
        let orders = self.0.orders.borrow();
        full.iter().filter_map(|(_, chunk)| Some((*orders.get(chunk)?, *chunk))).collect()
    }

    /// The chunk to empty next, and the bytes held above the allowance. Chunks below `kept_below` come last and have an
    /// allowance of their own, because data copied out of them is stored twice until the snapshots are deleted.
    fn worth_compacting(&self, kept_below: u64, passed: &[u64]) -> Option<(u64, u64)> {
        self.worth_compacting_for(self.waste(), kept_below, passed)
    }

    fn worth_compacting_for(&self, waste: Waste, kept_below: u64, passed: &[u64]) -> Option<(u64, u64)> {
        let chunk_len = self.0.config.chunk_len;
        let [free, kept] = self.full(kept_below, passed);
        least_alive(free, chunk_len, waste).or_else(|| least_alive(kept, chunk_len, Waste::Kept))
    }

    fn waste(&self) -> Waste {
        let idle_for = self.0.platform.clock().now().saturating_since(self.0.queue.changed());
        match self.0.journal.is_striped() {
            _ if self.0.meta.advice().is_short_of_room => Waste::Idle,
            true => Waste::Stripes,
            false if self.0.for_maintenance => Waste::Idle,
            false if idle_for >= self.0.config.idle * IDLE_FACTOR => Waste::Idle,
            false => Waste::Copies,
        }
    }
}

/// Moves what is not lost of a live range. The inner error is that of a chunk which cannot be read now.
async fn move_sound_parts(
    records: &mut Records<'_>,
    source: StoredRange,
    moving: &mut MovePipeline,
) -> Result<Result<(), VolumeError>, VolumeError> {
    let mut parts = Vec::from_iter(std::iter::once(source.offset..source.offset + source.len));
    while let Some(part) = parts.pop() {
        let len = part.end - part.start;
        let start = source.start + (part.start - source.offset);
        match records.data(part.start, len).await {
            Ok(Some(data)) => moving.add(StoredRange { start, len, offset: part.start, ..source }, data).await?,
            Ok(None) => {
                // An encrypted block can only be read as a whole.
                let whole_blocks = |sound: Range<u64>| {
                    let first = (start + (sound.start - part.start)).next_multiple_of(BLOCK);
                    let end = (start + (sound.end - part.start)) / BLOCK * BLOCK;
                    (first < end).then(|| part.start + (first - start)..part.start + (end - start))
                };
                parts.extend(records.sound_parts(part.clone()).into_iter().rev().filter_map(whole_blocks));
            }
            Err(error) => return Ok(Err(error)),
        }
    }
    Ok(Ok(()))
}
