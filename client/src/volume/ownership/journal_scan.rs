//! Reads the records of a journal that are newer than its index, and tells a lost record from a torn one.
//!
//! A missing record was torn or has failed, unless something vouches that it was flushed: a later record that was begun after its
//! acknowledgement, or lost bytes in a sealed chunk where a head should be. The blocks that a lost record may have changed are in
//! doubt. The record after it says which those are; without that one, it is the whole volume.

use std::collections::BTreeMap;
use std::ops::Range;

use proto::disk::journal::{HEAD_LEN, record_kind};
use proto::volume::VolumeRow;

use crate::chunk::reader::{ChunkReader, SealedChunk};
use crate::volume::error::VolumeError;
use crate::volume::records::{Records, StoredRecord};

const EVERYTHING: Range<u64> = 0..u64::MAX;

#[derive(Default)]
pub(crate) struct JournalScan {
    /// The records that are newer than the index, by sequence number, each with its chunk.
    pub records: BTreeMap<u64, (u64, StoredRecord)>,
    /// The highest sequence number that any record shows to have been given out.
    last_given: u64,
    /// The number and the epoch of the last record of changes that the index has.
    last_indexed: Option<(u64, u64)>,
    has_lost_heads: bool,
    /// No record behind a lost head bounds its sequence number.
    has_lost_end: bool,
}

/// The ranges that lost records may have changed, by their numbers.
pub(crate) type DoubtfulRanges = BTreeMap<u64, Vec<Range<u64>>>;

impl JournalScan {
    /// Reads these chunks, which must be of one kind and in the order of the journal.
    pub(crate) async fn of(
        reader: &ChunkReader,
        row: &VolumeRow,
        chunks: impl Iterator<Item = (u64, SealedChunk)>,
    ) -> Result<JournalScan, VolumeError> {
        JournalScan::default().and(reader, row, chunks).await
    }

    /// Goes on with the chunks of another kind. Where both kinds have a record, the one of these chunks counts.
    pub(crate) async fn and(
        mut self,
        reader: &ChunkReader,
        row: &VolumeRow,
        chunks: impl Iterator<Item = (u64, SealedChunk)>,
    ) -> Result<JournalScan, VolumeError> {
        // A record of one kind does not bound the number of a lost one of the other.
        let had_lost_end = std::mem::take(&mut self.has_lost_end);
        for (chunk, sealed) in chunks {
            self.add(Records::new(reader, chunk, sealed, row.id()), chunk, sealed.stripe > 1, row).await?;
        }
        self.has_lost_end |= had_lost_end;
        Ok(self)
    }

    async fn add(
        &mut self,
        mut stored: Records<'_>,
        chunk: u64,
        is_striped: bool,
        row: &VolumeRow,
    ) -> Result<(), VolumeError> {
        let mut holds_moved_data = false;
        loop {
            let record = stored.next().await?;
            holds_moved_data |= record
                .as_ref()
                .is_some_and(|record| record.head.kind == record_kind::MOVED && record.head.sequence == 0);
            if holds_moved_data && is_striped {
                // Such a chunk holds nothing else.
                return Ok(());
            }
            if stored.gaps.drain(..).any(|gap| !is_of_root(row, chunk, gap)) {
                self.has_lost_heads = true;
                self.has_lost_end = true;
            }
            let Some(record) = record else { return Ok(()) };
            self.has_lost_end &= record.head.sequence == 0;
            self.last_given = self.last_given.max(record.head.sequence);
            if record.head.kind == record_kind::CHANGES && record.head.sequence <= row.sequence {
                self.last_indexed = self.last_indexed.max(Some((record.head.sequence, record.head.epoch)));
            }
            if record.head.kind != record_kind::INDEX && record.head.sequence > row.sequence {
                self.records.insert(record.head.sequence, (chunk, record));
            }
        }
    }

    /// Whether the index lacks a change that these chunks have, or may have had.
    pub(crate) fn has_changes(&self) -> bool {
        self.has_lost_end || self.records.values().flat_map(|(_, record)| &record.entries).any(|entry| entry.len > 0)
    }

    /// The records up to `indexed` are in the index, and those up to `frozen` are in a snapshot.
    pub(crate) fn doubts(&self, indexed: u64, frozen: u64) -> DoubtfulRanges {
        let mut doubts = DoubtfulRanges::new();
        let mut epoch_before = self.last_indexed.map(|(_, epoch)| epoch);
        let mut expected = indexed + 1;
        for (number, (_, record)) in &self.records {
            if *number > expected {
                let is_of_one_owner = epoch_before == Some(record.head.epoch);
                // Of another owner's records nothing is known. This one's begin with the first that repeats no ranges.
                let first_own =
                    if is_of_one_owner { Some(expected) } else { record.earlier.as_ref().map(|_| number - 1) };
                if self.has_lost_heads || first_own.is_some_and(|first| self.is_acknowledged(first, record.head.epoch))
                {
                    let known = record.earlier.clone().filter(|_| *number == expected + 1);
                    let ranges = known.unwrap_or(vec![EVERYTHING]);
                    // A snapshot may have been taken between the first of them and the last.
                    doubts.extend([(expected, ranges.clone()), (number - 1, ranges)]);
                }
            }
            epoch_before = Some(record.head.epoch);
            expected = number + 1;
        }
        let last_given = self.last_given.max(frozen);
        if self.has_lost_end || self.has_lost_heads && last_given >= expected {
            // A number that no record has keeps the gap open for the next owner, if this one stores no index.
            doubts.insert(expected, vec![EVERYTHING]);
            doubts.insert(last_given.max(expected), vec![EVERYTHING]);
        }
        doubts
    }

