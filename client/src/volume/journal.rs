//! The journal of a volume: records, appended to chunks that are noted in the volume's row first.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use crypto::suite::BLOCK;
use platform::buffer::Buffer;
use proto::journal::{ENTRY_LEN, Entry, EntryKind, HEAD_LEN, Head, data_sum, encode_head, record_kind};
use proto::meta::Body;
use proto::volume::{TakeChunks, VolumeRow};
use types::extent::Extent;
use types::ids::Partition;
use types::redundancy::{ChunkPolicy, Redundancy};

use super::counts::Counts;
use super::device::VolumeError;
use crate::chunk::reader::ChunkReader;
use crate::chunk::shards::Shards;
use crate::chunk::writer::{ChunkWriter, Claim, Pin as ChunkPin, WriteError};
use crate::meta::{MetaClient, MetaError};

/// Bytes of data of one record at most.
const RECORD_MAX: usize = 512 << 10;
/// Bytes of moved records that are appended together, at most, if a stripe has no more.
const MOVED_MAX: u64 = 1 << 20;

/// Which chunk is where in the journal.
pub(super) type Orders = Rc<RefCell<BTreeMap<u64, u64>>>;

/// Why the owner is none any more.
pub(super) type Ended = Rc<RefCell<Option<VolumeError>>>;

pub(super) struct Journal {
    writer: ChunkWriter,
    partition: Partition,
    filling: ChunkPolicy,
    volume: u64,
    epoch: u64,
    record_max: usize,
    /// Bytes appended since it was asked last.
    appended: Cell<u64>,
    /// Chunks of moved bytes alone that this owner has filled.
    moved: RefCell<BTreeSet<u64>>,
    pub counts: Cell<Counts>,
}

/// The partition of a volume's chunks and commands.
pub(super) fn partition_of(volume: u64) -> Partition {
    Partition((volume >> 48) as u16)
}

impl Journal {
    pub(super) fn new(
        meta: &MetaClient,
        shards: &Shards,
        reader: &ChunkReader,
        row: &VolumeRow,
        orders: Orders,
        ended: Ended,
        chunk_len: u64,
    ) -> Journal {
        let (volume, epoch, partition) = (row.id, row.epoch, partition_of(row.id));
        let (taker, learner) = (meta.clone(), reader.clone());
        let claim: Claim = Box::new(move |granted| {
            let (meta, reader) = (taker.clone(), learner.clone());
            let (orders, ended) = (Rc::clone(&orders), Rc::clone(&ended));
            Box::pin(async move {
                let chunks: Vec<u64> = granted.iter().map(|entry| entry.chunk).collect();
                let count = chunks.len() as u64;
                let body = Body::TakeChunks(TakeChunks { volume, epoch, chunks: chunks.clone() });
                match meta.command(partition, body).await {
                    Ok(outcome) => {
                        let next = outcome.volume.map_or(count, |row| row.next_order);
                        let first = next.saturating_sub(count);
                        orders.borrow_mut().extend(chunks.into_iter().zip(first..));
                        // What is written there is read without asking where it lies.
                        reader.learn(granted);
                        Ok(())
                    }
                    Err(error) => {
                        note_end(&ended, &error);
                        Err(error)
                    }
                }
            })
        });
        let policy = row.redundancy.policy().unwrap_or(Redundancy::Copies(1));
        // Records of encrypted volumes hold whole blocks.
        let record_max = RECORD_MAX.min((chunk_len / 2) as usize) / BLOCK as usize * BLOCK as usize;
        let writer = ChunkWriter::claiming(meta.clone(), shards.clone(), claim, chunk_len);
        Journal {
            writer,
            partition,
            filling: policy.small(),
            volume,
            epoch,
            record_max,
            appended: Cell::new(0),
            moved: RefCell::default(),
            counts: Cell::default(),
        }
    }

    /// Whether full chunks become stripes.
    pub(super) fn is_striped(&self) -> bool {
        self.filling.target_redundancy.is_some()
    }

    /// Bytes of data of one record at most.
    pub(super) fn record_max(&self) -> usize {
        self.record_max
    }

    /// Appends a record; durable when this returns. Answers where its data begins: chunk and offset.
    pub(super) async fn append(&self, record: Record) -> Result<(u64, u64), WriteError> {
        let mut bytes = Buffer::with_capacity(record.len());
        let start = self.encode(&record, &mut bytes);
        let len = bytes.len() as u64;
        let frees = record.entries.iter().all(|entry| entry.kind == EntryKind::Clear);
        let (Extent { chunk, offset, .. }, _open) = if frees {
            self.writer.append_from_reserve(self.partition, self.filling, bytes.freeze()).await?
        } else {
            self.writer.append(self.partition, self.filling, bytes.freeze()).await?
        };
        self.appended.set(self.appended.get() + len);
        self.count(|counts| counts.append(record.kind, len));
        Ok((chunk.0, offset + start))
    }

    /// Puts a record behind others; answers where its data begins.
    pub(super) fn encode(&self, record: &Record, bytes: &mut Buffer) -> u64 {
        let head_at = bytes.len();
        let start = head_at + HEAD_LEN + record.entries.len() * ENTRY_LEN;
        bytes.resize(start);
        for piece in &record.data {
            bytes.extend_from_slice(piece);
        }
        let head = Head {
            kind: record.kind,
            volume: self.volume,
            epoch: self.epoch,
            sequence: record.sequence,
            entries: record.entries.len() as u16,
            data_len: (bytes.len() - start) as u32,
            moved_from: record.moved_from,
            data_sum: data_sum(&bytes[start..]),
        };
        bytes[head_at..start].copy_from_slice(&encode_head(&head, &record.entries));
        start as u64
    }

