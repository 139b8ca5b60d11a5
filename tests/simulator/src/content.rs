//! Test data: bytes derived from a value's number, so that any range read back can be verified.

use bytes::Bytes;
use platform::buffer::Buffer;

use crate::draw::mix;

/// Seven of eight values repeat each word four times, so that they can be compressed.
fn word(value: u64, at: u64) -> u64 {
    let at = if value.is_multiple_of(8) { at } else { at / 4 };
    mix(value.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ at)
}

pub fn content(value: u64, size: usize) -> Bytes {
    let mut buffer = Buffer::stale(size);
    let (words, rest) = buffer.as_chunks_mut::<8>();
    for (at, chunk) in words.iter_mut().enumerate() {
        chunk.copy_from_slice(&word(value, at as u64).to_le_bytes());
    }
    rest.copy_from_slice(&word(value, size as u64 / 8).to_le_bytes()[..rest.len()]);
    buffer.freeze()
}

/// The first position at which `bytes` differ from those of `value` at `offset`, to eight bytes.
pub fn difference(value: u64, offset: u64, bytes: &[u8]) -> Option<u64> {
    let inside = (offset % 8) as usize;
    let (head, rest) = bytes.split_at(bytes.len().min((8 - inside) % 8));
    if *head != word(value, offset / 8).to_le_bytes()[inside..][..head.len()] {
        return Some(offset);
    }
    let (words, tail) = rest.as_chunks::<8>();
    let first = (offset + head.len() as u64) / 8;
    let last = first + words.len() as u64;
    let wrong = words.iter().zip(first..).find(|(bytes, at)| **bytes != word(value, *at).to_le_bytes());
    let wrong = wrong.map(|(_, at)| at * 8);
    wrong.or_else(|| (*tail != word(value, last).to_le_bytes()[..tail.len()]).then_some(last * 8))
}

/// The ETag that carries a value's number.
pub fn etag(value: u64) -> String {
    format!("{value:032x}")
}

pub fn value_of(etag: &str) -> Option<u64> {
    u64::from_str_radix(etag, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::{content, difference, etag, value_of};

    #[test]
    fn content_is_recognised_from_any_offset_and_any_change_is_seen() {
        let bytes = content(42, 1000);
        for offset in 0..40 {
            assert_eq!(difference(42, offset as u64, &bytes[offset..]), None);
        }
        let mut bad = bytes.to_vec();
        bad[777] ^= 1;
        assert!(difference(42, 0, &bad).is_some_and(|at| at / 8 == 777 / 8));
        assert!(difference(43, 0, &bytes).is_some());
        assert_eq!(value_of(&etag(42)), Some(42));
    }
}
