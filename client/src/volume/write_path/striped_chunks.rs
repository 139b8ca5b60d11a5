//! The chunks of a journal that take large changes as stripes, beside those that take all other changes as copies.
//!
//! Either kind can fill while the other stands still, so a replay has a start of its own in each. No change waits for a chunk of
//! stripes or tries a second one: it goes to copies instead.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use proto::level;
use proto::rows::ChunkRow;
use types::extent::Extent;
use types::ids::Partition;
use types::redundancy::Redundancy;

use super::stripe_cut::StripeRoom;
use crate::chunk::reader::READ_MAX;
use crate::chunk::writer::ChunkWriter;
use crate::meta::MetaClient;

/// What is known about them. The hooks that register chunks add to it.
#[derive(Default)]
pub(crate) struct StripedChunks {
    /// All that the volume has, also those of former owners.
    chunks: RefCell<BTreeSet<u64>>,
    /// No chunk that this owner takes from now on has a lower order. The orders of other kinds of chunks say nothing about that,
    /// because the answer for one of these may still be on its way.
    next_order: Cell<u64>,
    room: Cell<Option<StripeRoom>>,
}

impl StripedChunks {
    pub fn new(chunks: BTreeSet<u64>, next_order: u64) -> StripedChunks {
        StripedChunks { chunks: RefCell::new(chunks), next_order: Cell::new(next_order), room: Cell::default() }
    }

    pub fn has(&self, chunk: u64) -> bool {
        self.chunks.borrow().contains(&chunk)
    }

    pub fn forget(&self, chunks: &[u64]) {
        self.chunks.borrow_mut().retain(|chunk| !chunks.contains(chunk));
    }

    pub fn next_order(&self) -> u64 {
        self.next_order.get()
    }

    pub(super) fn note_taken(&self, chunks: &[u64], next_order: u64) {
        self.chunks.borrow_mut().extend(chunks);
        self.next_order.set(next_order);
    }

    /// Chunks of copies have the cluster's cell too, so a volume whose writes never fill a stripe asks for no chunk of stripes.
    pub(super) fn learn_room(&self, policy: Redundancy, granted: &ChunkRow, chunk_len: u64) {
        let stripe = granted.cell_size.max(1) as usize * policy.needed();
        // A replay checks a record's data by one read.
        let len_max = READ_MAX.min(granted.capacity.min(chunk_len) / 2) as usize;
        self.room.set((policy.needed() > 1 && stripe <= len_max).then_some(StripeRoom { stripe, len_max }));
    }
}

pub(crate) struct StripeWriter {
    pub(super) meta: MetaClient,
    pub(super) writer: ChunkWriter,
    pub(super) partition: Partition,
    pub(super) policy: Redundancy,
    pub chunks: Rc<StripedChunks>,
}

impl StripeWriter {
    /// `None` while all changes go to copies. Beside hard disks, only copies lie on SSDs.
    pub fn room(&self) -> Option<StripeRoom> {
        let is_allowed = || self.meta.heard_level() >= level::STRIPED_CHANGES && !self.meta.advice().has_mixed_devices;
        self.chunks.room.get().filter(|_| is_allowed())
    }

    /// Whether a chunk on healthy disks can take `len` bytes now. If not, one is asked for.
    pub fn is_ready(&self, len: usize) -> bool {
        self.writer.has_chunk_at_hand(self.partition, self.policy, len)
    }

    /// Makes one attempt. After `None` the stripes may or may not be stored.
    pub(super) async fn append(&self, stripes: Bytes) -> Option<Extent> {
        self.writer.append_if_at_hand(self.partition, self.policy, stripes).await
    }

    /// The chunks that are being written or are granted ahead.
    pub fn open(&self) -> BTreeSet<u64> {
        self.writer.open_chunks()
    }
}
