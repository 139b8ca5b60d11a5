//! Moves volume data to new places in the journal, in records that are never replayed.

use bytes::Bytes;
use platform::buffer::Buffer;
use platform::injected::InjectedBug;
use platform::tasks::TaskHandle;
use proto::journal::{ENTRIES_MAX, ENTRY_LEN, Entry, EntryKind, HEAD_LEN, record_kind};

use super::device::Volume;
use super::error::VolumeError;
use super::journal::{MoveLayout, Record};
use super::mapped::PagePin;
use super::writes::apply_record;

/// Data is split to fill an append only in multiples of this size.
const CUT: u64 = 4 << 10;

/// A record of moved data that is being assembled.
struct Copies {
    from: u64,
    entries: Vec<Entry>,
    data: Vec<Bytes>,
    /// Keeps the ranges' index pages in memory until the index points to the copies.
    pins: Vec<PagePin>,
}

/// Pipeline for moved data: one batch is assembled while the previous one is appended.
pub(super) struct MovePipeline {
    volume: Volume,
    layout: MoveLayout,
    /// Bytes that the records have so far.
    len: u64,
    records: Vec<Copies>,
    running: Option<TaskHandle<Result<(), VolumeError>>>,
}

impl MovePipeline {
    pub(super) async fn new(volume: &Volume) -> Result<MovePipeline, VolumeError> {
        let layout = volume.0.journal.moving().await?;
        Ok(MovePipeline { volume: volume.clone(), layout, len: 0, records: Vec::new(), running: None })
    }

    /// Adds volume data that was read from chunk `from`.
    pub(super) async fn add(&mut self, from: u64, mut start: u64, mut data: Bytes) -> Result<(), VolumeError> {
        while !data.is_empty() {
            let goes_on = |last: &Copies| last.from == from && last.entries.len() < ENTRIES_MAX;
            let is_new = !self.records.last().is_some_and(goes_on);
            let head = ENTRY_LEN as u64 + if is_new { HEAD_LEN as u64 } else { 0 };
            let room = self.layout.room.saturating_sub(self.len + head);
            let len = if data.len() as u64 <= room { data.len() as u64 } else { room / CUT * CUT };
            if len == 0 {
                assert!(!self.records.is_empty(), "an append takes one piece at least");
                self.flush().await?;
                continue;
            }
            let entry = Entry { kind: EntryKind::Write, start, len: len as u32 };
            let pin = self.volume.0.map.pin(start, len).await?;
            if is_new {
                self.records.push(Copies { from, entries: Vec::new(), data: Vec::new(), pins: Vec::new() });
            }
            if let Some(record) = self.records.last_mut() {
                record.entries.push(entry);
                record.data.push(data.split_to(len as usize));
                record.pins.push(pin);
            }
            self.len += head + len;
            start += len;
        }
        Ok(())
    }

    /// Waits for the previous append, then starts appending the assembled batch.
    async fn flush(&mut self) -> Result<(), VolumeError> {
        self.settle().await?;
        let (records, len) = (std::mem::take(&mut self.records), std::mem::take(&mut self.len));
        if !records.is_empty() {
            let (volume, layout) = (self.volume.clone(), self.layout);
            let copied = async move { volume.copy_out(layout, records, len).await };
            self.running = Some(self.volume.0.platform.tasks().spawn(copied));
        }
        Ok(())
    }

    /// Waits for what is being appended.
    async fn settle(&mut self) -> Result<(), VolumeError> {
        let Some(running) = self.running.take() else { return Ok(()) };
        running.await.unwrap_or_else(|_| Err(VolumeError::Unavailable("the process is stopping".into())))
    }

    /// Appends what is left and waits until it is in the index.
    pub(super) async fn finish(mut self) -> Result<(), VolumeError> {
        self.flush().await?;
        self.settle().await
    }
}

impl Volume {
    /// Appends moved data and points the index at it, except where the range was overwritten meanwhile.
    async fn copy_out(&self, layout: MoveLayout, records: Vec<Copies>, len: u64) -> Result<(), VolumeError> {
        let mut bytes = Buffer::with_capacity(len as usize);
        let mut starts = Vec::with_capacity(records.len());
        let mut pins = Vec::new();
        let mut moved = Vec::with_capacity(records.len());
        for Copies { from, entries, data, pins: more } in records {
            let record = Record { kind: record_kind::MOVED, sequence: 0, moved_from: from, entries, data };
            starts.push(self.0.journal.encode(&record, &mut bytes));
            moved.push((from, record.entries));
            pins.extend(more);
        }
        let (chunk, offset, _open) = self.0.journal.append_moved(layout, bytes).await?;
        // The chunk counts as open until the index names it: otherwise a checkpoint might drop it.
        let mut index = self.0.map.index.borrow_mut();
        for ((from, entries), start) in moved.into_iter().zip(starts) {
            let from = if self.0.platform.injected(InjectedBug::VolumeMoveUnchecked) { 0 } else { from };
            if apply_record(&mut index, &entries, from, chunk, offset + start) > 0 {
                self.0.platform.cover("volume write wins over a move");
            }
        }
        Ok(())
    }
}
