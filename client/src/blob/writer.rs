//! Streams a blob into chunks.
//!
//! Bytes are buffered into units and appended, a few appends at once; each yields an extent. Very small bodies are
//! stored inline in the command. A tail shorter than a stripe goes to shared chunks of copies.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use crypto::data_key::{DataKey, SALT_LEN};
use platform::tasks::TaskHandle;
use proto::meta::NewBody;
use proto::rows::ExtentRow;
use rpc::request::carried;
use types::extent::Extent;
use types::ids::Partition;
use types::redundancy::{ChunkPolicy, Redundancy};

use super::cipher::Encryptor;
use super::{BlobContext, Blobs};
use crate::chunk::pieces::{joined, len_of};
use crate::chunk::writer::{APPEND_MAX, Pin, WriteError};
use crate::error::ObjectError;

/// Appends of one body in flight at once.
const APPENDS_MAX: usize = 4;
/// The inline limit that applies when the metadata has grown large. An extent would take about as many bytes in the
/// metadata.
const LARGE_STATE_INLINE_MAX: usize = 256;
/// Payloads up to this are packed with others.
const PACK_MAX: usize = 256 << 10;
/// So many pieces in a row that are shorter than the next constant are joined.
const TINY_PIECES_MAX: usize = 256;
const TINY_PIECE_LEN: usize = 256;

type Stored = Result<(Extent, Pin), WriteError>;

/// Writes a blob; call `write` with the bytes in order. If it is dropped, nothing becomes
/// visible and the bytes are reclaimed later.
pub struct BlobWriter {
    context: Rc<BlobContext>,
    partition: Partition,
    /// Fixed before the first byte.
    pub(crate) policy: ChunkPolicy,
    /// A body up to this many bytes travels inside its command.
    pub(crate) inline_max: usize,
    pending: VecDeque<Bytes>,
    pending_len: usize,
    written: u64,
    unit: usize,
    running: VecDeque<(u64, TaskHandle<Stored>)>,
    extents: BTreeMap<u64, Extent>,
    pins: Vec<Pin>,
    encryptor: Option<Box<Encryptor>>,
}

impl BlobWriter {
    pub(crate) fn new(blobs: &Blobs, partition: Partition) -> BlobWriter {
        let config = blobs.config();
        let inline_limit = if blobs.0.meta.advice().is_state_large { LARGE_STATE_INLINE_MAX } else { usize::MAX };
        BlobWriter {
            inline_max: config.inline_max.min(inline_limit),
            context: Rc::clone(&blobs.0),
            partition,
            policy: config.policy.into(),
            pending: VecDeque::new(),
            pending_len: 0,
            written: 0,
            unit: 0,
            running: VecDeque::new(),
            extents: BTreeMap::new(),
            pins: Vec::new(),
            encryptor: None,
        }
    }

    /// Encrypts the body as part number `part`, or 0 for a whole object. Call it before the first `write`.
    pub fn encrypt(&mut self, key: &DataKey, part: u32) {
        assert_eq!(self.written, 0, "a body is encrypted from its first byte");
        let mut salt = [0; SALT_LEN];
        self.context.meta.platform().random().fill(&mut salt);
        self.encryptor = Some(Box::new(Encryptor::new(key, salt, part)));
    }

    /// Takes the next bytes; waits while too much is in flight (bounded memory).
    ///
    /// # Errors
    /// An earlier append failed for good.
    #[boxed(?Send)]
    pub async fn write(&mut self, data: Bytes) -> Result<(), ObjectError> {
        let data = match &mut self.encryptor {
            Some(encryptor) => encryptor.push(&data),
            None => data,
        };
        if data.is_empty() {
            return Ok(());
        }
        self.written += data.len() as u64;
        self.pending_len += data.len();
        self.pending.push_back(data);
        if self.pending.len() >= TINY_PIECES_MAX {
            self.join_tiny_pieces();
        }
        if self.pending_len >= PACK_MAX && self.unit == 0 {
            self.unit = self.unit_len().await?;
        }
        while self.unit > 0 && self.pending_len >= self.unit {
            let payload = self.take(self.unit);
            self.append(payload).await?;
        }
        Ok(())
    }

    pub fn is_encrypting(&self) -> bool {
        self.encryptor.is_some()
    }

    /// Stores even a tiny body in a chunk.
    pub fn forbid_inline(&mut self) {
        self.inline_max = 0;
    }

    pub fn written(&self) -> u64 {
        self.written
    }

    /// Bytes of one append: as much as fits, in whole stripes.
    async fn unit_len(&self) -> Result<usize, ObjectError> {
        let policy = self.policy;
        let stripe = self.context.writer.stripe_len(self.partition, policy).await?;
        let unit = self.context.config.get().append_unit.min(APPEND_MAX * policy.policy.needed());
        Ok((unit / stripe).max(1) * stripe)
    }

    /// The next `len` pending bytes.
    fn take(&mut self, len: usize) -> Vec<Bytes> {
        self.pending_len -= len;
        let mut pieces = Vec::new();
        let mut left = len;
        while left > 0
            && let Some(mut next) = self.pending.pop_front()
        {
            if next.len() > left {
                self.pending.push_front(next.split_off(left));
            }
            left -= next.len();
            pieces.push(next);
        }
        pieces
    }

    async fn append(&mut self, payload: Vec<Bytes>) -> Result<(), ObjectError> {
        let logical = self.written - (self.pending_len + len_of(&payload)) as u64;
        let task = self.start_append(self.policy, payload).await;
        self.running.push_back((logical, task));
        while self.running.len() >= APPENDS_MAX {
            self.reap().await?;
        }
        Ok(())
    }

