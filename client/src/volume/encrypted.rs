//! Encrypted volumes: bytes are encrypted before they go into a record and decrypted after they were read, so journals,
//! stripes, caches, the network and background jobs see only ciphertext.
//!
//! ```text
//! change:      ...|-- block --|-- block --|-- block --|...     blocks of 16 bytes, by their place in the volume
//! asked:               [==================]
//! written:        [ old ======|===========|== old ]            edges are read, decrypted and written again
//! ```
//!
//! An unaligned change to an encrypted volume needs a read-modify-write of its edge blocks, which a plain volume does
//! not. Therefore:
//!
//! - overlapping changes wait for each other ([`RangeGuard`]); otherwise rewriting an edge could undo a change that was
//!   acknowledged meanwhile;
//! - a failed change may still be found by the next replay. Before an edge inside it is rewritten, the whole change is
//!   resolved in one record: a failed write is overwritten with the old data, a failed clear is repeated with its
//!   edges. Otherwise a replay could show one of its blocks unchanged and the next one changed;
//! - edges and the data between them are in one record, so that no replay and no snapshot has one without the other.
//!
//! Invariant: every extent of an encrypted volume begins and ends at a block boundary, so each is decrypted by itself,
//! and is moved by compaction as it is.

use std::rc::Rc;

use bytes::Bytes;
use crypto::suite::BLOCK;
use platform::buffer::Buffer;
use proto::disk::journal::{Entry, EntryKind};

use super::cipher::{Cipher, blocks};
use super::device::{CLEAR_MAX, CLEARS_MAX, Volume};
use super::error::VolumeError;
use super::write_path::range_locks::RangeGuard;
use super::write_path::unresolved::{Resolution, UnresolvedWrite};
use super::write_path::write_queue::all;

impl Volume {
    /// Locks a range, after resolving every failed change that touches one of `edges`.
    async fn lock_resolved(
        &self,
        cipher: &Cipher,
        start: u64,
        end: u64,
        edges: &[u64],
    ) -> Result<Rc<RangeGuard>, VolumeError> {
        loop {
            let Some(write) = self.0.range_locks.unresolved_at(edges) else {
                let lock = self.0.range_locks.lock(start, end).await;
                // Check again, because another change may have failed while this one waited for the lock.
                if self.0.range_locks.unresolved_at(edges).is_none() {
                    return Ok(lock);
                }
                continue;
            };
            let run = self.0.range_locks.unresolved_run(&write);
            let (Some(first), Some(last)) = (run.first(), run.last()) else { continue };
            let lock = self.0.range_locks.lock(first.start, last.end).await;
            let is_the_same = self.0.range_locks.unresolved_run(&write) == run;
            if is_the_same {
                self.resolve(cipher, run, &lock).await?;
            }
        }
    }

    /// Resolves contiguous ranges of one change in one record, which keeps the change atomic.
    async fn resolve(
        &self,
        cipher: &Cipher,
        run: Vec<UnresolvedWrite>,
        lock: &Rc<RangeGuard>,
    ) -> Result<(), VolumeError> {
        let mut together = Vec::new();
        for UnresolvedWrite { start, end, resolution, .. } in run {
            let len = end - start;
            let (kind, data) = match resolution {
                Resolution::Clear => (EntryKind::Clear, Bytes::new()),
                Resolution::Edge(bytes) => (EntryKind::Write, bytes),
                Resolution::AsBefore
                    if self.0.map.allocation(start, len).await?.iter().all(|piece| piece.at.is_none()) =>
                {
                    (EntryKind::Clear, Bytes::new())
                }
                Resolution::AsBefore => {
                    let mut bytes = Buffer::copy_of(&self.0.map.read(start, len).await?);
                    cipher.encrypt(start, &mut bytes);
                    (EntryKind::Write, bytes.freeze())
                }
            };
            together.push((Entry { kind, start, len: len as u32 }, data));
        }
        let waits = self.enter_together(together, lock).await?;
        self.0.platform.cover("volume change that failed is settled");
        all(waits).await
    }

    pub(crate) async fn write_encrypted(&self, cipher: &Cipher, start: u64, data: &Bytes) -> Result<(), VolumeError> {
        if data.is_empty() {
            return Ok(());
        }
        let end = start + data.len() as u64;
        let (from, upto) = blocks(start, end);
        let head = (start - from) as usize;
        let tail = (upto - end) as usize;
        let mut edges = Vec::new();
        if head > 0 {
            edges.push(from);
        }
        if tail > 0 && (head == 0 || upto - from > BLOCK) {
            edges.push(upto - BLOCK);
        }
        let lock = self.lock_resolved(cipher, from, upto, &edges).await?;
        let mut bytes = Buffer::with_capacity((upto - from) as usize);
        bytes.resize(head);
        bytes.extend_from_slice(data);
        bytes.resize((upto - from) as usize);
        for edge in edges {
            let old = self.0.map.read(edge, BLOCK).await?;
            let at = (edge - from) as usize;
            for (place, byte) in (at..).zip(old.iter()) {
                if place < head || place >= head + data.len() {
                    bytes[place] = *byte;
                }
            }
            self.0.platform.cover("volume edge is encrypted again");
        }
        cipher.encrypt(from, &mut bytes);
        let waits = self.put(from, &bytes.freeze(), Some(&lock)).await?;
        drop(lock);
        all(waits).await
    }

    /// Makes a range of an encrypted volume read as zeroes: whole blocks are cleared, edges written again.
    pub(crate) async fn clear_encrypted(&self, cipher: &Cipher, start: u64, len: u64) -> Result<(), VolumeError> {
        if len == 0 {
            return Ok(());
        }
        let end = start + len;
        let (from, upto) = blocks(start, end);
        let inner_from = start.next_multiple_of(BLOCK);
        // Past the volume's end there is nothing to keep.
        let inner_upto = if end == self.size() { upto } else { end / BLOCK * BLOCK };
        let mut edges = Vec::new();
        if inner_from > inner_upto {
            edges.push((from, start, end));
        } else {
            if start < inner_from {
                edges.push((from, start, inner_from));
            }
            if inner_upto < end {
                edges.push((inner_upto, inner_upto, end));
            }
        }
        let places: Vec<u64> = edges.iter().map(|(edge, ..)| *edge).collect();
        let lock = self.lock_resolved(cipher, from, upto, &places).await?;
        // The edges share a record with the cleared range, which makes them atomic.
        let mut together = Vec::new();
        for (edge, zero_from, zero_upto) in edges {
            let stored = self.0.map.lookup(edge, BLOCK).await?;
            if stored.iter().all(|piece| piece.at.is_none()) {
                continue;
            }
            let mut bytes = Buffer::copy_of(&self.0.map.read(edge, BLOCK).await?);
            bytes[(zero_from - edge) as usize..(zero_upto - edge) as usize].fill(0);
            cipher.encrypt(edge, &mut bytes);
            together.push((Entry { kind: EntryKind::Write, start: edge, len: BLOCK as u32 }, bytes.freeze()));
        }
        let mut waits = Vec::new();
        let mut at = inner_from;
        while at < inner_upto {
            let part = (inner_upto - at).min(CLEAR_MAX);
            together.push((Entry { kind: EntryKind::Clear, start: at, len: part as u32 }, Bytes::new()));
            at += part;
            waits.extend(self.enter_together(std::mem::take(&mut together), &lock).await?);
            if waits.len() >= CLEARS_MAX {
                all(std::mem::take(&mut waits)).await?;
            }
        }
        waits.extend(self.enter_together(together, &lock).await?);
        drop(lock);
        all(waits).await
    }
}
