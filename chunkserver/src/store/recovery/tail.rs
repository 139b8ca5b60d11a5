//! The tail of an unsealed shard after a crash: which records count, where it ends.
//!
//! A bad record below a later record's durable mark is rot: it stays a hole that reads report and repair fills. Any
//! other bad record ends the shard, which then reports its length as a lower bound and takes no appends until it is
//! fenced. The simulator's model `torn_or_rot` checks this rule.
//!
//! A sector that cannot be read counts as a bad record, since it may have been the header of one.
//!
//! The records that are cut off stay in their slots. They may have been acknowledged and have rotted since, so their intact
//! blocks can be read until the shard is sealed.

use futures_util::{StreamExt, stream};
use platform::buffer::Buffer;
use platform::disk::DiskError;
use platform::disk::bad_sectors::is_bad_block;
use proto::disk::packed::RecordRef;
use proto::disk::record::{BLOCK, RecordHeader, RecordKind, is_inline, payload_start, record_len, verify_blocks};
use types::ids::{Epoch, PlacementId, StoreId};

use crate::store::data_files::DataFiles;
use crate::store::shard::Shard;

/// Bytes read at once while one record follows the other.
const WINDOW: usize = 64 << 10;
/// Bytes read at once after the last record found. The rest of the slot must be searched too, because a later record
/// would show that the gap before it is rot.
const WINDOW_BEYOND: usize = 512 << 10;
/// Payloads of a shard checked at once.
const PAYLOADS_AT_ONCE: usize = 2;

/// Reads the slots of a store that is being opened, or of one shard.
pub struct SlotReader<'a> {
    pub data: &'a DataFiles,
    pub store: StoreId,
    pub slot_size: u64,
    /// Called after each device read.
    pub progress: &'a dyn Fn(),
    /// Injected bug: treats rot as a torn tail.
    pub cut_at_rot: bool,
}

impl SlotReader<'_> {
    pub(super) async fn read(&self, position: u64, len: usize) -> Result<Buffer, DiskError> {
        self.data.read_at(position, len).await.inspect(|_| (self.progress)())
    }

    /// The header in `block`, if it is intact and was written for this shard in this use of the slot.
    fn header_in(&self, block: &[u8], placement: PlacementId, sequence: u64) -> Option<RecordHeader> {
        let header = RecordHeader::decode(block, self.store).ok()?;
        (header.placement == placement && header.slot_sequence == sequence).then_some(header)
    }
}

/// Finds the data records of a sealed shard in its slots. Those that are damaged stay holes.
pub async fn records_of(reader: &SlotReader<'_>, sealed: Shard) -> Result<Vec<RecordRef>, DiskError> {
    let len = sealed.durable_len();
    let mut shard = Shard::new(sealed.chunk, sealed.placement, sealed.index, Epoch(0));
    shard.slots = sealed.slots;
    let mut tail = Tail::new(&mut shard, false);
    scan(reader, &mut tail).await?;
    // If the scan found the seal, the records are already in `shard.records`. If the seal record is damaged, they are
    // still in `found`. No payload is verified here, because every read verifies its own.
    let found = tail.found;
    Ok(shard.records.into_iter().chain(found).filter(|record| record.offset < len).collect())
}

/// Finds the data records of a shard that begin at `len` or later, in order of offset. `slots` has each slot with its sequence.
pub async fn records_from(
    reader: &SlotReader<'_>,
    placement: PlacementId,
    slots: &[(u64, u64)],
    mut len: u64,
) -> Result<Vec<RecordRef>, DiskError> {
    let mut records = Vec::new();
    for (slot, sequence) in slots.iter().copied() {
        let mut position = reader.data.slot_start(slot);
        let mut window = Window::new(reader, (slot + 1) * reader.slot_size);
        window.step = WINDOW_BEYOND;
        while position < window.end {
            let Some(header) = reader.header_in(window.block(position).await?, placement, sequence) else {
                position += BLOCK as u64;
                continue;
            };
            let record = RecordRef { offset: header.offset, position, len: header.payload_len };
            if header.kind == RecordKind::Data && record.offset >= len {
                len = record.end_offset();
                records.push(record);
            }
            position += record_len(record.len as usize) as u64;
        }
    }
    Ok(records)
}

/// An intact header of the latest use of a slot, which has the highest sequence. The first block is left out.
pub(super) async fn newest_header(reader: &SlotReader<'_>, slot: u64) -> Result<Option<RecordHeader>, DiskError> {
    let mut window = Window::new(reader, (slot + 1) * reader.slot_size);
    window.step = WINDOW_BEYOND;
    let mut newest = None;
    for position in (reader.data.slot_start(slot)..window.end).step_by(BLOCK).skip(1) {
        let header = RecordHeader::decode_name(window.block(position).await?, reader.store).ok();
        newest = header.into_iter().chain(newest).max_by_key(|header: &RecordHeader| header.slot_sequence);
    }
    Ok(newest)
}

