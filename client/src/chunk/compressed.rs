//! Reads the table and the frames of a compressed chunk, for clients and for background jobs.
//!
//! Everything is read by the one row that the caller has. Bytes that pass their shard's checksums and yet are not what the row
//! says are read again without each shard in turn, so that the others rebuild them.

use std::ops::Range;

use bytes::Bytes;
use proto::rows::{ChunkRow, Frames};
use types::range_set::RangeSet;

use super::frames::{FrameError, FrameTable};

/// More than the longest frame.
const WALK_LEN: u64 = 4 << 20;

/// Reads the stored bytes of a chunk from the shards that a row names.
pub(crate) trait ReadStored {
    async fn read_stored(&self, row: &ChunkRow, range: Range<u64>) -> Result<Bytes, String>;

    /// See [`super::damage::lost_in`].
    async fn lost_stored(&self, row: &ChunkRow, range: Range<u64>) -> Result<RangeSet, String>;
}

pub(crate) async fn read_table(source: &impl ReadStored, row: &ChunkRow, frames: Frames) -> Result<FrameTable, String> {
    let mut first_error = None;
    for place in FrameTable::places(&frames).map_err(|error| error.to_string())? {
        match read_checked(source, row, place, async |bytes| FrameTable::decode(frames, &bytes)).await {
            Ok(table) => return Ok(table),
            // Only a chunk that was compressed as one copy has a second table.
            Err(why) => first_error = first_error.or(Some(why)),
        }
    }
    let table = FrameTable::places(&frames).map_err(|error| error.to_string())?.next().unwrap_or_default();
    if source.lost_stored(row, table).await?.is_empty() {
        return Err(first_error.unwrap_or_default());
    }
    Box::pin(walk_frames(source, row, frames)).await
}

/// Makes a table without the stored one, from the frames that lie before the first lost byte.
async fn walk_frames(source: &impl ReadStored, row: &ChunkRow, frames: Frames) -> Result<FrameTable, String> {
    let end = source.lost_stored(row, 0..frames.stored_len).await?.iter().next().map_or(0, |lost| lost.start);
    let mut lens = Vec::new();
    let mut at = 0;
    while at < end {
        let bytes = source.read_stored(row, at..end.min(at + WALK_LEN)).await?;
        let mut walked = 0;
        while let Some(len) = FrameTable::frame_len(&bytes[walked..]) {
            lens.push(len);
            walked += len as usize;
        }
        at = if walked == 0 { end } else { at + walked as u64 };
    }
    Ok(FrameTable::of_first(frames, &lens))
}

/// The logical bytes that are lost with these stored ones.
pub(crate) async fn logical_of(
    source: &impl ReadStored,
    row: &ChunkRow,
    stored: &RangeSet,
) -> Result<RangeSet, String> {
    match row.frames {
        Some(frames) => Ok(read_table(source, row, frames).await?.lost_frames(stored)),
        None => Ok(stored.clone()),
    }
}

/// Reads stored bytes, and returns what `decode` makes of them.
pub(crate) async fn read_checked<T>(
    source: &impl ReadStored,
    row: &ChunkRow,
    range: Range<u64>,
    decode: impl AsyncFn(Bytes) -> Result<T, FrameError>,
) -> Result<T, String> {
    let error = match decode(source.read_stored(row, range.clone()).await?).await {
        Ok(decoded) => return Ok(decoded),
        Err(error) => error,
    };
    for (index, shard) in row.shards.iter().enumerate() {
        let mut others = row.clone();
        others.shards.remove(index);
        if let Ok(bytes) = source.read_stored(&others, range.clone()).await
            && let Ok(decoded) = decode(bytes).await
        {
            tracing::warn!(disk = shard.disk, placement = shard.placement, %error, "a shard of a compressed chunk holds wrong bytes");
            return Ok(decoded);
        }
    }
    Err(error.to_string())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use proto::rows::ShardRow;

    use super::*;
    use crate::chunk::frames::FrameWriter;

    /// Copies, of which the first one that the row names is read.
    struct Copies(Vec<Vec<u8>>);

    impl ReadStored for Copies {
        async fn read_stored(&self, row: &ChunkRow, range: Range<u64>) -> Result<Bytes, String> {
            let copy = &self.0[row.shards.first().ok_or("no shard")?.index as usize];
            Ok(Bytes::copy_from_slice(&copy[range.start as usize..range.end as usize]))
        }

        async fn lost_stored(&self, _: &ChunkRow, _: Range<u64>) -> Result<RangeSet, String> {
            Ok(RangeSet::default())
        }
    }

    #[test]
    fn damaged_table_is_read_from_another_copy_or_from_its_twin() {
        let finds_table = |copies: usize, tables: usize, damaged: usize| {
            let mut writer = FrameWriter::new(16);
            let stored = writer.push(&[7; 100]);
            let (frames, end) = writer.finish(tables);
            let mut all = vec![[stored, end].concat(); copies];
            all[..damaged].iter_mut().for_each(|copy| copy[frames.stored_len as usize - 20] ^= 1);
            let shards = (0..copies as u32).map(|index| ShardRow { index, ..ShardRow::default() }).collect();
            let row = ChunkRow { shards, ..ChunkRow::default() };
            read_table(&Copies(all), &row, frames).now_or_never().expect("nothing waits").is_ok()
        };
        assert_eq!(
            [finds_table(2, 1, 1), finds_table(1, 2, 1), finds_table(2, 1, 2), finds_table(1, 1, 1)],
            [true, true, false, false]
        );
    }
}
