//! Checkpoints: the index goes into the journal, and chunks in which nothing is alive go back.
//!
//! A crash in the middle leaves pages that nothing names; the row still has the index before.

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use platform::buffer::Buffer;
use proto::journal::record_kind;
use proto::meta::Body;
use proto::rows::ExtentRow;
use proto::volume::{Checkpoint, DetachVolume, PageRow};

use super::admin::{chunks, told};
use super::device::{Volume, VolumeError};
use super::index::Moment;
use super::journal::{Record, note_end, partition_of};

/// Chunks that one checkpoint gives back at most.
pub(super) const DROP_MAX: usize = 256;
/// Checkpoints that a detach makes at most for chunks that are to be given back.
const LAST_ROUNDS: usize = 64;

impl Volume {
    /// Keeps the volume in order for as long as this process owns it and somebody holds it.
    pub(super) async fn tend(volume: std::rc::Weak<super::device::Inner>) {
        let mut behind = 0;
        loop {
            let Some((clock, pace)) = volume.upgrade().map(|inner| (inner.platform.clock().clone(), inner.pace)) else {
                return;
            };
            clock.sleep(pace.period).await;
            let Some(this) = volume.upgrade().map(Volume) else { return };
            if this.ended().is_some() {
                return;
            }
            behind += this.0.journal.take_appended();
            let idle = clock.now().saturating_since(this.0.changed.get()) >= pace.idle;
            let is_due = {
                let index = this.0.map.index.borrow();
                let has_work = !index.is_stored() || this.0.drops_more.get();
                behind >= pace.due_bytes || idle && has_work || index.first_frozen().is_some()
            };
            if is_due {
                match this.checkpoint().await {
                    Ok(()) => behind = 0,
                    Err(_) if this.ended().is_some() => return,
                    Err(error) => tracing::warn!(volume = %this.0.name, %error, "index is not saved yet"),
                }
            }
            if let Err(error) = this.compact().await
                && this.ended().is_none()
            {
                tracing::warn!(volume = %this.0.name, %error, "journal is not compacted");
            }
            if let Err(error) = this.flatten().await
                && this.ended().is_none()
            {
                tracing::warn!(volume = %this.0.name, %error, "clone is not flattened");
            }
        }
    }

    /// Writes the index into the journal and has the row name it: as it was at the moments that are frozen,
    /// one after the other, or as it is now.
    pub(super) async fn checkpoint(&self) -> Result<(), VolumeError> {
        let _one = self.0.saving.lock().await;
        if self.0.map.index.borrow().first_frozen().is_none() {
            let moment = self.moment();
            self.0.map.index.borrow_mut().freeze(moment);
        }
        loop {
            let Some(moment) = self.0.map.index.borrow().first_frozen() else { return Ok(()) };
            if self.0.taking.borrow().iter().any(|taking| *taking < moment.sequence) {
                // The metaservers are being told of a snapshot before it.
                return Ok(());
            }
            self.save_pages().await?;
            self.0.platform.cover("volume index is half stored");
            let (root, used) = self.0.map.index.borrow().root();
            let (is_alone, borrowed) = (self.is_alone(), self.borrowed());
            let root = self.save_root(&proto::encode(&root)).await?;
            self.forget_dropped().await?;
            let drop = self.dead(moment.from_order, &root);
            let Moment { sequence, from_order } = moment;
            let body = Checkpoint {
                volume: self.0.id,
                epoch: self.0.epoch,
                root,
                sequence,
                used,
                drop: drop.clone(),
                from_order,
                is_alone,
                borrowed,
            };
            self.0.dropping.borrow_mut().clone_from(&drop);
            let saved = self.0.meta.command(partition_of(self.0.id), Body::Checkpoint(body)).await;
            saved.map_err(|error| {
                note_end(&self.0.ended, &error);
                told(error)
            })?;
            self.0.dropping.borrow_mut().clear();
            self.0.drops_more.set(drop.len() == DROP_MAX);
            self.0.map.index.borrow_mut().thaw();
            self.0.saved.set(sequence);
            let mut orders = self.0.orders.borrow_mut();
            for chunk in &drop {
                orders.remove(chunk);
            }
        }
    }

