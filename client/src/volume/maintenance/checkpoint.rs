//! Checkpoints: write the index into the journal and drop chunks without live data.
//!
//! A crash in the middle leaves unreferenced pages; the row still points to the previous index.

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use platform::buffer::Buffer;
use proto::disk::journal::record_kind;
use proto::keys::partition_of;
use proto::level;
use proto::operations::Body;
use proto::rows::ExtentRow;
use proto::volume::{Checkpoint, DetachVolume};
use proto::volume_index::PageRow;

use crate::volume::admin::chunks;
use crate::volume::config::DROP_MAX;
use crate::volume::convert::{meta_error, note_fenced};
use crate::volume::device::Volume;
use crate::volume::error::VolumeError;
use crate::volume::index::stored::spare_mark;
use crate::volume::index::{Moment, ReplayStart};
use crate::volume::write_path::journal::Record;

/// The most extra checkpoints that a detach makes to drop dead chunks.
const LAST_ROUNDS: usize = 64;
const SPARE_TRIES: usize = 2;

impl Volume {
    /// Writes the index into the journal and points the row at it: each frozen version in turn, or else the current
    /// one.
    pub(crate) async fn checkpoint(&self) -> Result<(), VolumeError> {
        let _one = self.0.checkpointer.lock().await;
        if self.0.map.index.borrow().first_frozen().is_none() {
            let moment = self.moment();
            self.0.map.index.borrow_mut().freeze(moment);
        }
        loop {
            let Some(moment) = self.0.map.index.borrow().first_frozen() else { return Ok(()) };
            if self.0.checkpointer.awaits_snapshot(moment.sequence) {
                return Ok(());
            }
            self.save_pages().await?;
            self.0.platform.cover("volume index is half stored");
            let (root, used) = self.0.map.index.borrow().root();
            let doubtful_bytes = root.doubtful.as_ref().map_or(0, |ranges| ranges.set().len_bytes());
            let is_alone = self.is_alone();
            let borrowed = self.borrowed();
            let root = self.save_root(&proto::encode(&root)).await?;
            self.forget_dropped().await?;
            let Moment { sequence, replay_start } = moment;
            let drop = self.dead(replay_start, &root);
            let knows_stripes = self.0.meta.heard_level() >= level::STRIPED_CHANGES;
            let body = Checkpoint {
                volume: self.0.id.0,
                epoch: self.0.epoch,
                root,
                sequence,
                used,
                drop: drop.clone(),
                from_order: replay_start.copies,
                stripes_from_order: knows_stripes.then_some(replay_start.stripes),
                is_alone,
                borrowed,
                doubtful_bytes,
            };
            self.0.checkpointer.note_sent(&drop);
            let saved = self.0.meta.command(partition_of(self.0.id), Body::Checkpoint(body)).await;
            saved.map_err(|error| {
                note_fenced(&self.0.stop_reason, &error);
                meta_error(error)
            })?;
            self.0.map.index.borrow_mut().thaw();
            self.0.checkpointer.note_committed(sequence);
            self.0.journal.stripes.chunks.forget(&drop);
            let mut orders = self.0.orders.borrow_mut();
            for chunk in &drop {
                orders.remove(chunk);
            }
        }
    }

    /// A checkpoint with an unknown outcome may have been applied. Forgets the chunks it dropped, since they cannot be
    /// dropped twice.
    async fn forget_dropped(&self) -> Result<(), VolumeError> {
        let unsure = self.0.checkpointer.unsure_drops();
        if unsure.is_empty() {
            return Ok(());
        }
        let all = chunks(&self.0.meta, self.0.id).await?;
        let is_there = |chunk: u64| all.iter().any(|one| one.chunk == chunk && !one.row.is_dropped());
        self.0.orders.borrow_mut().retain(|chunk, _| !unsure.contains(chunk) || is_there(*chunk));
        self.0.checkpointer.clear_unsure_drops();
        Ok(())
    }

    /// Whether the index that is being stored names only chunks of this volume, not of one it was cloned from.
    fn is_alone(&self) -> bool {
        let orders = self.0.orders.borrow();
        self.0.map.index.borrow().all_in(|chunk| orders.contains_key(&chunk))
    }

    /// Stores the pages of the first moment that is frozen.
    async fn save_pages(&self) -> Result<(), VolumeError> {
        // An earlier call may have been cancelled halfway.
        self.0.map.index.borrow_mut().put_back();
        let mut batch: Vec<(u64, Bytes)> = Vec::new();
        let mut len = 0;
        loop {
            let next = self.0.map.index.borrow_mut().next_page();
            let is_last = next.is_none();
            match next {
                Some((number, Some(page))) => {
                    let bytes = Bytes::from(proto::encode(&page));
                    if bytes.len() > self.0.journal.record_max() {
                        let text = format!("page {number} of the index of volume {} is too large", self.0.name);
                        return Err(VolumeError::Damaged(text));
                    }
                    if len + bytes.len() > self.0.journal.record_max() {
                        self.save_batch(std::mem::take(&mut batch)).await?;
                        len = 0;
                    }
                    len += bytes.len();
                    batch.push((number, bytes));
                }
                Some((number, None)) => self.0.map.index.borrow_mut().stored(number, None),
                None => {}
            }
            if len >= self.0.journal.record_max() / 2 || is_last && !batch.is_empty() {
                self.save_batch(std::mem::take(&mut batch)).await?;
                len = 0;
            }
            if is_last {
                return Ok(());
            }
        }
    }

