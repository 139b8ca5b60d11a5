//! Encrypted volumes: bytes are encrypted before they go into a record and decrypted after they were read, so
//! journals, stripes, caches, the network and whoever moves chunks see what is encrypted only.
//!
//! ```text
//! change:      ...|-- block --|-- block --|-- block --|...     blocks of 16 bytes, by their place in the volume
//! asked:               [==================]
//! written:        [ old ======|===========|== old ]            edges are read, decrypted and written again
//! ```
//!
//! A volume that is not encrypted neither reads nor merges anything for a change that is not aligned; one that
//! is does so at its edges. What that needs:
//!
//! - changes of ranges that overlap wait for each other ([`Hold`]), for else an edge would be written again as
//!   it was before a change that was answered meanwhile;
//! - a change that failed may still be found by who reads the journal next. Before an edge that it touches is
//!   written again it is settled, all of it in one record: what was to be written there is written as it was
//!   before, what was to be cleared is cleared, its edges with it. Else that reader would find one block of it
//!   as it was and the next one changed;
//! - edges and what lies between them are in one record, so that no replay and no snapshot has one without the other.
//!
//! Invariant: every extent of an encrypted volume begins and ends at a block, so each is decrypted by itself,
//! and is moved by compaction as it is.

use std::rc::Rc;

use bytes::Bytes;
use crypto::suite::{BLOCK, BlockSuite, Suite};
use platform::buffer::Buffer;
use proto::journal::{Entry, EntryKind};
use proto::volume::VolumeRow;

use super::admin::{named, told};
use super::device::{CLEAR_MAX, CLEARS_MAX, Volume, VolumeError, all};
use super::holds::{Hold, overlap};
use crate::meta::MetaClient;

/// What encrypts a volume, with its key.
pub(super) type Cipher = Rc<dyn BlockSuite>;

/// What encrypts a volume; none: it is not encrypted. The leader unwraps the key.
///
/// # Errors
/// The root key is missing or another one, the cipher is unknown, no leader in time.
pub(super) async fn cipher_of(meta: &MetaClient, row: &VolumeRow) -> Result<Option<Cipher>, VolumeError> {
    let Some(encryption) = &row.encryption else { return Ok(None) };
    let unknown = || VolumeError::Refused(format!("the cipher of volume {} is unknown to this version", row.name));
    let suite = Suite::of_number(encryption.suite).ok_or_else(unknown)?;
    let (number, key) = match meta.volume_key(row.id).await {
        Ok(known) => known,
        // It may have been deleted since its row was read.
        Err(error) => {
            let is_there = named(meta, &row.name).await?.id == row.id;
            return Err(if is_there { told(error) } else { VolumeError::no_volume(&row.name) });
        }
    };
    if number != encryption.number {
        return Err(VolumeError::Damaged(format!("the key that came is not that of volume {}", row.name)));
    }
    let cipher = suite.cipher(&key);
    let cipher = cipher.map_err(|error| VolumeError::Damaged(format!("volume {}: {error}", row.name)))?;
    Ok(Some(Rc::from(cipher)))
}

/// The whole blocks that hold a range: their first byte, and the byte behind them.
pub(super) fn blocks(start: u64, end: u64) -> (u64, u64) {
    (start / BLOCK * BLOCK, end.next_multiple_of(BLOCK))
}

/// A range of a change whose fate is not known.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Doubt {
    start: u64,
    end: u64,
    then: Then,
    /// What was in one record for one client: the record's sequence, and where in it that begins.
    change: (u64, usize),
}

/// What settles a range.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Then {
    /// It is written as it was before.
    AsBefore,
    /// It is cleared.
    Clear,
    /// An edge of what is cleared: these encrypted bytes are written, as they were to be.
    Edge(Bytes),
}

/// Takes note of a record that failed: its entries with their data, and whether the next one belongs to the same change.
/// Where an earlier one failed too, this one is settled in its place: each by itself would leave a part of the other.
pub(super) fn note<'a>(
    doubts: &mut Vec<Doubt>,
    sequence: u64,
    entries: impl Iterator<Item = (&'a Entry, &'a Bytes, bool)>,
) {
    let (mut first, mut goes_on) = (0, false);
    for (number, (entry, data, with_next)) in entries.enumerate() {
        if !goes_on {
            first = number;
        }
        let then = match entry.kind {
            EntryKind::Clear => Then::Clear,
            EntryKind::Write if goes_on || with_next => Then::Edge(data.clone()),
            EntryKind::Write => Then::AsBefore,
        };
        goes_on = with_next;
        if entry.len > 0 {
            forget(doubts, entry);
            let end = entry.start + u64::from(entry.len);
            doubts.push(Doubt { start: entry.start, end, then, change: (sequence, first) });
        }
    }
}

