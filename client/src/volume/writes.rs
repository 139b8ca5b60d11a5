//! The path of a change: into the write queue, the journal and the index.
//!
//! A change is acknowledged when its record is durable on all shards, and in record order. So at each acknowledgement
//! all earlier changes are in the index, and the index equals a replay of the journal up to that record.

use std::rc::Rc;

use bytes::Bytes;
use platform::injected::InjectedBug;
use proto::disk::journal::{Entry, EntryKind};

use super::device::{Volume, VolumeState};
use super::error::VolumeError;
use super::index::mapped::PagePin;
use super::index::{Index, ReplayStart};
use super::write_path::range_locks::RangeGuard;
use super::write_path::stripe_cut::Cut;
use super::write_path::write_queue::{CompletedRecord, QueuedChange, TOGETHER_MAX, Wait};

/// Smaller changes are refused in an index page that is already too fragmented.
const TINY_WRITE: u32 = 512;

impl Volume {
    /// Queues a change. The returned receiver gets the result when its record completes.
    pub(crate) async fn enter(
        &self,
        entry: Entry,
        data: Bytes,
        lock: Option<&Rc<RangeGuard>>,
    ) -> Result<Wait, VolumeError> {
        let pin = self.pinned_change(entry).await?;
        self.wait_for_room().await?;
        let wait = self.0.queue.push(entry, data, pin, lock.cloned(), false);
        self.pump_soon();
        Ok(wait)
    }

    /// Queues up to [`TOGETHER_MAX`] small changes that must share one record.
    pub(crate) async fn enter_together(
        &self,
        changes: Vec<(Entry, Bytes)>,
        lock: &Rc<RangeGuard>,
    ) -> Result<Vec<Wait>, VolumeError> {
        assert!(changes.len() <= TOGETHER_MAX, "they fit into a record beside others");
        let mut pins = Vec::new();
        for (entry, _) in &changes {
            pins.push(self.pinned_change(*entry).await?);
        }
        self.wait_for_room().await?;
        let mut waits = Vec::new();
        let last = changes.len();
        for (number, ((entry, data), pin)) in (1..).zip(changes.into_iter().zip(pins)) {
            waits.push(self.0.queue.push(entry, data, pin, Some(Rc::clone(lock)), number < last));
        }
        self.pump_soon();
        Ok(waits)
    }

    /// Waits for room in the write queue, which is the last wait before a change is queued. Fails if the volume has
    /// been detached since the change was admitted, because nothing may be appended then.
    async fn wait_for_room(&self) -> Result<(), VolumeError> {
        self.0.queue.wait_for_room().await;
        self.flush()
    }

    /// Starts records after the other ready tasks have run, so that requests that arrived together share one.
    fn pump_soon(&self) {
        // A record of stripes should also see the further pieces of its request.
        if self.0.queue.has_batch() && self.0.journal.stripes.room().is_none() {
            self.pump();
        } else if self.0.queue.schedule() {
            let this = self.clone();
            self.0.platform.tasks().spawn(async move {
                this.0.queue.unschedule();
                this.pump();
            });
        }
    }

    /// Pins the index pages of a client's change. Tiny writes are refused where the index is too fragmented, because an
    /// index page must fit into one record.
    async fn pinned_change(&self, entry: Entry) -> Result<PagePin, VolumeError> {
        let pin = self.0.map.pin(entry.start, entry.len.into()).await?;
        if entry.len < TINY_WRITE && self.0.map.index.borrow().is_fragmented(entry.start, entry.len.into()) {
            return Err(VolumeError::Refused(format!(
                "what lies around byte {} is in too many small pieces; write {TINY_WRITE} bytes or more at once there",
                entry.start
            )));
        }
        Ok(pin)
    }

    /// Begins the records that are due.
    fn pump(&self) {
        let VolumeState { queue, journal, .. } = &*self.0;
        let room = journal.stripes.room();
        while queue.is_record_due(room) {
            let cut = room.and_then(|room| queue.cut(room)).filter(|cut| journal.stripes.is_ready(cut.len));
            let (sequence, changes) = cut.map_or_else(|| queue.take(journal.record_max()), |cut| queue.take_cut(cut));
            self.begin(sequence, changes, cut);
        }
    }

