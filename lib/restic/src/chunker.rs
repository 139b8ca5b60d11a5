//! Cuts bytes where their content says, by FastCDC (Xia and others, 2020), so that an insertion changes only the chunks near it.

use bytes::Bytes;
use fastcdc::v2020::FastCDC;

use crate::id::Id;

const LEN_MIN: usize = 512 << 10;
const LEN_AVERAGE: usize = 1 << 20;
const LEN_MAX: usize = 4 << 20;

/// Plain bytes with their id.
#[derive(Clone)]
pub struct Chunk {
    pub id: Id,
    pub bytes: Bytes,
}

impl Chunk {
    pub fn of(bytes: Bytes) -> Chunk {
        Chunk { id: Id::of(&bytes), bytes }
    }
}

/// Cuts the last bytes of a stream into chunks, leaving no remainder.
pub fn cut_all(bytes: &Bytes) -> Vec<Chunk> {
    pieces(bytes).into_iter().map(Chunk::of).collect()
}

/// Cuts bytes from the middle of a stream into chunks. Also returns the remainder, which the caller must put in front
/// of the next bytes.
pub fn cut_some(bytes: &Bytes) -> (Vec<Chunk>, Bytes) {
    let mut pieces = pieces(bytes);
    let rest = pieces.pop().unwrap_or_default();
    (pieces.into_iter().map(Chunk::of).collect(), rest)
}

fn pieces(bytes: &Bytes) -> Vec<Bytes> {
    let chunks = FastCDC::new(bytes, LEN_MIN, LEN_AVERAGE, LEN_MAX);
    chunks.map(|chunk| bytes.slice(chunk.offset..chunk.offset + chunk.length)).collect()
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Id, cut_all, cut_some};

    fn noise(len: usize) -> Bytes {
        (0..len as u64 / 32).flat_map(|number| Id::of(&number.to_be_bytes()).0).collect()
    }

    fn ids(bytes: &Bytes) -> Vec<Id> {
        cut_all(bytes).iter().map(|chunk| chunk.id).collect()
    }

    #[test]
    fn an_insertion_leaves_the_later_chunks_as_they_were() {
        let before = noise(12 << 20);
        let old = ids(&before);
        let new = ids(&[&b"new"[..], &before].concat().into());
        assert!(old.len() > 4 && old[0] != new[0] && old[old.len() - 3..] == new[new.len() - 3..]);
    }

    #[test]
    fn bytes_that_come_in_parts_are_cut_as_the_whole_is() {
        let whole = noise(12 << 20);
        let (first, rest) = cut_some(&whole.slice(..8 << 20));
        let later = ids(&[&rest, &whole[8 << 20..]].concat().into());
        assert_eq!(first.iter().map(|chunk| chunk.id).chain(later).collect::<Vec<_>>(), ids(&whole));
    }
}
