//! The journal of a volume: records, appended to chunks that are registered in the volume's row first.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use crypto::suite::BLOCK;
use platform::buffer::{self, Buffer};
use proto::disk::journal::{
    ENTRIES_MAX, ENTRY_LEN, Entry, EntryKind, HEAD_LEN, Head, data_sum, encode_head_with_earlier, record_kind,
};
use proto::keys::partition_of;
use proto::level;
use proto::meta::ChunkEntry;
use proto::operations::Body;
use proto::volume::{TakeChunks, VolumeRow};
use types::extent::Extent;
use types::ids::{Partition, VolumeId};
use types::redundancy::{ChunkPolicy, Redundancy};

use super::striped_chunks::{StripeWriter, StripedChunks};
use crate::chunk::reader::ChunkReader;
use crate::chunk::writer::{APPEND_MAX, ChunkWriter, Pin as ChunkPin, Registration, RegistrationHook, WriteError};
use crate::meta::{MetaClient, MetaError};
use crate::volume::context::VolumeContext;
use crate::volume::convert::note_fenced;
use crate::volume::counts::Counts;
use crate::volume::error::StopReason;
use crate::volume::ids::Ownership;
use crate::volume::index::ReplayStart;

/// Bytes of data of one record at most.
const RECORD_MAX: usize = 512 << 10;
/// The most bytes of moved records in one append, unless a single stripe is larger.
const MOVED_MAX: u64 = 1 << 20;
/// An append of copies with this many bytes is filled up to whole blocks of the device, which adds at most a sixteenth.
const ALIGNED_MIN: usize = 16 * buffer::BLOCK;

/// Maps each chunk to its order: its position in the journal.
pub(crate) type ChunkOrders = Rc<RefCell<BTreeMap<u64, u64>>>;

pub(crate) struct Journal {
    writer: ChunkWriter,
    pub stripes: StripeWriter,
    partition: Partition,
    chunk_policy: ChunkPolicy,
    volume: VolumeId,
    epoch: u64,
    record_max: usize,
    /// Bytes appended since the last [`Journal::take_appended`].
    appended: Cell<u64>,
    /// Chunks that this owner has filled with moved data only.
    moved: RefCell<BTreeSet<u64>>,
    /// The chunk that took the last moved data.
    last_moved: Cell<Option<u64>>,
    pub counts: Cell<Counts>,
    meta: MetaClient,
    has_one_copy: bool,
    /// The entries of the last record of changes.
    last_entries: RefCell<Vec<Entry>>,
}

/// Records granted chunks in the volume's row.
#[derive(Clone)]
struct Registrar {
    meta: MetaClient,
    reader: ChunkReader,
    ownership: Ownership,
    orders: ChunkOrders,
    striped: Rc<StripedChunks>,
    stop_reason: StopReason,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ChunkUse {
    Copies,
    Stripes,
    Moves,
}

impl Registrar {
    async fn take(self, granted: Vec<ChunkEntry>, chunk_use: ChunkUse) -> Result<(), MetaError> {
        let chunks: Vec<u64> = granted.iter().map(|entry| entry.chunk).collect();
        let body = TakeChunks {
            volume: self.ownership.volume.0,
            epoch: self.ownership.epoch,
            chunks: chunks.clone(),
            is_for_moves: chunk_use == ChunkUse::Moves,
            is_for_striped_changes: chunk_use == ChunkUse::Stripes,
        };
        let taken = self.meta.command(partition_of(self.ownership.volume), Body::TakeChunks(body)).await;
        let outcome = taken.inspect_err(|error| note_fenced(&self.stop_reason, error))?;
        let count = chunks.len() as u64;
        let next = outcome.volume.map_or(count, |row| row.next_order);
        if chunk_use == ChunkUse::Stripes {
            self.striped.note_taken(&chunks, next);
        }
        self.orders.borrow_mut().extend(chunks.into_iter().zip(next.saturating_sub(count)..));
        // Cache the layouts, so that reads need no metaserver query.
        self.reader.learn(granted);
        Ok(())
    }
}

impl Journal {
    /// `striped` are the chunks into which former owners have written changes as stripes.
    pub(crate) fn new(
        context: &VolumeContext,
        row: &VolumeRow,
        orders: ChunkOrders,
        striped: BTreeSet<u64>,
        stop_reason: StopReason,
        chunk_len: u64,
    ) -> Journal {
        let VolumeContext { meta, shards, reader, .. } = context;
        let volume = row.id();
        let epoch = row.epoch;
        let partition = partition_of(row.id);
        let policy = row.redundancy.policy().unwrap_or(Redundancy::Copies(1));
        let chunk_policy = ChunkPolicy { prefers_ssd: true, ..policy.small() };
        let striped = Rc::new(StripedChunks::new(striped, row.next_order));
        let registrar = Registrar {
            meta: meta.clone(),
            reader: reader.clone(),
            ownership: Ownership { volume, epoch },
            orders,
            striped: Rc::clone(&striped),
            stop_reason,
        };
        let writer_with = |hook: RegistrationHook, stripes_changes: bool| {
            let registration = Registration { hook, chunk_max: chunk_len, stripes_changes };
            ChunkWriter::with_registration(meta.clone(), shards.clone(), registration)
        };
        let for_stripes = registrar.clone();
        let register_stripes: RegistrationHook =
            Box::new(move |granted, _| Box::pin(for_stripes.clone().take(granted, ChunkUse::Stripes)));
        let register_others: RegistrationHook = Box::new(move |granted, granted_for| {
            granted.first().inspect(|first| registrar.striped.learn_room(policy, &first.row, chunk_len));
            let chunk_use = if granted_for == chunk_policy { ChunkUse::Copies } else { ChunkUse::Moves };
            Box::pin(registrar.clone().take(granted, chunk_use))
        });
        let stripes = StripeWriter {
            meta: meta.clone(),
            writer: writer_with(register_stripes, true),
            partition,
            policy,
            chunks: striped,
        };
        Journal {
            meta: meta.clone(),
            has_one_copy: policy.parity() == 0,
            last_entries: RefCell::default(),
            writer: writer_with(register_others, false),
            stripes,
            partition,
            chunk_policy,
            volume,
            epoch,
            // Records of encrypted volumes hold whole blocks.
            record_max: RECORD_MAX.min((chunk_len / 2) as usize) / BLOCK as usize * BLOCK as usize,
            appended: Cell::new(0),
            moved: RefCell::default(),
            last_moved: Cell::default(),
            counts: Cell::default(),
        }
    }