/// Reads the tail of a shard. `gap` means that a slot is missing after its known ones. Returns `false` if the shard was
/// deleted.
pub(super) async fn recover(reader: &SlotReader<'_>, shard: &mut Shard, gap: bool) -> Result<bool, DiskError> {
    if let Some((slot, sequence)) = shard.slots.first().copied() {
        let block = reader.read(reader.data.slot_start(slot), BLOCK).await?;
        let header = RecordHeader::decode(&block, reader.store);
        if header.is_ok_and(|header| {
            header.kind == RecordKind::Tombstone
                && header.placement == shard.placement
                && header.slot_sequence == sequence
        }) {
            return Ok(false);
        }
    }
    if shard.sealed {
        return Ok(true);
    }
    let mut tail = Tail::new(shard, reader.cut_at_rot);
    let is_sealed = scan(reader, &mut tail).await?;
    if tail.rot > 0 {
        tail.shard.has_holes = true;
        tracing::warn!(placement = %tail.shard.placement, records = tail.rot, "rotten records below the durable mark");
    }
    if !is_sealed {
        tail.bad |= gap;
        settle(reader, tail).await?;
    }
    Ok(true)
}

/// Collects every record after the durable tail, slot by slot. Returns `true` if it found a seal.
async fn scan(reader: &SlotReader<'_>, tail: &mut Tail<'_>) -> Result<bool, DiskError> {
    let (mut index, mut position) = tail.shard.durable_tail;
    while let Some((slot, sequence)) = tail.shard.slots.get(index as usize).copied() {
        position = position.max(reader.data.slot_start(slot));
        let mut window = Window::new(reader, (slot + 1) * reader.slot_size);
        while position < window.end {
            let block = window.block(position).await?;
            let Some(header) = reader.header_in(block, tail.shard.placement, sequence) else {
                tail.bad |= RecordHeader::resembles(block, tail.shard.placement, sequence) || is_bad_block(block);
                tail.skipped += BLOCK as u64;
                position += BLOCK as u64;
                window.step = WINDOW_BEYOND;
                continue;
            };
            let len = record_len(header.payload_len as usize) as u64;
            if !tail.take(header, position) {
                tail.skipped += BLOCK as u64;
                position += BLOCK as u64;
                continue;
            }
            window.step = WINDOW;
            tail.skipped = 0;
            position += len;
            tail.shard.durable_tail = (index, position);
            if tail.shard.sealed {
                return Ok(true);
            }
        }
        index += 1;
        position = 0;
    }
    Ok(false)
}

/// Verifies the payloads that no later durable mark covers, and sets the shard's length.
async fn settle(reader: &SlotReader<'_>, mut tail: Tail<'_>) -> Result<(), DiskError> {
    let mut len = tail.len;
    let mark = tail.mark;
    let unvouched = tail.found.iter().filter(|record| record.offset + u64::from(record.len) > mark);
    let mut checks = stream::iter(unvouched.map(|record| async move {
        let good = payload_is_good(reader, *record).await?;
        Ok::<_, DiskError>((record.offset, good))
    }))
    .buffered(PAYLOADS_AT_ONCE);
    while let Some(check) = checks.next().await {
        let (offset, good) = check?;
        if !good {
            tail.bad = true;
            len = len.min(offset);
            break;
        }
    }
    drop(checks);
    tail.shard.records.extend(tail.found.iter().filter(|record| record.offset + u64::from(record.len) <= len));
    tail.shard.set_recovered_len(len);
    if tail.bad {
        tracing::info!(placement = %tail.shard.placement, len, "a torn tail was cut");
        // The injected bug assumes that the cut bytes were never acknowledged.
        tail.shard.cut = !tail.cut_at_rot;
        tail.shard.broken = !tail.cut_at_rot;
    }
    // The next record goes to a fresh slot: nothing that may have been acked is overwritten.
    tail.shard.tail = 0;
    tail.shard.durable_tail = (tail.shard.slots.len() as u32, 0);
    Ok(())
}

pub(super) async fn payload_is_good(reader: &SlotReader<'_>, record: RecordRef) -> Result<bool, DiskError> {
    let len = record.len as usize;
    let bytes = reader.read(record.position, record_len(len)).await?;
    if bytes.len() < record_len(len) {
        return Ok(false);
    }
    let start = payload_start(len);
    let payload = if is_inline(len) { &bytes[start..start + len] } else { &bytes[start..] };
    Ok(verify_blocks(&bytes[..BLOCK], len, 0, payload).is_ok())
}

