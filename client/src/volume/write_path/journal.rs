//! The journal of a volume: records, appended to chunks that are registered in the volume's row first.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use crypto::suite::BLOCK;
use platform::buffer::Buffer;
use proto::disk::journal::{
    ENTRIES_MAX, ENTRY_LEN, Entry, EntryKind, HEAD_LEN, Head, data_sum, encode_head_with_earlier, record_kind,
};
use proto::keys::partition_of;
use proto::level;
use proto::operations::Body;
use proto::volume::{TakeChunks, VolumeRow};
use types::extent::Extent;
use types::ids::{Partition, VolumeId};
use types::redundancy::{ChunkPolicy, Redundancy};

use crate::chunk::writer::{ChunkWriter, Pin as ChunkPin, RegistrationHook, WriteError};
use crate::meta::MetaClient;
use crate::volume::context::VolumeContext;
use crate::volume::convert::note_fenced;
use crate::volume::counts::Counts;
use crate::volume::error::StopReason;

/// Bytes of data of one record at most.
const RECORD_MAX: usize = 512 << 10;
/// The most bytes of moved records in one append, unless a single stripe is larger.
const MOVED_MAX: u64 = 1 << 20;

/// Maps each chunk to its order: its position in the journal.
pub(crate) type ChunkOrders = Rc<RefCell<BTreeMap<u64, u64>>>;

pub(crate) struct Journal {
    writer: ChunkWriter,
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

impl Journal {
    pub(crate) fn new(
        context: &VolumeContext,
        row: &VolumeRow,
        orders: ChunkOrders,
        stop_reason: StopReason,
        chunk_len: u64,
    ) -> Journal {
        let VolumeContext { meta, shards, reader, .. } = context;
        let volume = row.id();
        let epoch = row.epoch;
        let partition = partition_of(row.id);
        let taker = meta.clone();
        let learner = reader.clone();
        let policy = row.redundancy.policy().unwrap_or(Redundancy::Copies(1));
        let chunk_policy = ChunkPolicy { prefers_ssd: true, ..policy.small() };
        let register: RegistrationHook = Box::new(move |granted, granted_for| {
            let meta = taker.clone();
            let reader = learner.clone();
            let orders = Rc::clone(&orders);
            let stop_reason = Rc::clone(&stop_reason);
            Box::pin(async move {
                let chunks: Vec<u64> = granted.iter().map(|entry| entry.chunk).collect();
                let count = chunks.len() as u64;
                let is_for_moves = granted_for != chunk_policy;
                let body =
                    Body::TakeChunks(TakeChunks { volume: volume.0, epoch, chunks: chunks.clone(), is_for_moves });
                match meta.command(partition, body).await {
                    Ok(outcome) => {
                        let next = outcome.volume.map_or(count, |row| row.next_order);
                        let first = next.saturating_sub(count);
                        orders.borrow_mut().extend(chunks.into_iter().zip(first..));
                        // Cache the layouts, so that reads need no metaserver query.
                        reader.learn(granted);
                        Ok(())
                    }
                    Err(error) => {
                        note_fenced(&stop_reason, &error);
                        Err(error)
                    }
                }
            })
        });
        // Records of encrypted volumes hold whole blocks.
        let record_max = RECORD_MAX.min((chunk_len / 2) as usize) / BLOCK as usize * BLOCK as usize;
        let writer = ChunkWriter::with_registration(meta.clone(), shards.clone(), register, chunk_len);
        Journal {
            meta: meta.clone(),
            has_one_copy: policy.parity() == 0,
            last_entries: RefCell::default(),
            writer,
            partition,
            chunk_policy,
            volume,
            epoch,
            record_max,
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
        let mut bytes = Buffer::with_capacity(record.len());
        let start = self.encode(&record, &mut bytes);
        let len = bytes.len() as u64;
        let frees = record.entries.iter().all(|entry| entry.kind == EntryKind::Clear);
        let (Extent { chunk, offset, .. }, _open) = if frees {
            self.writer.append_from_reserve(self.partition, self.chunk_policy, bytes.freeze()).await?
        } else {
            self.writer.append(self.partition, self.chunk_policy, bytes.freeze()).await?
        };
        self.appended.set(self.appended.get() + len);
        self.count(|counts| counts.append(record.kind, len));
        Ok((chunk.0, offset + start))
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
        if layout.stripe > 1 {
            // Pad to a whole stripe. An all-zero head marks the end of the stripe's records.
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

    /// Returns a predicate on (chunk, order): the chunk takes no more appends, and a replay that starts at `from_order`
    /// does not need it.
    pub(crate) fn is_past(&self, from_order: u64) -> impl Fn(u64, u64) -> bool {
        let open = self.writer.open_chunks();
        let moved = self.moved.borrow();
        move |chunk, order| !open.contains(&chunk) && (order < from_order || moved.contains(&chunk))
    }

    /// Bytes used in each open chunk.
    pub(crate) fn filled(&self) -> BTreeMap<u64, u64> {
        self.writer.filled()
    }

    /// Releases and returns the chunks that were registered but never written. Nothing may be appended afterwards.
    pub(crate) fn release_unused(&self) -> Vec<u64> {
        self.writer.release_unused()
    }

    /// Whether this owner has filled the chunk with moved data only. Such a chunk is written as stripes if the volume's
    /// redundancy has stripes.
    pub(crate) fn is_moved(&self, chunk: u64) -> bool {
        self.moved.borrow().contains(&chunk)
    }

    /// The open chunks for client changes: current, granted ahead, or with appends in flight.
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