/// Whatever failed there, this change is carried out behind it.
pub(super) fn forget(doubts: &mut Vec<Doubt>, entry: &Entry) {
    let (start, end) = (entry.start, entry.start + u64::from(entry.len));
    if doubts.is_empty() || entry.len == 0 {
        return;
    }
    // An edge is one block, so it is forgotten whole or not at all.
    let left = std::mem::take(doubts).into_iter().flat_map(|doubt| {
        let before = Doubt { end: doubt.end.min(start), ..doubt.clone() };
        let behind = Doubt { start: doubt.start.max(end), ..doubt };
        [before, behind]
    });
    doubts.extend(left.filter(|doubt| doubt.start < doubt.end));
}

/// What is to be settled with a range: all of the same change that lies side by side with it, by place.
fn run_of(doubts: &[Doubt], doubt: &Doubt) -> Vec<Doubt> {
    let mut same: Vec<Doubt> = doubts.iter().filter(|one| one.change == doubt.change).cloned().collect();
    same.sort_by_key(|one| one.start);
    let run = same.chunk_by(|one, next| one.end == next.start).find(|run| run.contains(doubt));
    run.map(<[Doubt]>::to_vec).unwrap_or_default()
}

impl Volume {
    /// [`Holds::hold`](super::holds::Holds::hold), and nothing at the edges has failed without being settled.
    async fn hold_settled(
        &self,
        cipher: &Cipher,
        start: u64,
        end: u64,
        edges: &[u64],
    ) -> Result<Rc<Hold>, VolumeError> {
        loop {
            let at_edge =
                |doubt: &&Doubt| edges.iter().any(|edge| overlap((doubt.start, doubt.end), (*edge, *edge + BLOCK)));
            let doubt = self.0.doubts.borrow().iter().find(at_edge).cloned();
            let Some(doubt) = doubt else {
                let hold = self.0.holds.hold(start, end).await;
                // Something may have failed while this waited.
                if !self.0.doubts.borrow().iter().any(|doubt| at_edge(&doubt)) {
                    return Ok(hold);
                }
                continue;
            };
            let run = run_of(&self.0.doubts.borrow(), &doubt);
            let (Some(first), Some(last)) = (run.first(), run.last()) else { continue };
            let hold = self.0.holds.hold(first.start, last.end).await;
            let is_the_same = run_of(&self.0.doubts.borrow(), &doubt) == run;
            if is_the_same {
                self.settle_doubts(cipher, run, &hold).await?;
            }
        }
    }

    /// Settles what is side by side of one change, in one record, as the change was.
    async fn settle_doubts(&self, cipher: &Cipher, run: Vec<Doubt>, hold: &Rc<Hold>) -> Result<(), VolumeError> {
        let mut together = Vec::new();
        for Doubt { start, end, then, .. } in run {
            let len = end - start;
            let (kind, data) = match then {
                Then::Clear => (EntryKind::Clear, Bytes::new()),
                Then::Edge(bytes) => (EntryKind::Write, bytes),
                Then::AsBefore if self.0.map.look(start, len).await?.iter().all(|piece| piece.at.is_none()) => {
                    (EntryKind::Clear, Bytes::new())
                }
                Then::AsBefore => {
                    let mut bytes = Buffer::copy_of(&self.0.map.read(start, len).await?);
                    cipher.encrypt(start, &mut bytes);
                    (EntryKind::Write, bytes.freeze())
                }
            };
            together.push((Entry { kind, start, len: len as u32 }, data));
        }
        let waits = self.enter_together(together, hold).await?;
        self.0.platform.cover("volume change that failed is settled");
        all(waits).await
    }

