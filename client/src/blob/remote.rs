//! Blobs whose bytes lie in a remote, in pieces that are encrypted like objects, so that every range is checked.

use std::ops::Range;

use bytes::Bytes;
use crypto::data_key::DataKey;
use proto::encryption::BlobEncryption;
use proto::remote_place::{PIECE_LEN, RemotePlace};

use super::cipher::{Decryptor, Encryptor};

/// One object in the remote.
#[derive(Clone, Copy)]
pub struct RemotePiece {
    pub place: RemotePlace,
    pub index: u64,
}

/// Decrypts and verifies a range of a piece.
pub struct PieceOpener(Decryptor, u64);

impl RemotePiece {
    /// The bytes that this piece holds, counted from the blob's first one.
    pub fn range(self) -> Range<u64> {
        self.index * PIECE_LEN..self.place.len.min((self.index + 1) * PIECE_LEN)
    }

    /// Encrypts the piece. The same plaintext always gives the same result, so an upload may be repeated.
    pub fn seal(self, key: &DataKey, plain: &[u8]) -> Bytes {
        let mut encryptor = Encryptor::new(key, u128::from(self.place.name).to_be_bytes(), self.index as u32);
        let first = encryptor.push(plain);
        [first, encryptor.finish().map(|(last, _)| last).unwrap_or_default()].concat().into()
    }

    /// Returns a decryptor for `range` of the blob, which must lie within this piece. Also returns the range of the
    /// remote object that has to be fetched.
    pub fn opener(self, key: &DataKey, range: Range<u64>) -> (PieceOpener, Range<u64>) {
        let own = self.range();
        let cipher = BlobEncryption {
            plain_len: own.end - own.start,
            part: self.index as u32,
            salt_high: 0,
            salt_low: self.place.name,
        };
        let (decryptor, stored) =
            Decryptor::new(Some(key.clone()), &[cipher], range.start - own.start..range.end - own.start);
        (PieceOpener(decryptor, range.end - range.start), stored)
    }
}

impl PieceOpener {
    /// Decrypts the fetched bytes. Returns `None` if they are too few, or differ from what was stored.
    pub fn open(mut self, stored: &[u8]) -> Option<Bytes> {
        self.0.push(stored).ok().filter(|plain| plain.len() as u64 == self.1)
    }
}

#[cfg(test)]
mod tests {
    use crypto::suite::gcm::GcmSuite;

    use super::{DataKey, PIECE_LEN, RemotePiece, RemotePlace};

    #[test]
    fn a_range_opens_only_from_its_own_piece_and_whole() {
        let key = DataKey::draw(GcmSuite::Aes256, |bytes| bytes.fill(7));
        let plain = Vec::from_iter((0..200_000).map(|at| at as u8));
        let piece = RemotePiece {
            place: RemotePlace { name: 5, len: PIECE_LEN + 200_000, ..RemotePlace::default() },
            index: 1,
        };
        let sealed = piece.seal(&key, &plain);
        let open = |piece: RemotePiece, cut: u64| {
            let (opener, stored) = piece.opener(&key, PIECE_LEN + 70_000..PIECE_LEN + 140_000);
            opener.open(&sealed[stored.start as usize..(stored.end - cut) as usize])
        };
        assert_eq!(open(piece, 0).as_deref(), Some(&plain[70_000..140_000]));
        assert!(
            open(piece, 1).is_none()
                && open(RemotePiece { place: RemotePlace { name: 6, ..piece.place }, ..piece }, 0).is_none()
        );
    }
}
