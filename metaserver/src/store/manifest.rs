//! Validates RocksDB's manifest before opening: one flipped bit there can send RocksDB into an endless loop.
//!
//! The manifest is a log of blocks of 32 KiB with records of a masked CRC-32C (4 bytes), a length (2) and a kind (1).
//! Kinds from 5 on are those of recycled write-ahead logs; a record of such a kind without the log number that belongs
//! to it is skipped again and again. Zeros make RocksDB skip the rest of a block, and go on as if nothing were missing.

#![allow(clippy::disallowed_methods, reason = "RocksDB owns its directory")]

use std::fs;
use std::io::{ErrorKind, Write};
use std::path::Path;

use super::StoreFault;

const BLOCK: usize = 32 << 10;
const HEAD: usize = 7;
/// The highest valid kind of record. Kinds 1 to 4 are a whole record and its first, middle and last part, and 0 is
/// space that was never written.
const KIND_MAX: u8 = 4;

/// Repairs the two files without which RocksDB does not open, although they say nothing of their own.
pub(super) fn repair_small_files(dir: &Path) -> Result<(), StoreFault> {
    let failed = |error| StoreFault::of(&format!("repair {}", dir.display()), error);
    // RocksDB writes it again from the manifest.
    if fs::read(dir.join("IDENTITY")).is_err_and(|error| error.kind() != ErrorKind::NotFound) {
        fs::remove_file(dir.join("IDENTITY")).map_err(failed)?;
    }
    let current = match fs::read(dir.join("CURRENT")) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        read => read.unwrap_or_default(),
    };
    let names = fs::read_dir(dir).map_err(failed)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<std::io::Result<Vec<String>>>().map_err(failed)?;
    names.retain(|name| name.starts_with("MANIFEST-"));
    let [only] = &names[..] else { return Ok(()) };
    let line = format!("{only}\n");
    if current == line.as_bytes() {
        return Ok(());
    }
    tracing::warn!(dir = %dir.display(), "the file CURRENT is damaged, and is written again");
    let temporary = dir.join("CURRENT.repaired");
    let mut file = fs::File::create(&temporary).map_err(failed)?;
    file.write_all(line.as_bytes()).and_then(|()| file.sync_all()).map_err(failed)?;
    fs::rename(temporary, dir.join("CURRENT")).map_err(failed)
}

/// Fails if the current manifest holds a kind of record that RocksDB never writes there, which means that the state is
/// damaged. RocksDB detects other damage itself.
pub(super) fn check(dir: &Path) -> Result<(), StoreFault> {
    let Ok(name) = fs::read_to_string(dir.join("CURRENT")) else { return Ok(()) };
    let path = dir.join(name.trim_end());
    let Ok(bytes) = fs::read(&path) else { return Ok(()) };
    match odd_record(&bytes) {
        Some((at, kind)) => Err(StoreFault(format!("{} has a record of kind {kind} at byte {at}", path.display()))),
        None => Ok(()),
    }
}

fn odd_record(bytes: &[u8]) -> Option<(usize, u8)> {
    let mut at = 0;
    loop {
        let left = BLOCK - at % BLOCK;
        if left < HEAD {
            at += left;
            continue;
        }
        let head = bytes.get(at..at + HEAD)?;
        let len = usize::from(u16::from_le_bytes([head[4], head[5]]));
        let kind = head[6];
        if kind > KIND_MAX {
            return Some((at, kind));
        }
        if len == 0 && kind == 0 {
            return bytes.get(at + left..)?.iter().any(|byte| *byte != 0).then_some((at, kind));
        }
        at += HEAD + len;
    }
}

#[cfg(test)]
mod tests {
    use super::{BLOCK, odd_record};

    fn record(kind: u8, len: usize) -> Vec<u8> {
        let mut record = vec![0xAA; 4];
        record.extend_from_slice(&(len as u16).to_le_bytes());
        record.push(kind);
        record.resize(7 + len, 0xFF);
        record
    }

    #[test]
    fn only_kinds_that_a_manifest_has_are_read() {
        let mut log = [record(1, 100), record(2, BLOCK - 107 - 7 - 3)].concat();
        log.extend_from_slice(&[0; 3]);
        assert_eq!(log.len(), BLOCK, "a record's head does not fit into the end of a block");
        log.extend(record(4, 50));
        assert_eq!(odd_record(&log), None);
        let behind = log.len();
        log.extend(record(5, 10));
        assert_eq!(odd_record(&log), Some((behind, 5)));
        log.truncate(behind + 3);
        assert_eq!(odd_record(&log), None, "torn");
        log.resize(behind + 4096, 0);
        assert_eq!(odd_record(&log), None, "never written");
        log.truncate(behind);
        log.resize(2 * BLOCK, 0);
        assert_eq!(odd_record(&log), None);
        log.extend(record(1, 10));
        assert_eq!(odd_record(&log), Some((behind, 0)), "records are missing before a later one");
    }
}
