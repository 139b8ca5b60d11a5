//! Validates RocksDB's manifest before opening: one flipped bit there can send RocksDB into an endless loop.
//!
//! The manifest is a log of blocks of 32 KiB with records of a masked CRC-32C (4 bytes), a length (2) and a kind (1).
//! Kinds from 5 on are those of recycled write-ahead logs; a record of such a kind without the log number that belongs
//! to it is skipped again and again.

#![allow(clippy::disallowed_methods, reason = "RocksDB owns its directory")]

use std::fs;
use std::path::Path;

use super::StoreFault;

const BLOCK: usize = 32 << 10;
const HEAD: usize = 7;
/// The highest valid kind of record. Kinds 1 to 4 are a whole record and its first, middle and last part, and 0 is
/// space that was never written.
const KIND_MAX: u8 = 4;

/// Fails if the current manifest holds a kind of record that RocksDB never writes there, which means that the state is
/// damaged. RocksDB detects other damage itself.
pub(super) fn check(dir: &Path) -> Result<(), StoreFault> {
    let Ok(name) = fs::read_to_string(dir.join("CURRENT")) else { return Ok(()) };
    let Ok(bytes) = fs::read(dir.join(name.trim_end())) else { return Ok(()) };
    match odd_record(&bytes) {
        Some((at, kind)) => Err(StoreFault(format!("the manifest has a record of kind {kind} at byte {at}"))),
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
            return None;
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
    }
}