    async fn save_batch(&self, batch: Vec<(u64, Bytes)>) -> Result<(), VolumeError> {
        let appended = self.append_index(batch.iter().map(|(_, bytes)| bytes.clone()).collect()).await;
        let mut index = self.0.map.index.borrow_mut();
        match appended {
            Ok((chunk, mut offset)) => {
                for (number, bytes) in batch {
                    let len = bytes.len() as u32;
                    index.stored(number, Some(PageRow { page: number, chunk, offset: offset as u32, len }));
                    offset += u64::from(len);
                }
                Ok(())
            }
            Err(error) => {
                index.put_back();
                Err(error)
            }
        }
    }

    async fn save_root(&self, bytes: &[u8]) -> Result<Vec<ExtentRow>, VolumeError> {
        let mut root = Vec::new();
        let mut logical = 0;
        for piece in bytes.chunks(self.0.journal.record_max()) {
            let len = piece.len() as u64;
            let (chunk, offset) = self.append_index(vec![Buffer::copy_of(piece).freeze()]).await?;
            root.push(ExtentRow { logical, chunk, offset, len });
            logical += len;
        }
        Ok(root)
    }

    async fn append_index(&self, data: Vec<Bytes>) -> Result<(u64, u64), VolumeError> {
        let journal = &self.0.journal;
        let append = async |moved_from| {
            let sequence = if journal.vouches() { self.0.queue.last_given() } else { 0 };
            let record =
                Record { kind: record_kind::INDEX, sequence, moved_from, data: data.clone(), ..Record::default() };
            journal.append(record).await
        };
        let (mut chunk, mut offset) = append(0).await?;
        for _ in 0..if journal.repeats() { SPARE_TRIES } else { 0 } {
            let spare = append(spare_mark(chunk, offset)).await?;
            if spare.0 == chunk {
                break;
            }
            // A spare is kept only as long as its chunk, so this one becomes the original.
            (chunk, offset) = spare;
        }
        Ok((chunk, offset))
    }

    /// Chunks that can be dropped: closed for appends, and holding no data or pages of the current or a frozen index,
    /// no part of this root and no record that replay needs.
    fn dead(&self, replay_start: ReplayStart, root: &[ExtentRow]) -> Vec<u64> {
        let index = self.0.map.index.borrow();
        let orders = self.0.orders.borrow();
        let is_past = self.0.journal.is_past(replay_start);
        let is_dead = |(chunk, order): &(&u64, &u64)| {
            is_past(**chunk, **order) && !index.needs(**chunk) && !root.iter().any(|piece| piece.chunk == **chunk)
        };
        orders.iter().filter(is_dead).map(|(chunk, _)| *chunk).take(DROP_MAX).collect()
    }

    /// Saves the index and releases ownership.
    ///
    /// # Errors
    /// This process remains the owner until another takes over. If the final release failed, the volume is no longer
    /// served and must be attached again.
    #[boxed(?Send)]
    pub async fn detach(&self) -> Result<(), VolumeError> {
        if let Some(stop_reason) = self.ended() {
            return Err(stop_reason);
        }
        self.checkpoint().await?;
        if !self.0.map.index.borrow().is_stored() {
            // The first checkpoint stored an earlier frozen moment, so another is needed for the current index.
            self.checkpoint().await?;
        }
        for _ in 0..LAST_ROUNDS {
            if !self.0.checkpointer.drops_more() {
                break;
            }
            self.checkpoint().await?;
        }
        let is_untidy = self.is_untidy().await?;
        let _one = self.0.checkpointer.lock().await;
        // If a record may still be in flight, report an unknown last record, so that the next owner seals the journal
        // and replays it.
        let sequence = if self.0.queue.is_idle() { self.0.queue.applied() } else { u64::MAX };
        self.release(sequence, is_untidy).await
    }

    /// Releases ownership at once, even with writes in flight. The next owner replays the journal.
    ///
    /// Even if this fails, the volume is no longer served and must be attached again.
    #[boxed(?Send)]
    pub async fn step_down(&self) -> Result<(), VolumeError> {
        self.release(u64::MAX, false).await
    }

    /// Releases ownership without a checkpoint. `sequence` is the last record written.
    pub(crate) async fn release(&self, sequence: u64, is_untidy: bool) -> Result<(), VolumeError> {
        // Stop serving first: the next owner of a detached volume does not wait for a lease to expire.
        self.end("it was detached".into());
        let unused = self.0.journal.release_unused();
        let volume = self.0.id;
        let epoch = self.0.epoch;
        let body = Body::DetachVolume(DetachVolume { volume: volume.0, epoch, sequence, is_untidy, unused });
        self.0.meta.command(partition_of(self.0.id), body).await.map_err(meta_error)?;
        Ok(())
    }
}
