//! Encrypts and decrypts a stream of an object's bytes, in the segments that `crypto::data_key` defines. No IO.
//!
//! Invariants: at most one segment is held back; no byte is returned before its segment is authenticated.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use crypto::data_key::{BlobCipher, DataKey, SALT_LEN, SEGMENT_LEN, Segment, stored_len};
use crypto::seal::{OpenError, TAG_LEN};
use platform::buffer::Buffer;
use proto::encryption::BlobEncryption;

const SEGMENT: u64 = SEGMENT_LEN as u64;

pub(super) struct Encryptor {
    cipher: BlobCipher,
    /// The description of the encrypted blob. Its `plain_len` counts the bytes encrypted so far.
    blob: BlobEncryption,
    /// The plaintext of the newest segment, which is held back because it may be the last one.
    held: Vec<u8>,
}

impl Encryptor {
    /// `salt` must be fresh random bytes.
    pub(super) fn new(key: &DataKey, salt: [u8; SALT_LEN], part: u32) -> Encryptor {
        let salt = u128::from_be_bytes(salt);
        let blob = BlobEncryption { plain_len: 0, part, salt_high: (salt >> 64) as u64, salt_low: salt as u64 };
        Encryptor { cipher: cipher_of(key, &blob), blob, held: Vec::new() }
    }

    /// Takes plaintext and returns the segments that are known not to be the last.
    pub(super) fn push(&mut self, mut plain: &[u8]) -> Bytes {
        let count = (self.held.len() + plain.len()).saturating_sub(1) / SEGMENT_LEN;
        let mut out = Buffer::with_capacity(count * (SEGMENT_LEN + TAG_LEN));
        for _ in 0..count {
            let start = take(SEGMENT_LEN, &mut self.held, &mut plain, &mut out);
            let segment = Segment { index: self.blob.plain_len / SEGMENT, is_last: false };
            let tag = self.cipher.encrypt(segment, &mut out[start..]);
            out.extend_from_slice(&tag);
            self.blob.plain_len += SEGMENT;
        }
        self.held.extend_from_slice(plain);
        out.freeze()
    }

    /// The last segment and the blob's description; `None` for an empty body, which has no blob.
    pub(super) fn finish(mut self) -> Option<(Bytes, BlobEncryption)> {
        if self.held.is_empty() {
            return None;
        }
        let tag = self.cipher.encrypt(Segment { index: self.blob.plain_len / SEGMENT, is_last: true }, &mut self.held);
        self.blob.plain_len += self.held.len() as u64;
        self.held.extend_from_slice(&tag);
        Some((self.held.into(), self.blob))
    }
}

/// Decrypts a range of an object, which may span several blobs.
pub(super) struct Decryptor {
    key: Option<DataKey>,
    /// The blobs that remain to be decrypted, each with the range of its segments that are still needed.
    wanted: VecDeque<(BlobEncryption, Range<u64>)>,
    /// The cipher of the first blob in `wanted`.
    cipher: Option<BlobCipher>,
    /// The beginning of the next segment.
    held: Vec<u8>,
    /// Plaintext of the first segment that lies before the range.
    skip_len: usize,
    /// Plaintext still to return.
    left_len: u64,
}

impl Decryptor {
    /// Creates a decryptor for the plaintext `range` of an object that consists of `blobs`. Also returns the range of
    /// stored bytes that must be fed to it.
    pub(super) fn new(key: Option<DataKey>, blobs: &[BlobEncryption], range: Range<u64>) -> (Decryptor, Range<u64>) {
        let mut wanted = VecDeque::new();
        let mut stored = 0..0;
        let mut skip_len = 0;
        let mut plain_at = 0;
        let mut stored_at = 0;
        for blob in blobs {
            let from = range.start.saturating_sub(plain_at);
            let to = range.end.saturating_sub(plain_at).min(blob.plain_len);
            if from < to {
                let segments = from / SEGMENT..to.div_ceil(SEGMENT);
                if wanted.is_empty() {
                    stored.start = stored_at + stored_offset(blob, segments.start);
                    skip_len = (from % SEGMENT) as usize;
                }
                stored.end = stored_at + stored_offset(blob, segments.end);
                wanted.push_back((*blob, segments));
            }
            plain_at += blob.plain_len;
            stored_at += stored_len(blob.plain_len);
        }
        let left_len = range.end - range.start;
        (Decryptor { key, wanted, cipher: None, held: Vec::new(), skip_len, left_len }, stored)
    }

