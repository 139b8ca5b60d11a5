//! Plans the chunk reads for a range of a volume: pieces that lie near each other share one. No IO, no clock.

use super::MappedRange;
use crate::chunk::reader::READ_MAX;

/// The longest gap that a read crosses. Reading this much costs about as much as one more request.
const GAP_MAX: u64 = 32 << 10;

/// Bytes of a volume that are contiguous in a chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct StoredRange {
    /// First byte in the volume.
    pub start: u64,
    pub len: u64,
    pub chunk: u64,
    pub offset: u64,
}

/// One read of a chunk, and the pieces that it contains.
pub(crate) struct ChunkRead {
    pub chunk: u64,
    pub offset: u64,
    pub len: u64,
    pub pieces: Vec<StoredRange>,
}

/// The stored parts of a range, each at most [`READ_MAX`] long.
pub(crate) fn pieces_of(range: &MappedRange) -> impl Iterator<Item = StoredRange> + use<> {
    let MappedRange { start, len, at } = *range;
    at.into_iter().flat_map(move |(chunk, offset)| {
        let piece = move |skip: u64| StoredRange {
            start: start + skip,
            len: (len - skip).min(READ_MAX),
            chunk,
            offset: offset + skip,
        };
        (0..len).step_by(READ_MAX as usize).map(piece)
    })
}

/// The reads that cover the stored parts of `ranges`. They fetch at most twice the wanted bytes.
pub(crate) fn plan(ranges: &[MappedRange]) -> Vec<ChunkRead> {
    let mut pieces: Vec<StoredRange> = ranges.iter().flat_map(pieces_of).collect();
    pieces.sort_unstable_by_key(|piece| (piece.chunk, piece.offset));
    let mut spare: u64 = pieces.iter().map(|piece| piece.len).sum();
    let mut reads: Vec<ChunkRead> = Vec::new();
    for piece in pieces {
        if let Some(read) = reads.last_mut()
            && read.chunk == piece.chunk
            && let Some(gap) = piece.offset.checked_sub(read.offset + read.len)
            && gap <= GAP_MAX.min(spare)
            && read.len + gap + piece.len <= READ_MAX
        {
            spare -= gap;
            read.len += gap + piece.len;
            read.pieces.push(piece);
        } else {
            reads.push(ChunkRead { chunk: piece.chunk, offset: piece.offset, len: piece.len, pieces: vec![piece] });
        }
    }
    reads
}

#[cfg(test)]
mod tests {
    use super::{GAP_MAX, MappedRange, READ_MAX, plan};

    /// (chunk, offset, length) of the reads for consecutive pieces of `len` bytes at these places.
    fn reads(len: u64, places: &[(u64, u64)]) -> Vec<(u64, u64, u64)> {
        let ranges: Vec<_> =
            (0..).zip(places).map(|(number, at)| MappedRange { start: number * len, len, at: Some(*at) }).collect();
        plan(&ranges).iter().map(|read| (read.chunk, read.offset, read.len)).collect()
    }

    #[test]
    fn neighbours_in_a_chunk_share_a_read_in_any_order() {
        assert_eq!(reads(100, &[(1, 150), (2, 250), (1, 0)]), [(1, 0, 250), (2, 250, 100)]);
    }

    #[test]
    fn gaps_and_reads_are_bounded() {
        assert_eq!(reads(GAP_MAX, &[(1, 0), (1, 2 * GAP_MAX)]).len(), 1);
        assert_eq!(reads(GAP_MAX, &[(1, 0), (1, 2 * GAP_MAX + 1)]).len(), 2);
        assert_eq!(reads(100, &[(1, 0), (1, 300), (1, 600)]), [(1, 0, 400), (1, 600, 100)]);
        assert_eq!(reads(READ_MAX + 1, &[(1, 0)]), [(1, 0, READ_MAX), (1, READ_MAX, 1)]);
    }
}
