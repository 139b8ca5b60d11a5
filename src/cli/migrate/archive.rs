//! Reads the ZIP archives that MinIO's `mc admin cluster ... export` writes.

use std::collections::BTreeMap;
use std::path::Path;

use serde::de::DeserializeOwned;
use types::checksum::crc32;

use crate::cli::failure::Failure;

/// Bytes of all files together, unpacked.
const UNPACKED_MAX: usize = 1 << 30;
const END_OF_DIRECTORY: &[u8] = b"PK\x05\x06";
const DEFLATE: usize = 8;

/// Files by path.
#[derive(Default)]
pub struct Archive(pub BTreeMap<String, Vec<u8>>);

impl Archive {
    pub fn open(path: &Path) -> Result<Archive, Failure> {
        let unusable = |why: String| Failure::usage(format!("cannot use {}: {why}", path.display()));
        let bytes = std::fs::read(path).map_err(|error| unusable(error.to_string()))?;
        unpack(&bytes).ok_or_else(|| unusable("it is not a whole ZIP archive".into()))
    }

    /// A JSON file; the default if there is none.
    pub fn json<T: DeserializeOwned + Default>(&self, path: &str) -> Result<T, Failure> {
        let parsed = self.0.get(path).map(|bytes| serde_json::from_slice(bytes)).transpose();
        parsed.map(Option::unwrap_or_default).map_err(|error| Failure::usage(format!("{path} in the archive: {error}")))
    }
}

/// Goes by the central directory, because a streamed archive has no sizes in its local headers.
fn unpack(zip: &[u8]) -> Option<Archive> {
    let number =
        |at: usize, len: usize| Some(zip.get(at..at + len)?.iter().rfold(0, |sum, byte| sum << 8 | usize::from(*byte)));
    let end = zip.windows(4).rposition(|window| window == END_OF_DIRECTORY)?;
    let (mut files, mut entry, mut room) = (BTreeMap::new(), number(end + 16, 4)?, UNPACKED_MAX);
    for _ in 0..number(end + 10, 2)? {
        let (method, crc, packed_len) = (number(entry + 10, 2)?, number(entry + 16, 4)?, number(entry + 20, 4)?);
        let (name, header) = (zip.get(entry + 46..)?.get(..number(entry + 28, 2)?)?, number(entry + 42, 4)?);
        let packed = zip.get(header + 30 + number(header + 26, 2)? + number(header + 28, 2)?..)?.get(..packed_len)?;
        let content = if method == DEFLATE {
            miniz_oxide::inflate::decompress_to_vec_with_limit(packed, room).ok()?
        } else {
            packed.to_vec()
        };
        room = room.checked_sub(content.len()).filter(|_| crc32(&content) as usize == crc)?;
        files.insert(String::from_utf8_lossy(name).replace('\\', "/"), content);
        entry += 46 + name.len() + number(entry + 30, 2)? + number(entry + 32, 2)?;
    }
    Some(Archive(files))
}
