//! JSON that is followed by its checksum.
//!
//! The checksum is the CRC-64 of the text, as 64 spaces and tabs after it. JSON allows them there, so an older program
//! still reads the file, and an editor shows plain JSON (docs/decisions/directories.md).
//!
//! ```text
//! { ...text... } LF  64 x (blank = 0 | tab = 1), highest bit first  LF
//! ```

use serde::Serialize;
use serde::de::DeserializeOwned;
use types::checksum::crc64;

/// The length of the encoded checksum.
const CHECK_LEN: usize = 64;

/// Why a file cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DocumentError {
    /// The checksum does not match.
    #[error(
        "damaged: the text does not fit the check behind it; if it was changed by hand, remove all blanks at its end"
    )]
    Check,
    /// It is not JSON of the expected type.
    #[error("damaged: {0}")]
    Text(#[from] serde_json::Error),
}

/// Encodes a value with its checksum. Fails if the value cannot be serialized.
pub fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, serde_json::Error> {
    let mut text = serde_json::to_vec_pretty(value)?;
    let check = crc64(&text);
    text.push(b'\n');
    text.extend((0..CHECK_LEN).rev().map(|bit| if check >> bit & 1 == 1 { b'\t' } else { b' ' }));
    text.push(b'\n');
    Ok(text)
}

/// Decodes a file, and fails if it is damaged. A missing checksum is accepted: older programs wrote none, and operators
/// edit files.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DocumentError> {
    let text = bytes.trim_ascii_end();
    let blanks: Vec<u8> = bytes[text.len()..].iter().copied().filter(|byte| *byte != b'\n').collect();
    if !blanks.is_empty() {
        let check = blanks.iter().fold(0u64, |sum, byte| sum << 1 | u64::from(*byte == b'\t'));
        let is_whole = blanks.len() == CHECK_LEN && blanks.iter().all(|byte| matches!(byte, b' ' | b'\t'));
        if !is_whole || check != crc64(text) {
            return Err(DocumentError::Check);
        }
    }
    Ok(serde_json::from_slice(text)?)
}