    /// Appends a record in a task of its own, so that it completes even if its clients disconnect.
    fn begin(&self, sequence: u64, changes: Vec<QueuedChange>, cut: Option<Cut>) {
        let begun = self.0.platform.clock().now();
        let this = self.clone();
        let entries = changes.iter().map(|change| change.entry).collect();
        let data = changes.iter().map(|change| change.data.clone()).collect();
        let acknowledged = self.0.queue.acknowledged(self.0.checkpointer.saved().unwrap_or(0));
        let record = self.0.journal.record_of_changes(sequence, acknowledged, entries, data);
        self.0.platform.tasks().spawn(async move {
            let appended = match cut {
                Some(cut) => Box::pin(this.0.journal.append_striped(record, cut.len)).await,
                None => this.0.journal.append(record).await,
            };
            let result = appended.map_err(|error| {
                let stop_reason = this.ended();
                let error = stop_reason.unwrap_or_else(|| VolumeError::from(error));
                if matches!(error, VolumeError::Fenced(_)) {
                    this.0.stop_reason.borrow_mut().get_or_insert(error.clone());
                }
                error
            });
            this.0.queue.complete(CompletedRecord { sequence, changes, begun, result });
            this.settle();
            this.pump();
        });
    }

    /// Applies completed records to the index, in order, and answers their clients.
    pub(crate) fn settle(&self) {
        if self.0.hold.get().is_some() && !self.0.platform.injected(InjectedBug::GroupNotHeld) {
            return;
        }
        while let Some(record) = self.0.queue.next_completed() {
            match record.result {
                Ok((chunk, offset)) => self.apply(&record, chunk, offset),
                Err(_) if self.0.map.cipher.is_some() => {
                    let changes = record.changes.iter().map(|change| (&change.entry, &change.data, change.with_next));
                    self.0.range_locks.note_failed(record.sequence, changes);
                }
                Err(_) => {}
            }
            record.answer();
        }
    }

    fn apply(&self, record: &CompletedRecord, chunk: u64, offset: u64) {
        let order = self.0.orders.borrow().get(&chunk).copied().filter(|_| !self.0.journal.stripes.chunks.has(chunk));
        self.0.queue.note_applied(record, order, self.0.platform.clock().now());
        let entries: Vec<Entry> = record.changes.iter().map(|change| change.entry).collect();
        apply_record(&mut self.0.map.index.borrow_mut(), &entries, 0, chunk, offset);
        self.0.defrag_queue.note_applied(&entries);
        if self.0.map.cipher.is_some() {
            self.0.range_locks.note_applied(&entries);
        }
    }

    /// Where a replay must start: every record in a chunk of a lower order is already in the index.
    pub(crate) fn replay_start(&self) -> ReplayStart {
        let VolumeState { queue, journal, platform, .. } = &*self.0;
        let orders = self.0.orders.borrow();
        let behind_all = || orders.values().max().map_or(0, |order| order + 1);
        if platform.injected(InjectedBug::VolumeTrimmedEarly) {
            return ReplayStart { copies: behind_all(), stripes: behind_all() };
        }
        // A later record can be in an earlier chunk: completed there if that chunk failed afterwards, or still in
        // flight if one of its disks turned slow and newer appends moved on to later chunks.
        let unsettled = queue.unapplied_chunks().into_iter().chain(journal.open_for_changes());
        let unsettled = unsettled.chain(journal.stripes.open());
        let mut start = ReplayStart { copies: queue.applied_order(), stripes: journal.stripes.chunks.next_order() };
        for (chunk, order) in unsettled.filter_map(|chunk| orders.get_key_value(&chunk)) {
            let of_its_kind = if journal.stripes.chunks.has(*chunk) { &mut start.stripes } else { &mut start.copies };
            *of_its_kind = (*of_its_kind).min(*order);
        }
        if platform.injected(InjectedBug::StripesReplayedLikeCopies) {
            start.stripes = start.copies;
        }
        start
    }
}

/// Applies a record, whose data starts at `offset` of `chunk`, to the index.
pub(crate) fn apply_record(index: &mut Index, entries: &[Entry], moved_from: u64, chunk: u64, offset: u64) {
    let mut at = offset;
    for entry in entries {
        let start = entry.start;
        let len = u64::from(entry.len);
        match entry.kind {
            EntryKind::Clear => index.clear(start, len),
            EntryKind::Write => {
                if moved_from == 0 {
                    index.set(start, len, chunk, at);
                } else {
                    index.set_moved(moved_from, start, len, chunk, at);
                }
                at += len;
            }
        }
    }
}