    /// Encrypts and writes.
    pub(super) async fn write_encrypted(&self, cipher: &Cipher, start: u64, data: &Bytes) -> Result<(), VolumeError> {
        if data.is_empty() {
            return Ok(());
        }
        let end = start + data.len() as u64;
        let (from, upto) = blocks(start, end);
        let (head, tail) = ((start - from) as usize, (upto - end) as usize);
        let mut edges = Vec::new();
        if head > 0 {
            edges.push(from);
        }
        if tail > 0 && (head == 0 || upto - from > BLOCK) {
            edges.push(upto - BLOCK);
        }
        let hold = self.hold_settled(cipher, from, upto, &edges).await?;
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
            self.0.platform.cover("volume edge is encrypted anew");
        }
        cipher.encrypt(from, &mut bytes);
        let waits = self.put(from, &bytes.freeze(), Some(&hold)).await?;
        drop(hold);
        all(waits).await
    }

    /// Makes a range of an encrypted volume read as zeroes: whole blocks are cleared, edges written again.
    pub(super) async fn clear_encrypted(&self, cipher: &Cipher, start: u64, len: u64) -> Result<(), VolumeError> {
        if len == 0 {
            return Ok(());
        }
        let end = start + len;
        let (from, upto) = blocks(start, end);
        let inner_from = start.next_multiple_of(BLOCK);
        // Behind the volume's end there is nothing to keep.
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
        let hold = self.hold_settled(cipher, from, upto, &places).await?;
        // An edge and what is cleared beside it are in one record: nobody finds half of it.
        let mut together = Vec::new();
        for (edge, zero_from, zero_upto) in edges {
            let stored = self.0.map.look(edge, BLOCK).await?;
            if stored.iter().all(|piece| piece.at.is_none()) {
                continue;
            }
            let mut bytes = Buffer::copy_of(&self.0.map.read(edge, BLOCK).await?);
            bytes[(zero_from - edge) as usize..(zero_upto - edge) as usize].fill(0);
            cipher.encrypt(edge, &mut bytes);
            together.push((Entry { kind: EntryKind::Write, start: edge, len: BLOCK as u32 }, bytes.freeze()));
        }
        let (mut waits, mut at) = (Vec::new(), inner_from);
        while at < inner_upto {
            let part = (inner_upto - at).min(CLEAR_MAX);
            together.push((Entry { kind: EntryKind::Clear, start: at, len: part as u32 }, Bytes::new()));
            at += part;
            waits.extend(self.enter_together(std::mem::take(&mut together), &hold).await?);
            if waits.len() >= CLEARS_MAX {
                all(std::mem::take(&mut waits)).await?;
            }
        }
        waits.extend(self.enter_together(together, &hold).await?);
        drop(hold);
        all(waits).await
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proto::journal::{Entry, EntryKind};

    use super::{Doubt, Then, blocks, forget, note, run_of};

    fn entry(start: u64, len: u32) -> Entry {
        Entry { kind: EntryKind::Write, start, len }
    }

    #[test]
    fn a_range_lies_in_whole_blocks() {
        assert_eq!(blocks(0, 16), (0, 16));
        assert_eq!(blocks(15, 17), (0, 32));
        assert_eq!(blocks(16, 17), (16, 32));
        assert_eq!(blocks(33, 33), (32, 48));
    }

    #[test]
    fn a_change_that_is_carried_out_ends_the_doubt_where_it_lies() {
        let ranges = |doubts: &[Doubt]| doubts.iter().map(|one| (one.start, one.end)).collect::<Vec<_>>();
        let mut doubts = Vec::new();
        let none = Bytes::new();
        note(&mut doubts, 1, [(&entry(32, 64), &none, false), (&entry(200, 0), &none, false)].into_iter());
        assert_eq!(ranges(&doubts), [(32, 96)]);
        forget(&mut doubts, &entry(0, 32));
        assert_eq!(ranges(&doubts), [(32, 96)]);
        forget(&mut doubts, &entry(48, 16));
        assert_eq!(ranges(&doubts), [(32, 48), (64, 96)]);
        forget(&mut doubts, &entry(0, 80));
        assert_eq!(ranges(&doubts), [(80, 96)]);
        forget(&mut doubts, &entry(80, 16));
        assert_eq!(doubts, []);
    }

    /// Seed 1840005015: the write was settled as it was before, and of the clear only what lay beside it.
    #[test]
    fn of_two_changes_that_failed_at_one_place_the_later_one_is_settled() {
        let clear = Entry { kind: EntryKind::Clear, start: 16, len: 320 };
        let (mut doubts, none) = (Vec::new(), Bytes::new());
        note(&mut doubts, 1, [(&entry(64, 32), &none, false)].into_iter());
        note(&mut doubts, 2, [(&clear, &none, false)].into_iter());
        assert_eq!(doubts, [Doubt { start: 16, end: 336, then: Then::Clear, change: (2, 0) }]);
    }

    #[test]
    fn a_clear_that_failed_is_settled_with_its_edges_and_with_nothing_else() {
        let clear = Entry { kind: EntryKind::Clear, start: 16, len: 32 };
        let (none, edge) = (Bytes::new(), Bytes::from_static(&[7; 16]));
        let (head, tail, other) = (entry(0, 16), entry(48, 16), entry(64, 16));
        let record = [(&other, &edge, false), (&head, &edge, true), (&tail, &edge, true), (&clear, &none, false)];
        let mut doubts = Vec::new();
        note(&mut doubts, 9, record.into_iter());
        assert_eq!(doubts[0].then, Then::AsBefore);
        assert_eq!(run_of(&doubts, &doubts[0]).len(), 1);
        let run = run_of(&doubts, &doubts[2]);
        let told: Vec<(u64, Then)> = run.into_iter().map(|one| (one.start, one.then)).collect();
        assert_eq!(told, [(0, Then::Edge(edge.clone())), (16, Then::Clear), (48, Then::Edge(edge))]);
        // Something was written in the middle since: what lies before it needs nothing of what lies behind.
        forget(&mut doubts, &entry(32, 16));
        assert_eq!(run_of(&doubts, &doubts[1]).last().map(|one| one.end), Some(32));
    }
}