    /// Starts a task, because a cancelled append would leave a hole in the chunk that stalls later appends. It waits for the turn
    /// first, so that a body whose client has left keeps no place in the queue.
    async fn start_append(&self, policy: ChunkPolicy, payload: Vec<Bytes>) -> TaskHandle<Stored> {
        let writer = self.context.writer.clone();
        let partition = self.partition;
        let turn = writer.wait_for_turn(partition, policy, len_of(&payload)).await;
        let work = async move { writer.append_in_turn(partition, policy, payload, turn).await };
        self.context.meta.platform().tasks().spawn(carried(work))
    }

    async fn reap(&mut self) -> Result<(), ObjectError> {
        let Some((logical, task)) = self.running.pop_front() else { return Ok(()) };
        let stored = task.await.map_err(|_| ObjectError::Unavailable("the process is stopping".into()))?;
        let (extent, pin) = stored?;
        self.keep(logical, extent, pin);
        Ok(())
    }

    fn keep(&mut self, logical: u64, extent: Extent, pin: Pin) {
        self.extents.insert(logical, Extent { logical, ..extent });
        self.pins.push(pin);
    }

    /// Everything is stored when this returns: a body for the command, and the pins that must
    /// live until it is applied.
    #[boxed(?Send)]
    pub async fn finish(mut self) -> Result<(NewBody, Vec<Pin>), ObjectError> {
        let (last_segment, encryption) = self.encryptor.take().and_then(|encryptor| encryptor.finish()).unzip();
        if let Some(segment) = last_segment {
            self.write(segment).await?;
        }
        let nothing_out = self.running.is_empty() && self.extents.is_empty();
        if nothing_out && self.pending_len <= self.inline_max {
            let len = self.pending_len;
            let inline = joined(&self.take(len));
            return Ok((NewBody { inline, extents: Vec::new(), size: self.written, encryption }, Vec::new()));
        }
        self.flush().await?;
        let extents = join_neighbours(self.extents.values()).into_iter().map(ExtentRow::from).collect();
        Ok((NewBody { inline: Bytes::new(), extents, size: self.written, encryption }, self.pins))
    }

    /// After the last `write`: does the waiting of [`BlobWriter::finish`] now, if the body is large and all its bytes are known. The last
    /// segment of an encrypted one is not.
    pub async fn store_rest_early(&mut self) -> Result<(), ObjectError> {
        let is_large = self.written > PACK_MAX.max(self.inline_max) as u64;
        if is_large && !self.is_encrypting() { self.flush().await } else { Ok(()) }
    }

    /// Stores all that is buffered, so that the writer holds no bytes. Each call may add two extents.
    #[boxed(?Send)]
    pub async fn flush(&mut self) -> Result<(), ObjectError> {
        let policy = self.policy;
        if let Redundancy::Erasure { .. } = policy.policy {
            let stripe = self.context.writer.stripe_len(self.partition, policy).await?;
            let whole = self.pending_len / stripe * stripe;
            if whole > 0 {
                let payload = self.take(whole);
                self.append(payload).await?;
            }
        }
        while self.pending_len > 0 {
            let len = self.pending_len.min(APPEND_MAX);
            let logical = self.written - self.pending_len as u64;
            let payload = self.take(len);
            let prefers_ssd =
                self.context.meta.advice().has_mixed_devices && (len <= PACK_MAX || policy.policy.needed() > 1);
            let small = ChunkPolicy { class: policy.class, prefers_ssd, ..policy.policy.small() };
            let (extent, pin) = if len <= PACK_MAX {
                self.context.packer.append(self.partition, small, joined(&payload)).await?
            } else {
                let task = self.start_append(small, payload).await;
                task.await.map_err(|_| ObjectError::Unavailable("the process is stopping".into()))??
            };
            self.keep(logical, extent, pin);
        }
        self.settle().await.map(drop)
    }

    /// Waits for the appends in flight, and returns the number of bytes that are still buffered.
    pub async fn settle(&mut self) -> Result<usize, ObjectError> {
        while !self.running.is_empty() {
            self.reap().await?;
        }
        Ok(self.pending_len)
    }

    /// Each piece has an overhead, and may keep a larger buffer alive.
    fn join_tiny_pieces(&mut self) {
        let first = self.pending.len() - TINY_PIECES_MAX;
        if self.pending.range(first..).rev().all(|piece| piece.len() < TINY_PIECE_LEN) {
            let all = Vec::from_iter(self.pending.drain(first..)).concat();
            self.pending.push_back(all.into());
        }
    }
}

/// Extents that follow each other both in the body and in the chunk become one.
fn join_neighbours<'a>(extents: impl Iterator<Item = &'a Extent>) -> Vec<Extent> {
    let mut out: Vec<Extent> = Vec::new();
    for extent in extents {
        match out.last_mut() {
            Some(last)
                if last.chunk == extent.chunk
                    && last.offset + last.len == extent.offset
                    && last.logical + last.len == extent.logical =>
            {
                last.len += extent.len;
            }
            _ => out.push(*extent),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::{Extent, join_neighbours};
    use types::ids::ChunkId;

    #[test]
    fn neighbours_join_only_if_they_follow_in_both_places() {
        let extent = |logical, chunk, offset, len| Extent { logical, chunk: ChunkId(chunk), offset, len };
        let joined = join_neighbours(
            [extent(0, 1, 0, 10), extent(10, 1, 10, 5), extent(15, 1, 20, 5), extent(20, 2, 25, 5)].iter(),
        );
        assert_eq!(joined, vec![extent(0, 1, 0, 15), extent(15, 1, 20, 5), extent(20, 2, 25, 5)]);
    }
}
