//! XDR (RFC 4506). `nfs3_types` allocates whatever a length field says, so values of variable length are read here, as
//! slices of the record.

use bytes::{Buf, Bytes};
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