/// Blocks of a slot, read ahead in one piece.
struct Window<'a> {
    reader: &'a SlotReader<'a>,
    /// Where the slot ends.
    end: u64,
    /// Bytes to read next.
    step: usize,
    start: u64,
    bytes: Buffer,
}

impl<'a> Window<'a> {
    fn new(reader: &'a SlotReader<'a>, end: u64) -> Window<'a> {
        Window { reader, end, step: WINDOW, start: 0, bytes: Buffer::zeroed(0) }
    }

    /// The block at `position`; zeros beyond the file's end.
    async fn block(&mut self, position: u64) -> Result<&[u8], DiskError> {
        let held = self.start..self.start + self.bytes.len() as u64;
        if !held.contains(&position) || position + BLOCK as u64 > held.end {
            let len = self.step.min((self.end - position) as usize);
            let mut bytes = self.reader.read(position, len).await?;
            if bytes.len() < BLOCK {
                bytes = Buffer::zeroed(BLOCK);
            }
            (self.start, self.bytes) = (position, bytes);
        }
        let at = (position - self.start) as usize;
        Ok(&self.bytes[at..at + BLOCK])
    }
}

/// A shard's tail while it is read.
struct Tail<'a> {
    shard: &'a mut Shard,
    /// Bytes found so far.
    len: u64,
    /// Highest durable mark seen in any record.
    mark: u64,
    found: Vec<RecordRef>,
    /// Intact records that follow a missing one, and were written before that was durable.
    behind_gap: Vec<RecordRef>,
    /// A record is bad, and no later durable mark covers it.
    bad: bool,
    rot: u64,
    /// The bytes of the slots that were passed over since the last record.
    skipped: u64,
    /// Injected bug: treats rot as a torn tail.
    cut_at_rot: bool,
}

impl Tail<'_> {
    fn new(shard: &mut Shard, cut_at_rot: bool) -> Tail<'_> {
        let len = shard.durable_len();
        Tail {
            shard,
            len,
            mark: len,
            found: Vec::new(),
            behind_gap: Vec::new(),
            bad: false,
            rot: 0,
            skipped: 0,
            cut_at_rot,
        }
    }

    /// Adds a valid record. Returns `false` if it does not continue the shard, as with leftovers of a failed write.
    fn take(&mut self, header: RecordHeader, position: u64) -> bool {
        let record = RecordRef { offset: header.offset, position, len: header.payload_len };
        let is_data = header.kind == RecordKind::Data;
        if header.kind == RecordKind::Tombstone || is_data && header.offset < self.len {
            return false;
        }
        if header.offset > self.len.saturating_add(self.skipped) {
            // The missing records have no room before it, so this is a stray copy of a later header.
            self.bad = true;
            return false;
        }
        if header.offset > self.len {
            if header.durable_len <= self.len || self.cut_at_rot {
                // Written before the missing bytes were durable, so it may never have been acknowledged.
                self.bad = true;
                self.behind_gap.extend(is_data.then_some(record));
                return false;
            }
            self.keep_records_behind_rot(header.offset);
        }
        self.behind_gap.clear();
        self.bad = false;
        self.shard.epoch = self.shard.epoch.max(header.epoch);
        if is_data {
            self.mark = self.mark.max(header.durable_len);
            self.len = record.end_offset();
            self.found.push(record);
        } else {
            self.take_fence_or_seal(&header);
        }
        true
    }

    /// The gap has turned out to be rot, so the intact records between it and `end` count.
    fn keep_records_behind_rot(&mut self, end: u64) {
        self.rot += 1;
        for record in &self.behind_gap {
            if record.offset >= self.len && record.end_offset() <= end {
                self.len = record.end_offset();
                self.found.push(*record);
            }
        }
    }

    fn take_fence_or_seal(&mut self, header: &RecordHeader) {
        // Records beyond a fence's length were cut before the fence was written.
        self.found.retain(|record| record.offset < header.offset);
        self.len = header.offset;
        // A seal is written only after its bytes are durable. A fence may be written while appends are in
        // flight, and a power cut may keep the fence but tear them.
        let vouched = if header.kind == RecordKind::Seal { header.offset } else { header.durable_len };
        self.mark = self.mark.max(vouched);
        // A fence makes the shard writable again.
        self.shard.broken = false;
        self.shard.cut |= header.cut;
        if header.kind == RecordKind::Seal {
            self.shard.records.append(&mut self.found);
            self.shard.set_recovered_len(header.offset);
            self.shard.seal_at(header.offset);
        }
    }
}