    /// Whether full chunks become stripes.
    pub(crate) fn is_striped(&self) -> bool {
        self.chunk_policy.target_redundancy.is_some()
    }

    /// Bytes of data of one record at most.
    pub(crate) fn record_max(&self) -> usize {
        self.record_max
    }

    /// Whether the feature level lets records say which others were acknowledged or begun before them.
    pub(crate) fn vouches(&self) -> bool {
        self.meta.heard_level() >= level::BOUNDED_DAMAGE
    }

    /// Whether each record repeats the ranges of the one before, and the index is written twice.
    pub(crate) fn repeats(&self) -> bool {
        self.has_one_copy && self.vouches()
    }

    /// The next record of changes. It must be called in the order of their sequence numbers. All of this owner's records up to
    /// `acknowledged` have been.
    pub(crate) fn record_of_changes(
        &self,
        sequence: u64,
        acknowledged: Option<u64>,
        entries: Vec<Entry>,
        data: Vec<Bytes>,
    ) -> Record {
        let mut earlier = if self.has_one_copy { self.last_entries.replace(entries.clone()) } else { Vec::new() };
        if !self.repeats() || entries.len() + earlier.len() > ENTRIES_MAX {
            earlier.clear();
        }
        let distance = acknowledged.filter(|_| self.vouches()).and_then(|number| u8::try_from(sequence - number).ok());
        let settled_distance = distance.unwrap_or(0);
        Record { kind: record_kind::CHANGES, sequence, moved_from: 0, entries, earlier, settled_distance, data }
    }

    /// Appends a record; durable when this returns. Returns where its data begins: chunk and offset.
    pub(crate) async fn append(&self, record: Record) -> Result<(u64, u64), WriteError> {
        let is_of_index = record.kind == record_kind::INDEX;
        let len = if is_of_index { record.len() } else { self.aligned_len(record.len(), 1) };
        let mut bytes = self.begin_append(record.len(), len);
        let start = self.encode(&record, &mut bytes);
        let frees = record.entries.iter().all(|entry| entry.kind == EntryKind::Clear);
        let (Extent { chunk, offset, .. }, _open) = if frees {
            self.writer.append_from_reserve(self.partition, self.chunk_policy, bytes.freeze()).await?
        } else {
            self.writer.append(self.partition, self.chunk_policy, bytes.freeze()).await?
        };
        self.note_appended(record.kind, len as u64);
        Ok((chunk.0, offset + start))
    }

