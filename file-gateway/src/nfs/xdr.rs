//! XDR (RFC 4506). `nfs3_types` allocates whatever a length field says, so values of variable length are read here, as
//! slices of the record.

use bytes::{Buf, BufMut, Bytes};
use nfs3_types::xdr_codec::{Pack, Unpack};

/// The unread part of a record. Its methods return `None` for input that is short or malformed.
pub(super) struct Reader(pub Bytes);

impl Reader {
    /// Only for types that contain no string, opaque or array of variable length.
    pub fn fixed<T: Unpack>(&mut self) -> Option<T> {
        T::unpack(&mut (&mut self.0).reader()).ok().map(|(value, _)| value)
    }

    pub fn word(&mut self) -> Option<u32> {
        self.fixed()
    }

    pub fn opaque(&mut self, len_max: usize) -> Option<Bytes> {
        let len = self.word().map(|len| len as usize).filter(|len| *len <= len_max)?;
        let padded_len = len.next_multiple_of(4);
        (padded_len <= self.0.len()).then(|| self.0.split_to(padded_len).slice(..len))
    }

    pub fn array<const LEN: usize>(&mut self) -> Option<[u8; LEN]> {
        self.0.first_chunk().copied().inspect(|_| self.0.advance(LEN))
    }

    pub fn list<T>(&mut self, count_max: u32, item: impl Fn(&mut Reader) -> Option<T>) -> Option<Vec<T>> {
        (0..self.word().filter(|count| *count <= count_max)?).map(|_| item(self)).collect()
    }
}

/// Encodes the results of version 4, for which `nfs3_types` has no types.
#[derive(Default)]
pub(super) struct Writer(pub Vec<u8>);

impl Writer {
    pub fn word(&mut self, word: u32) -> &mut Writer {
        self.raw(&word.to_be_bytes())
    }

    /// XDR's name for a number of 64 bits.
    pub fn hyper(&mut self, number: u64) -> &mut Writer {
        self.raw(&number.to_be_bytes())
    }

    pub fn flag(&mut self, is_set: bool) -> &mut Writer {
        self.word(is_set.into())
    }

    pub fn opaque(&mut self, bytes: &[u8]) -> &mut Writer {
        let padded_len = bytes.len().next_multiple_of(4);
        self.0.reserve(4 + padded_len);
        self.word(bytes.len() as u32).raw(bytes).0.put_bytes(0, padded_len - bytes.len());
        self
    }

    pub fn raw(&mut self, bytes: &[u8]) -> &mut Writer {
        self.0.extend_from_slice(bytes);
        self
    }

    pub fn replace_word(&mut self, offset: usize, word: u32) {
        self.0[offset..offset + 4].copy_from_slice(&word.to_be_bytes());
    }
}

pub(super) fn words(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_be_bytes()).collect()
}

pub(super) fn pack(value: &impl Pack) -> Vec<u8> {
    append(Vec::new(), value)
}

/// The status OK, which is 0 in both protocols, and a procedure's results.
pub(super) fn success(results: &impl Pack) -> Vec<u8> {
    append(words(&[0]), results)
}

fn append(mut bytes: Vec<u8>, value: &impl Pack) -> Vec<u8> {
    bytes.reserve_exact(value.packed_size());
    value.pack(&mut bytes).expect("a reply fits into memory");
    bytes
}