    /// Takes stored bytes and returns the plaintext of the segments that they complete. Decryption fails if there is no
    /// key.
    pub(super) fn push(&mut self, mut stored: &[u8]) -> Result<Bytes, OpenError> {
        let key = self.key.as_ref().ok_or(OpenError)?;
        let mut out = Buffer::with_capacity(self.held.len() + stored.len());
        while let Some((blob, segments)) = self.wanted.front_mut() {
            let index = segments.start;
            let len = (stored_offset(blob, index + 1) - stored_offset(blob, index)) as usize;
            if self.held.len() + stored.len() < len {
                self.held.extend_from_slice(stored);
                break;
            }
            let start = take(len, &mut self.held, &mut stored, &mut out);
            let segment = Segment { index, is_last: (index + 1) * SEGMENT >= blob.plain_len };
            self.cipher.get_or_insert_with(|| cipher_of(key, blob)).decrypt(segment, &mut out[start..])?;
            out.truncate(start + len - TAG_LEN);
            segments.start += 1;
            if segments.is_empty() {
                self.wanted.pop_front();
                self.cipher = None;
            }
        }
        let skipped = self.skip_len.min(out.len());
        let len = self.left_len.min((out.len() - skipped) as u64);
        self.skip_len -= skipped;
        self.left_len -= len;
        Ok(out.freeze().slice(skipped..skipped + len as usize))
    }
}

fn cipher_of(key: &DataKey, blob: &BlobEncryption) -> BlobCipher {
    let salt = u128::from(blob.salt_high) << 64 | u128::from(blob.salt_low);
    key.blob_cipher(&salt.to_be_bytes(), blob.part)
}

/// Where a segment begins in the stored blob; past the last one, the blob's end.
fn stored_offset(blob: &BlobEncryption, index: u64) -> u64 {
    stored_len((index * SEGMENT).min(blob.plain_len))
}

/// Moves `len` bytes to `out`: all of `held`, then the beginning of `more`. Returns where they begin there.
fn take(len: usize, held: &mut Vec<u8>, more: &mut &[u8], out: &mut Buffer) -> usize {
    let start = out.len();
    let (taken, rest) = more.split_at(len - held.len());
    out.extend_from_slice(held);
    out.extend_from_slice(taken);
    held.clear();
    *more = rest;
    start
}

#[cfg(test)]
mod tests {
    use crypto::suite::gcm::GcmSuite;

    use super::{BlobEncryption, DataKey, Decryptor, Encryptor, Range, SEGMENT, SEGMENT_LEN, TAG_LEN};

    const STORED_SEGMENT: usize = SEGMENT_LEN + TAG_LEN;

    fn key() -> DataKey {
        DataKey::draw(GcmSuite::Aes256, |key| key.fill(7))
    }

    fn encrypt(parts: &[&[u8]]) -> (Vec<u8>, Vec<BlobEncryption>) {
        let mut stored = Vec::new();
        let mut blobs = Vec::new();
        for (part, number) in parts.iter().zip(1..) {
            let mut encryptor = Encryptor::new(&key(), [9; 16], number);
            part.chunks(50_000).for_each(|piece| stored.extend_from_slice(&encryptor.push(piece)));
            let (last, blob) = encryptor.finish().unwrap();
            stored.extend_from_slice(&last);
            blobs.push(blob);
        }
        (stored, blobs)
    }

    fn decrypt(stored: &[u8], blobs: &[BlobEncryption], range: Range<u64>) -> Option<Vec<u8>> {
        let (mut decryptor, read) = Decryptor::new(Some(key()), blobs, range.clone());
        assert!(read.end - read.start < range.end - range.start + 2 * SEGMENT + 100, "{range:?} reads {read:?}");
        let pieces = stored[read.start as usize..read.end as usize].chunks(40_000);
        Some(pieces.map(|piece| decryptor.push(piece).ok()).collect::<Option<Vec<_>>>()?.concat())
    }

    #[test]
    fn any_range_is_decrypted_from_its_own_segments() {
        let plain: Vec<u8> = (0..4 * SEGMENT_LEN + 1).map(|at| (at % 251) as u8).collect();
        let (first, second) = plain.split_at(2 * SEGMENT_LEN + 1);
        let (stored, blobs) = encrypt(&[first, second]);
        let edges = || (0..=4).flat_map(|at| [(at * SEGMENT).saturating_sub(1), at * SEGMENT, at * SEGMENT + 1]);
        for from in edges() {
            for to in edges().filter(|to| *to >= from) {
                assert!(
                    decrypt(&stored, &blobs, from..to).unwrap() == plain[from as usize..to as usize],
                    "{from}..{to}"
                );
            }
        }
    }

    #[test]
    fn changed_swapped_and_truncated_segments_are_detected() {
        let part = vec![0; 3 * SEGMENT_LEN];
        let (stored, blobs) = encrypt(&[&part, &part]);
        assert!(decrypt(&stored, &blobs, 0..1).is_some());
        assert!(decrypt(&stored[STORED_SEGMENT..], &blobs, 0..1).is_none(), "another place");
        assert!(decrypt(&stored[3 * STORED_SEGMENT..], &blobs, 0..1).is_none(), "another part");
        assert!(decrypt(&stored, &[BlobEncryption { salt_low: 1, ..blobs[0] }], 0..1).is_none(), "uploaded again");
        assert!(decrypt(&stored, &[BlobEncryption { plain_len: SEGMENT, ..blobs[0] }], 0..1).is_none(), "cut short");
        let mut flipped = stored;
        flipped[100] ^= 1;
        assert!(decrypt(&flipped, &blobs, 0..1).is_none());
    }
}
