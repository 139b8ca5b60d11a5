//! Appends, fences and seals: one device write each, then a shared flush.
//!
//! `rpc` runs each request to completion in a task of its own, so the counts of writes in flight stay right even if the
//! caller gives up.

use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use platform::clock::Instant;
use platform::disk::DiskError;
use platform::injected::InjectedBug;
use proto::chunk::ShardState;
use proto::disk::packed::RecordRef;
use proto::disk::record::{PAYLOAD_MAX, RecordHeader, RecordKind, record_len};
use types::ids::{Epoch, PlacementId, RequestId};

use super::allocate::Placed;
use super::payload::Payload;
use super::shard::{RecordPlace, Refusal, Shard, ShardKey, Verdict};
use super::shards::Shards;
use super::slots::Slots;
use super::{Purpose, Store, StoreError};

impl From<Refusal> for StoreError {
    fn from(refusal: Refusal) -> StoreError {
        match refusal {
            Refusal::Fenced(stored) => StoreError::Fenced { stored },
            Refusal::Sealed(len) => StoreError::Sealed { len },
            Refusal::WrongOffset(len) => StoreError::WrongOffset { len },
            Refusal::Broken => StoreError::Broken,
        }
    }
}

impl Store {
    /// Appends `payload` at exactly `offset` of the shard under `epoch`; returns when it and all
    /// before it are flushed. Offset 0 of an unknown placement creates the shard. An append that
    /// arrives early waits for those before it until `deadline`. An exact retry succeeds.
    ///
    /// # Errors
    /// See [`StoreError`]. After an error the bytes may or may not be there; after a crash they
    /// may or may not be there; after `Ok` they are.
    #[boxed(?Send)]
    pub async fn append(
        &self,
        target: ShardKey,
        epoch: Epoch,
        offset: u64,
        payload: Bytes,
        request: RequestId,
        deadline: Instant,
    ) -> Result<ShardState, StoreError> {
        self.append_for(Purpose::Data, target, epoch, offset, Payload::new(payload), request, deadline).await
    }

    /// [`Store::append`] for compaction, which may use the reserve because it frees more space.
    ///
    /// # Errors
    /// As [`Store::append`].
    pub async fn append_from_reserve(
        &self,
        target: ShardKey,
        epoch: Epoch,
        offset: u64,
        payload: Bytes,
        request: RequestId,
        deadline: Instant,
    ) -> Result<ShardState, StoreError> {
        let purpose = if payload.len() <= super::RELEASE_LEN_MAX { Purpose::Release } else { Purpose::Compaction };
        self.append_for(purpose, target, epoch, offset, Payload::new(payload), request, deadline).await
    }

    /// Like [`Store::append_from_reserve`], for `len` bytes that are given up. Reads of them fail with `GivenUp`.
    pub async fn append_hole(
        &self,
        target: ShardKey,
        epoch: Epoch,
        offset: u64,
        len: usize,
        request: RequestId,
        deadline: Instant,
    ) -> Result<ShardState, StoreError> {
        self.append_for(Purpose::Compaction, target, epoch, offset, Payload::hole(len), request, deadline).await
    }

