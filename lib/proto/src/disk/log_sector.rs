//! Stamped sectors, which let the Raft log reuse a segment's file without filling it with zeros first.
//!
//! Segments from [`FIRST_STAMPED`] on consist of such sectors. Their payloads, one after the other, hold the records.
//!
//! | bytes | field | meaning |
//! |---|---|---|
//! | 0..504 | payload | |
//! | 504..508 | segment | the low 32 bits of the segment's number |
//! | 508..512 | check | CRC-32 of `BXS1` and bytes 504..508 |

use types::checksum::crc32;

use crate::error::u32_at;

/// What a device writes atomically, in bytes.
pub const SECTOR: usize = 512;
pub const PAYLOAD: usize = 504;
/// Segment numbers only rise, so a log that has begun to use stamps keeps them.
pub const FIRST_STAMPED: u64 = 1 << 62;

/// What became of the write that a sector of a segment may have got.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Arrival {
    Arrived,
    /// The sector holds only zeros.
    Blank,
    /// The sector is still that of an earlier segment.
    Earlier,
    /// Its stamp is not one that the log can have written there.
    Damaged,
}

pub fn is_stamped(segment: u64) -> bool {
    segment >= FIRST_STAMPED
}

/// Spreads the payloads that lie at the front of `sectors` over all of it, and stamps each sector.
pub fn stamp_in_place(sectors: &mut [u8], segment: u64) {
    let stamp = stamp_of(segment as u32);
    for index in (0..sectors.len() / SECTOR).rev() {
        sectors.copy_within(index * PAYLOAD..(index + 1) * PAYLOAD, index * SECTOR);
        sectors[index * SECTOR + PAYLOAD..(index + 1) * SECTOR].copy_from_slice(&stamp);
    }
}

/// Reverses [`stamp_in_place`], and judges each sector. The payloads of earlier segments become zeros.
pub fn strip_stamps(sectors: &mut Vec<u8>, segment: u64) -> Vec<Arrival> {
    let arrivals: Vec<Arrival> = sectors.as_chunks().0.iter().map(|sector| judge(sector, segment as u32)).collect();
    for (index, arrival) in arrivals.iter().enumerate() {
        match arrival {
            Arrival::Earlier => sectors[index * PAYLOAD..(index + 1) * PAYLOAD].fill(0),
            _ => sectors.copy_within(index * SECTOR..index * SECTOR + PAYLOAD, index * PAYLOAD),
        }
    }
    sectors.truncate(arrivals.len() * PAYLOAD);
    arrivals
}

fn judge(sector: &[u8; SECTOR], segment: u32) -> Arrival {
    let stamped = u32_at(sector, PAYLOAD);
    if sector[PAYLOAD..] != stamp_of(stamped) {
        return if *sector == [0; SECTOR] { Arrival::Blank } else { Arrival::Damaged };
    }
    match segment.wrapping_sub(stamped) as i32 {
        0 => Arrival::Arrived,
        1.. => Arrival::Earlier,
        _ => Arrival::Damaged,
    }
}

fn stamp_of(segment: u32) -> [u8; 8] {
    let check = crc32([*b"BXS1", segment.to_le_bytes()].as_flattened());
    (u64::from(check) << 32 | u64::from(segment)).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::{Arrival, FIRST_STAMPED, PAYLOAD, SECTOR, stamp_in_place, strip_stamps};

    #[test]
    fn golden_stamp_is_judged_by_its_number_and_no_flipped_bit_makes_it_an_earlier_one() {
        let mut sector = vec![7; SECTOR];
        stamp_in_place(&mut sector, FIRST_STAMPED + 5);
        assert_eq!(sector[PAYLOAD - 1..], [7, 5, 0, 0, 0, 0x74, 0xa6, 0x25, 0x3f]);
        let judged = |sector: &[u8], number| strip_stamps(&mut sector.to_vec(), FIRST_STAMPED + number)[0];
        assert_eq!(
            [4, 5, 6].map(|number| judged(&sector, number)),
            [Arrival::Damaged, Arrival::Arrived, Arrival::Earlier]
        );
        assert_eq!(judged(&[0; SECTOR], 0), Arrival::Blank);
        for bit in PAYLOAD * 8..SECTOR * 8 {
            let mut flipped = sector.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(judged(&flipped, 5), Arrival::Damaged);
        }
    }
}