    /// A checkpoint whose outcome was never heard may have been carried out: what it dropped cannot be dropped
    /// again.
    async fn forget_dropped(&self) -> Result<(), VolumeError> {
        let unsure = self.0.dropping.borrow().clone();
        if unsure.is_empty() {
            return Ok(());
        }
        let all = chunks(&self.0.meta, self.0.id).await?;
        let is_there = |chunk: u64| all.iter().any(|one| one.chunk == chunk && one.row.dropped == 0);
        self.0.orders.borrow_mut().retain(|chunk, _| !unsure.contains(chunk) || is_there(*chunk));
        self.0.dropping.borrow_mut().clear();
        Ok(())
    }

    /// Whether the index that is being stored names only chunks of this volume, not of one it was cloned of.
    fn is_alone(&self) -> bool {
        let orders = self.0.orders.borrow();
        self.0.map.index.borrow().all_in(|chunk| orders.contains_key(&chunk))
    }

    /// Stores the pages of the first moment that is frozen.
    async fn save_pages(&self) -> Result<(), VolumeError> {
        // Whoever began this before may have been given up in the middle.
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
        let (mut root, mut logical) = (Vec::new(), 0);
        for piece in bytes.chunks(self.0.journal.record_max()) {
            let len = piece.len() as u64;
            let (chunk, offset) = self.append_index(vec![Buffer::copy_of(piece).freeze()]).await?;
            root.push(ExtentRow { logical, chunk, offset, len });
            logical += len;
        }
        Ok(root)
    }

    async fn append_index(&self, data: Vec<Bytes>) -> Result<(u64, u64), VolumeError> {
        let record = Record { kind: record_kind::INDEX, sequence: 0, moved_from: 0, entries: Vec::new(), data };
        Ok(self.0.journal.append(record).await?)
    }

    /// Chunks that hold nothing: neither bytes nor pages of the index, now or as it was at a moment that is
    /// not stored yet, nor this root, nor records to read again; and that nothing is appended to any more.
    fn dead(&self, from_order: u64, root: &[ExtentRow]) -> Vec<u64> {
        let (index, orders) = (self.0.map.index.borrow(), self.0.orders.borrow());
        let is_past = self.0.journal.is_past(from_order);
        let is_dead = |(chunk, order): &(&u64, &u64)| {
            is_past(**chunk, **order) && !index.needs(**chunk) && !root.iter().any(|piece| piece.chunk == **chunk)
        };
        orders.iter().filter(is_dead).map(|(chunk, _)| *chunk).take(DROP_MAX).collect()
    }

    /// Saves the index and gives the volume up.
    ///
    /// # Errors
    /// The volume stays this process's until another takes it over; if it was about to be given up it is served
    /// no more, and has to be attached again.
    #[boxed(?Send)]
    pub async fn detach(&self) -> Result<(), VolumeError> {
        if let Some(ended) = self.ended() {
            return Err(ended);
        }
        self.checkpoint().await?;
        if !self.0.map.index.borrow().is_stored() {
            // That stored an earlier moment.
            self.checkpoint().await?;
        }
        for _ in 0..LAST_ROUNDS {
            if !self.0.drops_more.get() {
                break;
            }
            self.checkpoint().await?;
        }
        let is_untidy = self.is_untidy().await?;
        let _one = self.0.saving.lock().await;
        self.give_up(self.0.applied.get(), is_untidy).await
    }

    /// Gives the volume up as it is kept. `sequence`: the last record there is.
    pub(super) async fn give_up(&self, sequence: u64, is_untidy: bool) -> Result<(), VolumeError> {
        // Before anybody knows: the next owner of a volume that was given up waits for no lease.
        self.end("it was detached".into());
        let unused = self.0.journal.forgo();
        let (volume, epoch) = (self.0.id, self.0.epoch);
        let body = Body::DetachVolume(DetachVolume { volume, epoch, sequence, is_untidy, unused });
        self.0.meta.command(partition_of(self.0.id), body).await.map_err(told)?;
        Ok(())
    }
}
