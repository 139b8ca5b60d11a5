//! A frame in a file of the metadata's backup. Each fills whole blocks, so no flushed block is written again.
//!
//! | bytes | field |
//! |---|---|
//! | 0..4 | magic `BXK1` |
//! | 4..8 | length of the message |
//! | 8..16 | the backup's number; 0 in the label, which names it |
//! | 16..24 | CRC-64/NVME of bytes 0..16 and the message |
//! | 24.. | a message of [`crate::backup`], then zeros up to a multiple of 4096 |

use types::checksum::{crc64, crc64_after};

use crate::error::{CodecError, u32_at, u64_at};
use crate::{Encodable, MESSAGE_LEN_MAX};

const MAGIC: u32 = u32::from_le_bytes(*b"BXK1");
const HEADER_LEN: usize = 24;
const BLOCK: usize = 4096;
const WHAT: &str = "frame of a backup";

pub fn encode(backup: u64, message: &impl Encodable) -> Vec<u8> {
    let message = crate::encode(message);
    let mut out = [&MAGIC.to_le_bytes()[..], &(message.len() as u32).to_le_bytes(), &backup.to_le_bytes()].concat();
    out.extend_from_slice(&crc64_after(crc64(&out), &message).to_le_bytes());
    out.extend_from_slice(&message);
    out.resize(out.len().next_multiple_of(BLOCK), 0);
    out
}

/// Returns the length, including padding, of the frame at the start of `bytes`. Fails if no frame begins there.
pub fn len_of(bytes: &[u8]) -> Result<usize, CodecError> {
    if bytes.len() < HEADER_LEN {
        return Err(CodecError::Short { what: WHAT, have: bytes.len(), need: HEADER_LEN });
    }
    if u32_at(bytes, 0) != MAGIC {
        return Err(CodecError::Magic { what: WHAT });
    }
    match u32_at(bytes, 4) as usize {
        len @ ..=MESSAGE_LEN_MAX => Ok((HEADER_LEN + len).next_multiple_of(BLOCK)),
        len => Err(CodecError::Bounds { what: WHAT, field: "length", value: len as u64 }),
    }
}

/// Decodes the message in a frame. Fails if the frame is damaged, truncated, or belongs to another backup.
pub fn decode<M: Encodable>(backup: u64, bytes: &[u8]) -> Result<M, CodecError> {
    let need = len_of(bytes)?;
    let frame = bytes.get(..need).ok_or(CodecError::Short { what: WHAT, have: bytes.len(), need })?;
    let message = &frame[HEADER_LEN..][..u32_at(frame, 4) as usize];
    if u64_at(frame, 16) != crc64_after(crc64(&frame[..16]), message) {
        return Err(CodecError::Checksum { what: WHAT });
    }
    if u64_at(frame, 8) != backup {
        return Err(CodecError::Bounds { what: WHAT, field: "backup", value: u64_at(frame, 8) });
    }
    crate::decode(message)
}

#[cfg(test)]
mod tests {
    use super::{HEADER_LEN, decode, encode};
    use crate::backup::BackupLabel;

    #[test]
    fn frame_is_pinned_and_every_flipped_bit_is_seen() {
        let label = BackupLabel { cluster: 1, incarnation: 2, backup: 3 };
        let bytes = encode(7, &label);
        assert_eq!((&bytes[..16], bytes.len()), (&b"BXK1\x06\0\0\0\x07\0\0\0\0\0\0\0"[..], 4096));
        assert_eq!(bytes[HEADER_LEN..][..7], [0x08, 1, 0x10, 2, 0x18, 3, 0]);
        assert_eq!(decode(7, &bytes), Ok(label));
        assert!(decode::<BackupLabel>(8, &bytes).is_err() && decode::<BackupLabel>(7, &bytes[..100]).is_err());
        for bit in 0..(HEADER_LEN + 6) * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(decode::<BackupLabel>(7, &bad).is_err(), "bit {bit}");
        }
    }
}