    #[expect(clippy::too_many_arguments, reason = "what an append says, and what it is for")]
    async fn append_for(
        &self,
        purpose: Purpose,
        target: ShardKey,
        epoch: Epoch,
        offset: u64,
        payload: Payload,
        request: RequestId,
        deadline: Instant,
    ) -> Result<ShardState, StoreError> {
        if payload.len() == 0 || payload.len() > PAYLOAD_MAX {
            return Err(StoreError::BadRequest("append of 0 or more than 1 MiB"));
        }
        if self.is_failed() {
            return Err(StoreError::Failed);
        }
        let len = payload.len() as u64;
        let checksum = payload.checksum();
        let epoch = self.injected_epoch(target, epoch);
        let pieces = loop {
            let changed = self.0.changed.notified();
            match self.judge(target, epoch, offset, len, checksum)? {
                Verdict::Accept => match self.place(target.placement, payload.len(), purpose)? {
                    Placed::At(pieces) => break pieces,
                    Placed::NeedsNamedSlots => self.name_more_slots().await?,
                },
                Verdict::Retry(end) => {
                    let _pin = self.with_shard(target, Shard::pin)?;
                    self.wait_durable(target, epoch, end, deadline).await?;
                    return self.state_of(target);
                }
                Verdict::Early => {
                    let left = deadline.saturating_since(self.0.platform.clock().now()).min(Duration::from_secs(2));
                    if left.is_zero() || self.0.platform.clock().timeout(left, changed).await.is_err() {
                        let len = self.0.state.borrow().shards.open(target.placement).map_or(0, Shard::accepted_len);
                        return Err(StoreError::WrongOffset { len });
                    }
                }
            }
        };
        let _pin = self.with_shard(target, Shard::pin)?;
        let ticket = self.accept(target, epoch, offset, &pieces, checksum)?;
        self.0.changed.notify_waiters();
        self.write_pieces(purpose, target, epoch, RecordKind::Data, offset, &payload, &pieces, request, ticket).await?;
        self.settled(target, epoch, ticket).await?;
        self.state_of(target)
    }

    /// Injected bug: replaces a stale epoch by the stored one, which disables fencing.
    fn injected_epoch(&self, target: ShardKey, epoch: Epoch) -> Epoch {
        if !self.0.platform.injected(InjectedBug::EpochNotChecked) {
            return epoch;
        }
        self.0.state.borrow().shards.open(target.placement).map_or(epoch, |shard| shard.epoch.max(epoch))
    }

    fn judge(
        &self,
        target: ShardKey,
        epoch: Epoch,
        offset: u64,
        len: u64,
        checksum: u64,
    ) -> Result<Verdict, StoreError> {
        let mut state = self.0.state.borrow_mut();
        if state.shards.view(target.placement).is_none() {
            if offset > 0 {
                // The append that creates the shard may still be on its way.
                return Ok(Verdict::Early);
            }
            if state.is_deleted(target.placement) || state.deleted.may_contain(target.placement) {
                return Err(StoreError::NoShard);
            }
            state.shards.insert(Shard::new(target.chunk, target.placement, target.index, epoch));
        }
        let stored = state_by_key(&state.shards, target)?;
        match state.shards.open(target.placement) {
            Some(shard) => Ok(shard.judge(epoch, offset, len, checksum)?),
            None if epoch.0 != stored.epoch => Err(StoreError::Fenced { stored: Epoch(stored.epoch) }),
            None => Err(StoreError::Sealed { len: stored.len }),
        }
    }

    /// Returns the ticket of the append.
    fn accept(
        &self,
        target: ShardKey,
        epoch: Epoch,
        offset: u64,
        pieces: &[RecordPlace],
        checksum: u64,
    ) -> Result<u64, StoreError> {
        let mut state = self.0.state.borrow_mut();
        let shard = state.shards.open_mut(target.placement).ok_or(StoreError::NoShard)?;
        assert_eq!(shard.epoch, epoch, "accepted under another epoch");
        let mut at = offset;
        let data = pieces
            .iter()
            .map(|piece| {
                let record = RecordRef { offset: at, position: piece.position, len: piece.len as u32 };
                at += piece.len as u64;
                record
            })
            .collect();
        Ok(shard.started(RecordKind::Data, offset, at - offset, checksum, data))
    }

