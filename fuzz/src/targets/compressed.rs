//! Fuzzes the frames of compressed chunks. Whole ones give their bytes back. Damaged frames, tables and rows give an error or the
//! right bytes, and never a panic or a large allocation.

use std::ops::Range;

use bytes::Bytes;
use client::chunk::frames::{FrameReader, FrameTable, FrameWriter};
use proto::rows::Frames;
use types::checksum::crc64;

use crate::input::Input;

pub fn frames(input: &mut Input) {
    let len = 1 + input.below(6000);
    let logical = input.exactly(len);
    let mut writer = FrameWriter::new(16 << input.below(9));
    let mut stored = writer.push(&logical);
    let (row, tables) = writer.finish(1 + input.below(2));
    stored.extend(tables);
    let start = input.below(len);
    let range = start..start + 1 + input.below(len - start);
    let wanted = &logical[range.clone()];
    let range = range.start as u64..range.end as u64;
    assert_eq!(read(row, &stored, &range).as_deref(), Some(wanted), "whole frames give their bytes");

    let mut damaged = stored.clone();
    input.damage(&mut damaged);
    damaged.resize(stored.len(), 0);
    // Frames have no numbers, so one that is copied whole over another is only noticed by the checksums of its shard.
    let is_moved =
        |bytes: &Bytes| bytes.iter().all(|byte| logical.contains(byte)) && row.logical_len > row.frame_size.into();
    assert!(read(row, &damaged, &range).is_none_or(|bytes| bytes == wanted || is_moved(&bytes)), "damage is noticed");

    // The table's checksum is made to fit, so that the decoder meets the damaged lengths themselves.
    let place = FrameTable::places(&row).expect("a whole row").next().expect("a table");
    let table_crc = crc64(&damaged[place.start as usize..place.end as usize]);
    read(Frames { table_crc, ..row }, &damaged, &range);

    let mut odd = row;
    match input.below(3) {
        0 => odd.logical_len = input.number(),
        1 => odd.stored_len = input.number(),
        _ => odd.frame_size = input.number() as u32,
    }
    read(odd, &stored, &range);
    read(row, &stored, &(input.number()..input.number()));
}

/// What a reader does.
fn read(row: Frames, stored: &[u8], logical: &Range<u64>) -> Option<Bytes> {
    let part = |range: Range<u64>| stored.get(range.start as usize..range.end as usize);
    let table = FrameTable::places(&row).ok()?.find_map(|place| FrameTable::decode(row, part(place)?).ok())?;
    table.expand(&mut FrameReader::default(), logical, part(table.stored_range(logical).ok()?)?).ok()
}
