//! Chooses the waiting changes for a record that fills whole stripes. No IO, no clock.
//!
//! ```text
//! | filler | head, entries | change | change | first part of a change |      the rest of that change waits on
//! |<------------------------- whole stripes ------------------------->|
//! ```

use proto::disk::journal::{ENTRIES_MAX, ENTRY_LEN, Entry, EntryKind, HEAD_LEN};

/// Changes of this many bytes are large. No change up to this length is cut, so a database's page stays in one record.
pub(super) const LARGE_BYTES: usize = 16 << 10;
/// A change is cut only at a multiple of this in the volume, which is the unit that NVMe hosts are told is atomic.
const CUT_UNIT: u64 = 4 << 10;
/// The filler and the heads take at most one of this many bytes of the stripes.
const WASTE_SHARE: usize = 16;

/// The lengths that an append of stripes can have.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StripeRoom {
    pub stripe: usize,
    pub len_max: usize,
}

/// The front of the write queue that goes into one append of stripes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Cut {
    pub whole_count: usize,
    /// The bytes that it takes of the change behind those.
    pub part_len: Option<u32>,
    /// The length of the append.
    pub len: usize,
}

/// The longest append that the first of these changes fill. It is `None` if they are too few or too small.
pub(super) fn cut(changes: impl Iterator<Item = Entry> + Clone, room: StripeRoom) -> Option<Cut> {
    (1..=room.len_max / room.stripe).rev().find_map(|count| fill(changes.clone(), count * room.stripe))
}

fn fill(changes: impl Iterator<Item = Entry>, len: usize) -> Option<Cut> {
    let mut cut = Cut { whole_count: 0, part_len: None, len };
    let mut left = len.checked_sub(2 * HEAD_LEN)?;
    let mut data_len = 0;
    for entry in changes.take(ENTRIES_MAX) {
        let Some(for_data) = left.checked_sub(ENTRY_LEN) else { break };
        let own_len = if entry.kind == EntryKind::Write { entry.len as usize } else { 0 };
        if own_len > for_data {
            let end = (entry.start + for_data as u64) / CUT_UNIT * CUT_UNIT;
            cut.part_len = (own_len > LARGE_BYTES && end > entry.start).then(|| (end - entry.start) as u32);
            data_len += cut.part_len.unwrap_or(0) as usize;
            break;
        }
        cut.whole_count += 1;
        left = for_data - own_len;
        data_len += own_len;
    }
    (len - data_len <= len / WASTE_SHARE).then_some(cut)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: u32 = 1 << 10;
    const ROOM: StripeRoom = StripeRoom { stripe: 256 << 10, len_max: 1 << 20 };

    fn writes(start: u64, lens: &[u32]) -> Vec<Entry> {
        let write = |at: &mut u64, len: &u32| {
            let start = std::mem::replace(at, *at + u64::from(*len));
            Some(Entry { kind: EntryKind::Write, start, len: *len })
        };
        lens.iter().scan(start, write).collect()
    }

    fn cut_of(lens: &[u32]) -> Option<Cut> {
        cut(writes(0, lens).into_iter(), ROOM)
    }

    #[test]
    fn write_of_a_mib_leaves_one_block_behind() {
        assert_eq!(cut_of(&[512 * KIB; 2]), Some(Cut { whole_count: 1, part_len: Some(508 * KIB), len: 1 << 20 }));
    }

    #[test]
    fn less_than_a_stripe_is_not_cut() {
        assert_eq!(cut_of(&[128 * KIB, 64 * KIB]), None);
        assert_eq!(cut_of(&[400 * KIB]), Some(Cut { whole_count: 0, part_len: Some(252 * KIB), len: 256 << 10 }));
    }

    #[test]
    fn pages_of_a_database_stay_whole() {
        assert_eq!(cut_of(&[16 * KIB; 20]), Some(Cut { whole_count: 15, part_len: None, len: 256 << 10 }));
    }

    #[test]
    fn every_cut_fits_wastes_little_and_ends_between_blocks() {
        let mut count = 0;
        for stripe in [8 << 10, 48 << 10, 256 << 10, 640 << 10] {
            for start in [0, 512, 4095, 1_000_003] {
                for len in [509, 4 * KIB, 16 * KIB + 1, 60 * KIB, 128 * KIB, 512 * KIB] {
                    let changes = writes(start, &[len; 40]);
                    let Some(cut) = cut(changes.iter().copied(), StripeRoom { stripe, ..ROOM }) else { continue };
                    let data_len = cut.whole_count * len as usize + cut.part_len.unwrap_or(0) as usize;
                    let entries = cut.whole_count + usize::from(cut.part_len.is_some());
                    assert!(cut.len.is_multiple_of(stripe) && cut.len <= ROOM.len_max, "{cut:?}");
                    assert!(2 * HEAD_LEN + entries * ENTRY_LEN + data_len <= cut.len, "{cut:?}");
                    assert!(data_len >= cut.len - cut.len / WASTE_SHARE, "{cut:?}");
                    assert!(
                        cut.part_len
                            .is_none_or(|part| part < len && (start + data_len as u64).is_multiple_of(CUT_UNIT))
                    );
                    count += 1;
                }
            }
        }
        assert!(count > 50, "{count}");
    }
}