    #[expect(clippy::too_many_arguments, reason = "everything a record's header binds")]
    async fn write_pieces(
        &self,
        purpose: Purpose,
        target: ShardKey,
        epoch: Epoch,
        kind: RecordKind,
        offset: u64,
        payload: &Payload,
        pieces: &[RecordPlace],
        request: RequestId,
        ticket: u64,
    ) -> Result<(), StoreError> {
        let (durable_len, cut) = self.with_shard(target, |shard| (shard.durable_len(), shard.cut))?;
        let mut at = 0;
        let has_siblings = self.is_part_of_larger_piece(request, payload.len());
        // Concurrent records share a flush. A single record is written through instead and needs none.
        let is_alone = pieces.len() == 1 && !has_siblings && self.0.writing.get() == 0 && self.0.flusher.is_idle();
        let is_alone = is_alone && !self.0.platform.injected(InjectedBug::AckBeforeFlush);
        self.0.writing.set(self.0.writing.get() + 1);
        self.0.recent_writes.note(payload.len());
        let from_reserve = if purpose.may_use_reserve() { payload.len() as u64 } else { 0 };
        self.0.writing_from_reserve.update(|bytes| bytes + from_reserve);
        let mut written = Ok(());
        for piece in pieces {
            // Stop if the shard was deleted meanwhile, so that its tombstone waits only for writes already issued.
            if self.with_shard(target, |_| ()).is_err() {
                break;
            }
            let header = RecordHeader {
                kind,
                shard: target.index,
                chunk: target.chunk,
                placement: target.placement,
                epoch,
                offset: offset + at as u64,
                payload_len: piece.len as u32,
                cut,
                durable_len,
                slot_sequence: piece.sequence,
                slot_index: piece.slot_index,
                request,
            };
            let parts = payload.piece(at..at + piece.len).record(self.0.id, &header);
            written = if purpose.may_use_reserve() {
                let write = async || self.write_record(is_alone, piece.position, parts.clone()).await;
                self.0.disk.at_any_rate(record_len(piece.len) as u64, write).await
            } else {
                self.write_record(is_alone, piece.position, parts).await
            };
            if let Err(error) = &written {
                self.0.note_size_limit(piece.position, error);
                break;
            }
            at += piece.len;
        }
        self.0.writing.set(self.0.writing.get() - 1);
        self.0.writing_from_reserve.update(|bytes| bytes - from_reserve);
        self.write_completed(target.placement);
        if has_siblings {
            self.wait_for_writes(target).await;
        }
        let outcome = match written {
            Ok(()) if is_alone => Ok(()),
            Ok(()) if self.0.platform.injected(InjectedBug::AckBeforeFlush) => Ok(()),
            Ok(()) => self.0.flusher.flush(&self.0.data).await,
            Err(error) => Err(Rc::new(error)),
        };
        let outcome = if outcome.is_ok() { self.mark_new_files().await } else { outcome };
        let mut state = self.0.state.borrow_mut();
        let state = &mut *state;
        let Some(shard) = state.shards.open_mut(target.placement) else { return Err(StoreError::NoShard) };
        match outcome {
            Ok(()) => shard.finished(ticket),
            Err(_) => {
                shard.failed(ticket);
                give_back_abandoned(shard, &mut state.slots);
            }
        }
        self.0.changed.notify_waiters();
        outcome.map_err(|error| {
            if matches!(*error, DiskError::Poisoned { .. }) || self.0.flusher_failed(&error) {
                self.0.fail(&error);
            }
            StoreError::Disk(error)
        })
    }

    async fn write_record(&self, is_alone: bool, position: u64, parts: Vec<Bytes>) -> Result<(), DiskError> {
        match is_alone {
            true => self.0.data.write_durable_at(position, parts).await,
            false => self.0.data.write_at(position, parts).await,
        }
    }

    /// Counts a record's write as completed, even if its shard was deleted meanwhile.
    fn write_completed(&self, placement: PlacementId) {
        let mut state = self.0.state.borrow_mut();
        let state = &mut *state;
        if let Some(shard) = state.shards.open_mut(placement) {
            shard.writing -= 1;
            give_back_abandoned(shard, &mut state.slots);
        } else if let Some(deleting) = state.deleting.get_mut(&placement) {
            deleting.shard.writing -= 1;
            self.0.changed.notify_waiters();
        }
    }

    /// Waits until the shard has no write in flight, so that one flush serves all appends of a piece of background work.
    /// Each further flush would cost a hard disk a seek. It does not wait for appends that have yet to arrive.
    async fn wait_for_writes(&self, target: ShardKey) {
        self.0.changed.notify_waiters();
        loop {
            let changed = self.0.changed.notified();
            if !self.with_shard(target, |shard| shard.writing > 0).unwrap_or(false) {
                return;
            }
            changed.await;
        }
    }