    /// Like [`Journal::append`], as `len` bytes of whole stripes, or as copies if that fails.
    pub(crate) async fn append_striped(&self, record: Record, len: usize) -> Result<(u64, u64), WriteError> {
        let mut bytes = self.begin_append(record.len(), len);
        let start = self.encode(&record, &mut bytes);
        let Some(Extent { chunk, offset, .. }) = self.stripes.append(bytes.freeze()).await else {
            self.meta.platform().cover("volume record goes to copies after its stripes have failed");
            return self.append(record).await;
        };
        self.meta.platform().cover("volume record goes straight into stripes");
        self.note_appended(record.kind, len as u64);
        Ok((chunk.0, offset + start))
    }

    /// The length of an append whose records have `records_len` bytes, with its filler if it gets one.
    fn aligned_len(&self, records_len: usize, stripe: usize) -> usize {
        let len = (records_len + HEAD_LEN).next_multiple_of(if stripe > 1 { stripe } else { buffer::BLOCK });
        let is_worth_it = stripe > 1 || records_len >= ALIGNED_MIN && len <= APPEND_MAX;
        if is_worth_it && self.meta.heard_level() >= level::STRIPED_CHANGES { len } else { records_len }
    }

    /// The beginning of an append of `len` bytes that ends with `records_len` bytes of records. A record with nothing to replay fills it
    /// up. So the data ends where a block of the device does, and a read of one block of the volume fetches one block.
    fn begin_append(&self, records_len: usize, len: usize) -> Buffer {
        let mut bytes = Buffer::with_capacity(len);
        if len > records_len {
            let zeros = Buffer::zeros(len - records_len - HEAD_LEN);
            self.encode(&Record { kind: record_kind::INDEX, data: vec![zeros], ..Record::default() }, &mut bytes);
        }
        bytes
    }

    /// The beginning of an append for [`Journal::append_moved`], whose records will have `records_len` bytes.
    pub(crate) fn begin_moves(&self, layout: MoveLayout, records_len: usize) -> Buffer {
        self.begin_append(records_len, self.aligned_len(records_len, layout.stripe as usize))
    }

    fn note_appended(&self, kind: u8, len: u64) {
        self.appended.set(self.appended.get() + len);
        self.count(|counts| counts.append(kind, len));
    }

    /// Encodes a record at the end of `bytes`; returns the offset of its data.
    pub(crate) fn encode(&self, record: &Record, bytes: &mut Buffer) -> u64 {
        let head_at = bytes.len();
        let start = head_at + HEAD_LEN + record.entry_count() * ENTRY_LEN;
        bytes.resize(start);
        for piece in &record.data {
            bytes.extend_from_slice(piece);
        }
        let head = Head {
            kind: record.kind,
            volume: self.volume,
            epoch: self.epoch,
            sequence: record.sequence,
            entries: record.entry_count() as u16,
            settled_distance: record.settled_distance,
            data_len: (bytes.len() - start) as u32,
            moved_from: record.moved_from,
            data_sum: data_sum(&bytes[start..]),
        };
        bytes[head_at..start].copy_from_slice(&encode_head_with_earlier(&head, &record.entries, &record.earlier));
        start as u64
    }

    /// Chooses how moved data is appended: directly as stripes if that is the volume's target redundancy, unless no
    /// such chunk is available or chunks are too small. It never shares a chunk with changes that will be striped,
    /// because replay recognises a striped chunk of moved data by its first record and skips it.
    ///
    /// Fails if no chunk is granted.
    pub(crate) async fn moving(&self) -> Result<MoveLayout, WriteError> {
        if let Some(policy) = self.chunk_policy.target_redundancy {
            match self.writer.shape_from_reserve(self.partition, policy.into()).await {
                Ok((stripe, capacity)) if stripe <= capacity / 2 => {
                    let unit = (MOVED_MAX.min(capacity / 2) / stripe).max(1) * stripe;
                    return Ok(MoveLayout { chunk_policy: policy.into(), stripe, room: unit - HEAD_LEN as u64 });
                }
                Ok(_) => {}
                Err(error) => tracing::debug!(%error, "no chunk of stripes can be had, bytes are moved to copies"),
            }
        }
        let chunk_policy = ChunkPolicy::from(self.chunk_policy.policy);
        let (stripe, capacity) = self.writer.shape_from_reserve(self.partition, chunk_policy).await?;
        Ok(MoveLayout { chunk_policy, stripe, room: MOVED_MAX.min(capacity / 2) })
    }