    /// Whether a later record of this owner was begun after this one's acknowledgement.
    fn is_acknowledged(&self, number: u64, epoch: u64) -> bool {
        let later = self.records.range(number..).map(|(_, (_, record))| record.head);
        let mut own = later.take_while(|head| head.epoch == epoch).take(usize::from(u8::MAX));
        own.any(|head| head.settled_distance > 0 && number + u64::from(head.settled_distance) <= head.sequence)
    }
}

/// Whether a gap is exactly the record of a piece of the root, or the spare behind that.
fn is_of_root(row: &VolumeRow, chunk: u64, gap: Range<u64>) -> bool {
    row.root.iter().filter(|piece| piece.chunk == chunk).any(|piece| {
        let end = piece.offset + piece.len;
        gap.end - gap.start == HEAD_LEN as u64 + piece.len && (gap.end == end || gap.start == end)
    })
}

#[cfg(test)]
mod tests {
    use proto::disk::journal::{Head, record_kind};
    use types::ids::VolumeId;

    use super::{DoubtfulRanges, EVERYTHING, JournalScan, StoredRecord};

    /// Each record is given by its number, its owner's epoch and its `settled_distance`. It repeats a range that begins at the
    /// number before, unless it is its owner's first.
    fn scan(records: &[(u64, u64, u8)], firsts: &[u64]) -> JournalScan {
        let record = |&(sequence, epoch, settled_distance): &(u64, u64, u8)| {
            let kind = record_kind::CHANGES;
            let volume = VolumeId(1);
            let head = Head {
                kind,
                volume,
                epoch,
                sequence,
                entries: 0,
                data_len: 0,
                moved_from: 0,
                data_sum: 0,
                settled_distance,
            };
            let earlier =
                (!firsts.contains(&sequence)).then(|| Vec::from_iter(std::iter::once(sequence - 1..sequence)));
            (sequence, (1, StoredRecord { head, entries: Vec::new(), earlier, data_at: 0 }))
        };
        JournalScan { records: records.iter().map(record).collect(), ..JournalScan::default() }
    }

    fn only(number: u64, range: std::ops::Range<u64>) -> DoubtfulRanges {
        [(number, vec![range])].into()
    }

    #[test]
    fn gap_is_damage_only_if_a_later_record_of_its_owner_vouches_for_it() {
        assert_eq!(scan(&[(11, 1, 1), (13, 1, 2), (14, 1, 3)], &[]).doubts(10, 0), DoubtfulRanges::new());
        assert_eq!(scan(&[(11, 1, 1), (13, 1, 2), (14, 1, 2)], &[]).doubts(10, 0), only(12, 12..13));
        assert_eq!(scan(&[(11, 1, 1), (13, 1, 2), (14, 2, 1), (15, 2, 1)], &[14]).doubts(10, 0), DoubtfulRanges::new());
        assert_eq!(scan(&[(13, 2, 1)], &[13]).doubts(10, 0), DoubtfulRanges::new());
        let behind_index = JournalScan { last_indexed: Some((10, 2)), ..scan(&[(12, 2, 1)], &[12]) };
        assert_eq!(behind_index.doubts(10, 0)[&11], [EVERYTHING]);
        assert_eq!(scan(&[(11, 1, 1), (14, 1, 1)], &[]).doubts(10, 0)[&12], [EVERYTHING]);
    }

    #[test]
    fn lost_head_puts_in_doubt_what_is_missing_and_nothing_else() {
        let damaged = |records, has_lost_end| JournalScan { has_lost_heads: true, has_lost_end, ..scan(records, &[]) };
        assert_eq!(damaged(&[(11, 1, 1), (12, 1, 1)], false).doubts(10, 0), DoubtfulRanges::new());
        assert_eq!(damaged(&[(11, 1, 0), (13, 1, 0)], false).doubts(10, 0), only(12, 12..13));
        assert_eq!(damaged(&[(11, 1, 1)], true).doubts(10, 0), only(12, EVERYTHING));
        assert_eq!(damaged(&[(11, 1, 1)], false).doubts(10, 12), only(12, EVERYTHING));
    }
}