    /// Waits until the record of `ticket` and all before it are durable; never acks under an
    /// epoch that is no longer the stored one.
    async fn settled(&self, target: ShardKey, epoch: Epoch, ticket: u64) -> Result<(), StoreError> {
        loop {
            let changed = self.0.changed.notified();
            {
                let state = self.0.state.borrow();
                let shard = state.shards.open(target.placement).ok_or(StoreError::NoShard)?;
                if shard.epoch != epoch && !self.0.platform.injected(InjectedBug::AckAfterFence) {
                    return Err(StoreError::Fenced { stored: shard.epoch });
                }
                if shard.broken {
                    return Err(StoreError::Broken);
                }
                if shard.is_finished(ticket) {
                    return Ok(());
                }
            }
            changed.await;
        }
    }

    async fn wait_durable(
        &self,
        target: ShardKey,
        epoch: Epoch,
        end: u64,
        deadline: Instant,
    ) -> Result<(), StoreError> {
        loop {
            let changed = self.0.changed.notified();
            {
                let state = self.0.state.borrow();
                let shard = state.shards.open(target.placement).ok_or(StoreError::NoShard)?;
                if shard.epoch != epoch {
                    return Err(StoreError::Fenced { stored: shard.epoch });
                }
                if shard.durable_len() >= end {
                    return Ok(());
                }
                if shard.broken {
                    return Err(StoreError::Broken);
                }
            }
            let left = deadline.saturating_since(self.0.platform.clock().now());
            if left.is_zero() || self.0.platform.clock().timeout(left, changed).await.is_err() {
                return Err(StoreError::WrongOffset { len: end });
            }
        }
    }

    /// Durably stores a higher epoch, then returns the length, which covers every acknowledgement ever sent.
    /// Idempotent. An unknown shard is created empty and marked `cut`, because a shard whose first record rotted is
    /// unknown too; it is also marked `from_disk` if recovery found such records.
    ///
    /// # Errors
    /// `Fenced` when a higher epoch is stored already.
    #[boxed(?Send)]
    pub async fn fence(&self, target: ShardKey, epoch: Epoch, request: RequestId) -> Result<ShardState, StoreError> {
        if self.is_failed() {
            return Err(StoreError::Failed);
        }
        self.wait_for_named_slot().await?;
        let repeated = {
            let mut state = self.0.state.borrow_mut();
            if state.is_deleted(target.placement) {
                return Err(StoreError::NoShard);
            }
            if state.shards.view(target.placement).is_none() {
                if self.0.platform.injected(InjectedBug::NeverWrittenNotFenced) && self.has_seen_all_of(target) {
                    return Ok(ShardState { cut: true, is_never_written: true, ..ShardState::default() });
                }
                let mut fresh = Shard::new(target.chunk, target.placement, target.index, Epoch(0));
                fresh.cut = true;
                fresh.from_disk = self.0.may_have_forgotten();
                state.shards.insert(fresh);
            }
            let stored = state_by_key(&state.shards, target)?;
            let Some(shard) = state.shards.open_mut(target.placement).filter(|shard| !shard.sealed) else {
                return Ok(stored);
            };
            if epoch < shard.epoch {
                return Err(StoreError::Fenced { stored: shard.epoch });
            }
            shard.owes_fence |= epoch > shard.epoch;
            shard.epoch = epoch;
            !shard.owes_fence && !shard.is_busy() && !shard.slots.is_empty()
        };
        self.0.changed.notify_waiters();
        if !repeated && !self.0.platform.injected(InjectedBug::AckAfterFence) {
            self.control_record(target, epoch, RecordKind::Fence, request).await?;
        }
        let state = self.state_of(target)?;
        Ok(ShardState { is_never_written: state.len == 0 && self.has_seen_all_of(target), ..state })
    }

    /// Whether the shard was granted after this store was opened, so that the store cannot have forgotten an append to it.
    fn has_seen_all_of(&self, target: ShardKey) -> bool {
        self.0.placement_mark.get().is_some_and(|mark| target.placement > mark)
            || self.0.platform.injected(InjectedBug::OldPlacementNeverWritten)
    }

