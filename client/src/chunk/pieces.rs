//! Bytes that lie in several pieces, as they came from the network.

use bytes::Bytes;
use platform::buffer::Buffer;

pub(crate) fn len_of(pieces: &[Bytes]) -> usize {
    pieces.iter().map(Bytes::len).sum()
}

/// A single piece is not copied.
pub(crate) fn joined(pieces: &[Bytes]) -> Bytes {
    if let [only] = pieces {
        return only.clone();
    }
    let mut all = Buffer::with_capacity(len_of(pieces));
    pieces.iter().for_each(|piece| all.extend_from_slice(piece));
    all.freeze()
}
