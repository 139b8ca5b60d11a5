//! The one source from which messages are decoded, and the one sink into which they are encoded.
//!
//! prost compiles the code of every message once for each type of buffer. These two types serve all purposes, so that the
//! code exists once.

use bytes::buf::UninitSlice;
use bytes::{Buf, BufMut, Bytes};
use types::checksum::crc64_after;

/// Bytes that are being decoded.
pub struct Source<'a> {
    rest: &'a [u8],
    /// The memory that `rest` lies in, if fields of bytes may share it instead of copying it.
    shared: Option<&'a Bytes>,
}

impl<'a> Source<'a> {
    pub(crate) fn copying(bytes: &'a [u8]) -> Source<'a> {
        Source { rest: bytes, shared: None }
    }

    pub(crate) fn sharing(bytes: &'a Bytes) -> Source<'a> {
        Source { rest: bytes, shared: Some(bytes) }
    }
}

impl Buf for Source<'_> {
    fn remaining(&self) -> usize {
        self.rest.len()
    }

    fn chunk(&self) -> &[u8] {
        self.rest
    }

    fn advance(&mut self, count: usize) {
        self.rest = &self.rest[count..];
    }

    fn copy_to_bytes(&mut self, len: usize) -> Bytes {
        let (field, rest) = self.rest.split_at(len);
        self.rest = rest;
        match self.shared {
            Some(whole) => whole.slice_ref(field),
            None => Bytes::copy_from_slice(field),
        }
    }
}

/// Takes the encoding of a message, and keeps either all of it or only its checksum.
pub struct Sink {
    bytes: Vec<u8>,
    /// If only the checksum is wanted: the CRC-64 of all that came before `bytes`.
    checksum: Option<u64>,
}

impl Sink {
    pub(crate) fn keeping(len: usize) -> Sink {
        Sink { bytes: Vec::with_capacity(len), checksum: None }
    }

    pub(crate) fn summing() -> Sink {
        // The small fields of a usual command fit into this.
        Sink { bytes: Vec::with_capacity(512), checksum: Some(0) }
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    pub(crate) fn into_checksum(self) -> u64 {
        crc64_after(self.checksum.unwrap_or(0), &self.bytes)
    }

    /// Takes the content of a field of bytes, which may be the body of an object.
    fn put_content(&mut self, content: &[u8]) {
        match &mut self.checksum {
            Some(checksum) => {
                *checksum = crc64_after(crc64_after(*checksum, &self.bytes), content);
                self.bytes.clear();
            }
            None => self.bytes.extend_from_slice(content),
        }
    }
}

// SAFETY: the three methods that the contract is about are those of the vector.
unsafe impl BufMut for Sink {
    fn remaining_mut(&self) -> usize {
        self.bytes.remaining_mut()
    }

    unsafe fn advance_mut(&mut self, count: usize) {
        // SAFETY: the caller has initialised that many bytes of the vector's `chunk_mut`.
        unsafe { self.bytes.advance_mut(count) }
    }

    fn chunk_mut(&mut self) -> &mut UninitSlice {
        self.bytes.chunk_mut()
    }

    fn put_u8(&mut self, byte: u8) {
        self.bytes.push(byte);
    }

    fn put_slice(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    fn put<T: Buf>(&mut self, mut content: T) {
        while content.has_remaining() {
            self.put_content(content.chunk());
            content.advance(content.chunk().len());
        }
    }
}