    /// Fixes the length, which was decided in Raft, and drops the bytes beyond it.
    ///
    /// # Errors
    /// `WrongOffset` when the shard holds less than `len`; `Fenced` under a higher epoch.
    #[boxed(?Send)]
    pub async fn seal(
        &self,
        target: ShardKey,
        epoch: Epoch,
        len: u64,
        request: RequestId,
    ) -> Result<ShardState, StoreError> {
        self.wait_for_named_slot().await?;
        {
            let mut state = self.0.state.borrow_mut();
            let stored = state.shards.view(target.placement).ok_or(StoreError::NoShard)?.state;
            let Some(shard) = state.shards.open_mut(target.placement).filter(|shard| !shard.sealed) else {
                return if stored.len == len { Ok(stored) } else { Err(StoreError::Sealed { len: stored.len }) };
            };
            if epoch < shard.epoch {
                return Err(StoreError::Fenced { stored: shard.epoch });
            }
            if shard.durable_len() < len {
                return Err(StoreError::WrongOffset { len: shard.durable_len() });
            }
            shard.epoch = epoch;
            shard.seal_at(len);
        }
        self.0.changed.notify_waiters();
        self.control_record(target, epoch, RecordKind::Seal, request).await?;
        self.close_slots(target.placement);
        self.state_of(target)
    }

    /// Releases the space reserved for the unused rest of a sealed shard's slots, and converts the shard to its compact
    /// sealed form.
    fn close_slots(&self, placement: PlacementId) {
        let mut state = self.0.state.borrow_mut();
        let state = &mut *state;
        if let Some(shard) = state.shards.open(placement) {
            shard.slots.iter().for_each(|(slot, _)| state.slots.filled(*slot));
            state.untrimmed.push_back(placement);
        }
        state.shards.pack_if_settled(placement);
    }

    async fn control_record(
        &self,
        target: ShardKey,
        epoch: Epoch,
        kind: RecordKind,
        request: RequestId,
    ) -> Result<(), StoreError> {
        // The caller has just waited for a named slot, and this record needs one at most.
        let Placed::At(pieces) = self.place(target.placement, 0, Purpose::Control)? else {
            return Err(StoreError::Full);
        };
        let _pin = self.with_shard(target, Shard::pin)?;
        let (ticket, len) = {
            let mut state = self.0.state.borrow_mut();
            let shard = state.shards.open_mut(target.placement).ok_or(StoreError::NoShard)?;
            if shard.broken {
                // A fence makes the shard writable again; the failed writes before it are cut off.
                shard.broken = false;
                shard.cut = true;
            }
            (shard.started(kind, shard.accepted_len(), 0, 0, Vec::new()), shard.accepted_len())
        };
        let none = Payload::default();
        self.write_pieces(Purpose::Control, target, epoch, kind, len, &none, &pieces, request, ticket).await?;
        self.settled(target, epoch, ticket).await?;
        if let Some(shard) = self.0.state.borrow_mut().shards.open_mut(target.placement) {
            shard.owes_fence = false;
        }
        Ok(())
    }

    fn with_shard<T>(&self, target: ShardKey, look: impl FnOnce(&Shard) -> T) -> Result<T, StoreError> {
        self.0.state.borrow().shards.open(target.placement).map(look).ok_or(StoreError::NoShard)
    }

    fn state_of(&self, target: ShardKey) -> Result<ShardState, StoreError> {
        self.shard(target.placement).ok_or(StoreError::NoShard)
    }
}

impl super::OpenStore {
    /// Whether the file refuses everything from now on.
    fn flusher_failed(&self, error: &DiskError) -> bool {
        matches!(error, DiskError::Io { op, .. } if op.contains("flush") || op.contains("sync"))
    }
}

/// The state of a shard that a request may change.
fn state_by_key(shards: &Shards, target: ShardKey) -> Result<ShardState, StoreError> {
    let shard = shards.view(target.placement).ok_or(StoreError::NoShard)?;
    if shard.key != target {
        return Err(StoreError::BadRequest("placement belongs to another chunk or shard"));
    }
    Ok(shard.state)
}

/// Slots without a durable record go back when no write can land in them any more.
fn give_back_abandoned(shard: &mut Shard, slots: &mut Slots) {
    if shard.writing == 0 {
        slots.give_back(shard.abandoned.drain(..));
    }
}
