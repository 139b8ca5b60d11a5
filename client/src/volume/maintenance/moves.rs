//! Moves volume data to new places in the journal, in records that are never replayed.

use bytes::Bytes;
use platform::injected::InjectedBug;
use platform::tasks::TaskHandle;
use proto::disk::journal::{ENTRIES_MAX, ENTRY_LEN, Entry, EntryKind, HEAD_LEN, record_kind};

use crate::volume::device::Volume;
use crate::volume::error::VolumeError;
use crate::volume::index::Index;
use crate::volume::index::mapped::PagePin;
use crate::volume::index::read_plan::StoredRange;
use crate::volume::write_path::journal::{MoveLayout, Record};

/// Data is split to fill an append only in multiples of this size.
const CUT: u64 = 4 << 10;

/// A record of moved data that is being assembled.
#[derive(Default)]
struct Copies {
    /// Where the data of each entry was read.
    sources: Vec<StoredRange>,
    data: Vec<Bytes>,
    /// Keeps the ranges' index pages in memory until the index points to the copies.
    pins: Vec<PagePin>,
}

/// Pipeline for moved data: one batch is assembled while the previous one is appended.
pub(crate) struct MovePipeline {
    volume: Volume,
    layout: MoveLayout,
    /// Bytes that the records have so far.
    len: u64,
    records: Vec<Copies>,
    running: Option<TaskHandle<Result<(), VolumeError>>>,
}

impl MovePipeline {
    pub(crate) async fn new(volume: &Volume) -> Result<MovePipeline, VolumeError> {
        let layout = volume.0.journal.moving().await?;
        Ok(MovePipeline { volume: volume.clone(), layout, len: 0, records: Vec::new(), running: None })
    }

    /// Adds volume data that was read at `source`. Consecutive calls yield contiguous data, whatever their chunks.
    pub(crate) async fn add(&mut self, mut source: StoredRange, mut data: Bytes) -> Result<(), VolumeError> {
        while !data.is_empty() {
            let goes_on = |last: &Copies| last.sources.len() < ENTRIES_MAX;
            let is_new = !self.records.last().is_some_and(goes_on);
            let head = ENTRY_LEN as u64 + if is_new { HEAD_LEN as u64 } else { 0 };
            let room = self.layout.room.saturating_sub(self.len + head);
            let len = if data.len() as u64 <= room { data.len() as u64 } else { room / CUT * CUT };
            if len == 0 {
                assert!(!self.records.is_empty(), "an append takes one piece at least");
                self.flush().await?;
                continue;
            }
            let pin = self.volume.0.map.pin(source.start, len).await?;
            if is_new {
                self.records.push(Copies::default());
            }
            if let Some(record) = self.records.last_mut() {
                record.sources.push(StoredRange { len, ..source });
                record.data.push(data.split_to(len as usize));
                record.pins.push(pin);
            }
            self.len += head + len;
            source =
                StoredRange { start: source.start + len, len: source.len - len, offset: source.offset + len, ..source };
        }
        Ok(())
    }

    /// Waits for the previous append, then starts appending the assembled batch.
    async fn flush(&mut self) -> Result<(), VolumeError> {
        self.settle().await?;
        let records = std::mem::take(&mut self.records);
        let len = std::mem::take(&mut self.len);
        if !records.is_empty() {
            let volume = self.volume.clone();
            let layout = self.layout;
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
    pub(crate) async fn finish(mut self) -> Result<(), VolumeError> {
        self.flush().await?;
        self.settle().await
    }
}

impl Volume {
    /// Appends moved data and points the index at it, except where the range was overwritten meanwhile.
    async fn copy_out(&self, layout: MoveLayout, records: Vec<Copies>, len: u64) -> Result<(), VolumeError> {
        let mut bytes = self.0.journal.begin_moves(layout, len as usize);
        let mut moved = Vec::new();
        let mut pins = Vec::new();
        for Copies { sources, data, pins: more } in records {
            let entry =
                |source: &StoredRange| Entry { kind: EntryKind::Write, start: source.start, len: source.len as u32 };
            let entries = sources.iter().map(entry).collect();
            // Only a replay would use this field, so naming the first of several source chunks is enough.
            let moved_from = sources.first().map_or(0, |source| source.chunk);
            let record = Record { kind: record_kind::MOVED, moved_from, entries, data, ..Record::default() };
            let mut at = self.0.journal.encode(&record, &mut bytes);
            for source in sources {
                moved.push((source, at));
                at += source.len;
            }
            pins.extend(more);
        }
        let (chunk, offset, _open) = self.0.journal.append_moved(layout, bytes).await?;
        self.note_expansion(moved.iter().map(|(source, _)| source.chunk).collect(), chunk).await?;
        // The chunk counts as open until the index names it: otherwise a checkpoint might drop it.
        let mut index = self.0.map.index.borrow_mut();
        for (source, at) in moved {
            if self.0.platform.injected(InjectedBug::VolumeMoveUnchecked) {
                index.set(source.start, source.len, chunk, offset + at);
            } else if remap(&mut index, source, chunk, offset + at) < source.len {
                self.0.platform.cover("volume write wins over a move");
            }
        }
        Ok(())
    }
}

/// Points the bytes that are still at `source` to their copy at `offset` of `chunk`; returns their number. Offsets are
/// compared as well as chunks, because a source chunk that is still open may have taken a newer write of the range.
fn remap(index: &mut Index, source: StoredRange, chunk: u64, offset: u64) -> u64 {
    let mut moved = 0;
    for range in index.lookup(source.start, source.len) {
        let skip = range.start - source.start;
        if range.at == Some((source.chunk, source.offset + skip)) {
            moved += index.set_moved(source.chunk, range.start, range.len, chunk, offset + skip);
        }
    }
    moved
}

#[cfg(test)]
mod tests {
    use super::{Index, StoredRange, remap};

    #[test]
    fn a_newer_write_in_the_source_chunk_wins_over_a_move() {
        let mut index = Index::default();
        index.set(0, 30, 1, 100);
        index.set(10, 10, 1, 500);
        assert_eq!(remap(&mut index, StoredRange { start: 0, len: 30, chunk: 1, offset: 100 }, 2, 0), 20);
        let places: Vec<_> = index.lookup(0, 30).iter().filter_map(|range| range.at).collect();
        assert_eq!(places, [(2, 0), (1, 500), (2, 20)]);
    }
}