    /// Appends records of moved data; durable when this returns. Returns their chunk, their offset and a pin that keeps
    /// the chunk open.
    pub(crate) async fn append_moved(
        &self,
        layout: MoveLayout,
        mut bytes: Buffer,
    ) -> Result<(u64, u64, ChunkPin), WriteError> {
        if !bytes.len().is_multiple_of(layout.stripe as usize) {
            // An append without a filler is padded to a whole stripe. An all-zero head marks the end of the stripe's records.
            bytes.resize((bytes.len() + HEAD_LEN).next_multiple_of(layout.stripe as usize));
        }
        let len = bytes.len() as u64;
        let appended = self.writer.append_from_reserve(self.partition, layout.chunk_policy, bytes.freeze()).await?;
        let (Extent { chunk, offset, .. }, open) = appended;
        if layout.chunk_policy != self.chunk_policy {
            self.moved.borrow_mut().insert(chunk.0);
        }
        self.last_moved.set(Some(chunk.0));
        self.count(|counts| counts.append(record_kind::MOVED, len));
        if self.repeats() {
            // The index is about to name these bytes. Without a later record, damage to them would look like a torn write.
            let witness =
                Record { kind: record_kind::INDEX, data: vec![Bytes::from_static(&[0; 8])], ..Record::default() };
            let mut bytes = Buffer::with_capacity(witness.len());
            self.encode(&witness, &mut bytes);
            let appended = self.writer.append_from_reserve(self.partition, layout.chunk_policy, bytes.freeze()).await;
            self.moved.borrow_mut().extend(appended.ok().map(|(extent, _)| extent.chunk.0));
        }
        Ok((chunk.0, offset, open))
    }

    /// Appends no more to the chunk that took the last moved data, as if it were full.
    pub(crate) fn release_last_moved(&self) {
        let last = self.last_moved.take();
        self.writer.release_chunks(|chunk| Some(chunk) == last);
    }

    /// Returns a predicate on (chunk, order): the chunk takes no more appends, and a replay from `start` does not need it.
    pub(crate) fn is_past(&self, start: ReplayStart) -> impl Fn(u64, u64) -> bool {
        let mut open = self.writer.open_chunks();
        open.extend(self.stripes.open());
        let moved = self.moved.borrow();
        move |chunk, order| {
            let from_order = if self.stripes.chunks.has(chunk) { start.stripes } else { start.copies };
            !open.contains(&chunk) && (order < from_order || moved.contains(&chunk))
        }
    }

    /// Bytes used in each open chunk.
    pub(crate) fn filled(&self) -> BTreeMap<u64, u64> {
        self.writer.filled().into_iter().chain(self.stripes.writer.filled()).collect()
    }

    /// Releases and returns the chunks that were registered but never written. Nothing may be appended afterwards.
    pub(crate) fn release_unused(&self) -> Vec<u64> {
        [self.writer.release_unused(), self.stripes.writer.release_unused()].concat()
    }

    /// Whether this owner has filled the chunk with moved data only. Such a chunk is written as stripes if the volume's
    /// redundancy has stripes.
    pub(crate) fn is_moved(&self, chunk: u64) -> bool {
        self.moved.borrow().contains(&chunk)
    }

    /// The open chunks of copies for client changes: current, granted ahead, or with appends in flight.
    pub(crate) fn open_for_changes(&self) -> Vec<u64> {
        self.writer.open_chunks_of(self.chunk_policy)
    }

    pub(crate) fn count(&self, add: impl FnOnce(&mut Counts)) {
        let mut counts = self.counts.get();
        add(&mut counts);
        self.counts.set(counts);
    }

    /// Bytes appended since the last [`Journal::take_appended`]. They add to what recovery must replay.
    pub(crate) fn appended(&self) -> u64 {
        self.appended.get()
    }

    /// Returns [`Journal::appended`] and resets it.
    pub(crate) fn take_appended(&self) -> u64 {
        self.appended.take()
    }
}

/// How moved bytes are appended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MoveLayout {
    chunk_policy: ChunkPolicy,
    /// An append is a multiple of so many bytes.
    stripe: u64,
    /// Bytes of the records of one append at most.
    pub room: u64,
}

/// One record to append to the journal.
#[derive(Default)]
pub(crate) struct Record {
    pub kind: u8,
    /// See [`Head`] for this field and the next two.
    pub sequence: u64,
    pub moved_from: u64,
    pub settled_distance: u8,
    pub entries: Vec<Entry>,
    /// The entries of the record before, whose ranges this one repeats.
    pub earlier: Vec<Entry>,
    pub data: Vec<Bytes>,
}

impl Record {
    /// The encoded length of the whole record in bytes.
    fn len(&self) -> usize {
        HEAD_LEN + self.entry_count() * ENTRY_LEN + self.data.iter().map(Bytes::len).sum::<usize>()
    }

    fn entry_count(&self) -> usize {
        self.entries.len() + self.earlier.len()
    }
}