    /// How moved bytes are appended: at once as stripes where the volume has them in the end, unless there are none or chunks
    /// are too small for that. Never to chunks of changes that become stripes: whoever reads those again knows chunks of
    /// moved bytes by their first record.
    ///
    /// # Errors
    /// No chunk can be had.
    pub(super) async fn moving(&self) -> Result<MovingAs, WriteError> {
        if let Some(policy) = self.filling.target_redundancy {
            match self.writer.shape_from_reserve(self.partition, policy.into()).await {
                Ok((stripe, capacity)) if stripe <= capacity / 2 => {
                    let unit = (MOVED_MAX.min(capacity / 2) / stripe).max(1) * stripe;
                    return Ok(MovingAs { filling: policy.into(), stripe, room: unit - HEAD_LEN as u64 });
                }
                Ok(_) => {}
                Err(error) => tracing::debug!(%error, "no chunk of stripes can be had, bytes are moved to copies"),
            }
        }
        let filling = ChunkPolicy::from(self.filling.policy);
        let (stripe, capacity) = self.writer.shape_from_reserve(self.partition, filling).await?;
        Ok(MovingAs { filling, stripe, room: MOVED_MAX.min(capacity / 2) })
    }

    /// Appends records of moved bytes; durable when this returns. Answers where they begin, and what keeps their chunk
    /// among those that are open.
    pub(super) async fn append_moved(
        &self,
        way: MovingAs,
        mut bytes: Buffer,
    ) -> Result<(u64, u64, ChunkPin), WriteError> {
        if way.stripe > 1 {
            // Zeroes where a head could be end the records of a stripe.
            bytes.resize((bytes.len() + HEAD_LEN).next_multiple_of(way.stripe as usize));
        }
        let len = bytes.len() as u64;
        let appended = self.writer.append_from_reserve(self.partition, way.filling, bytes.freeze()).await?;
        let (Extent { chunk, offset, .. }, open) = appended;
        if way.filling != self.filling {
            self.moved.borrow_mut().insert(chunk.0);
        }
        self.count(|counts| counts.append(record_kind::MOVED, len));
        Ok((chunk.0, offset, open))
    }

    /// Says of a chunk and its order whether nothing more is appended to it and nobody will read its records again, if
    /// chunks from `from_order` on are read again.
    pub(super) fn is_past(&self, from_order: u64) -> impl Fn(u64, u64) -> bool {
        let (open, moved) = (self.writer.open_chunks(), self.moved.borrow());
        move |chunk, order| !open.contains(&chunk) && (order < from_order || moved.contains(&chunk))
    }

    /// Bytes of the chunks that something is appended to, or will be.
    pub(super) fn filled(&self) -> BTreeMap<u64, u64> {
        self.writer.filled()
    }

    /// Chunks that were taken and not used: nothing is appended from now on.
    pub(super) fn forgo(&self) -> Vec<u64> {
        self.writer.forgo()
    }

    /// Whether this owner filled a chunk with moved bytes alone: as stripes, where the volume has any.
    pub(super) fn is_moved(&self, chunk: u64) -> bool {
        self.moved.borrow().contains(&chunk)
    }

    /// Chunks that changes are appended to, or were and are still under way, or will be.
    pub(super) fn open_for_changes(&self) -> Vec<u64> {
        self.writer.open_chunks_of(self.filling)
    }

    pub(super) fn count(&self, add: impl FnOnce(&mut Counts)) {
        let mut counts = self.counts.get();
        add(&mut counts);
        self.counts.set(counts);
    }

    /// Bytes appended since they were taken last: what recovery reads again.
    pub(super) fn appended(&self) -> u64 {
        self.appended.get()
    }

    /// See [`Journal::appended`]; counts from here on.
    pub(super) fn take_appended(&self) -> u64 {
        self.appended.take()
    }
}

/// How moved bytes are appended.
#[derive(Clone, Copy, Debug)]
pub(super) struct MovingAs {
    filling: ChunkPolicy,
    /// An append is a multiple of so many bytes.
    stripe: u64,
    /// Bytes of the records of one append at most.
    pub room: u64,
}

/// What is appended.
pub(super) struct Record {
    pub kind: u8,
    /// 0 for what is never carried out again: pages of the index and moved bytes.
    pub sequence: u64,
    pub moved_from: u64,
    pub entries: Vec<Entry>,
    pub data: Vec<Bytes>,
}

impl Record {
    /// Bytes of the whole.
    fn len(&self) -> usize {
        HEAD_LEN + self.entries.len() * ENTRY_LEN + self.data.iter().map(Bytes::len).sum::<usize>()
    }
}

/// Remembers an error that says that this process is the owner no more.
pub(super) fn note_end(ended: &Ended, error: &MetaError) {
    use proto::meta::refusal;
    let why = match error {
        MetaError::SessionEnded => VolumeError::Fenced("the session has ended".into()),
        MetaError::Refused { code: refusal::VOLUME_FENCED | refusal::NO_VOLUME, text, .. } => {
            VolumeError::Fenced(text.clone())
        }
        _ => return,
    };
    ended.borrow_mut().get_or_insert(why);
}
