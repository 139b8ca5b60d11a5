//! Reads entries out of a single segment, for a replica that is behind. Unlike `scan`, it tolerates no damage.

use std::collections::BTreeMap;
use std::ops::Range;

use platform::buffer::BLOCK;
use platform::disk::{Disk, DiskError, Open};
use proto::disk::log_record::{LogKind, LogRecord};
use types::ids::StoreId;

use super::content::{Content, block_payload};
use crate::consensus::bad_sectors::read_around_damage;

/// Bytes that are read at once.
const STEP: usize = 1 << 20;

/// A whole segment file, padded with zeros to whole blocks. A block that cannot be read is filled with bytes that are no record.
pub(super) async fn read_file(disk: &Disk, name: &str) -> Result<Vec<u8>, DiskError> {
    let file = disk.open(name, Open::Existing).await?;
    let len = file.len().await?.next_multiple_of(BLOCK as u64);
    let mut bytes = Vec::with_capacity(len as usize);
    while (bytes.len() as u64) < len {
        let part = read_around_damage(disk, &file, bytes.len() as u64, (len as usize - bytes.len()).min(STEP)).await?;
        if part.is_empty() {
            break;
        }
        bytes.extend_from_slice(&part);
        if part.len() % BLOCK != 0 {
            bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
        }
    }
    Ok(bytes)
}

/// The entries that are wanted of a segment, and what its records must look like.
pub(super) struct Wanted {
    pub(super) store: StoreId,
    pub(super) segment: u64,
    pub(super) entries: Range<u64>,
    pub(super) last_sequence: u64,
}

impl Wanted {
    /// The data of the entries, in order. `None` if any record up to the last is missing: it might have overwritten an
    /// entry that was never committed.
    pub(super) fn pick(&self, file: Vec<u8>) -> Option<Vec<Vec<u8>>> {
        let bytes = Content::of(file, self.segment).bytes;
        let block = block_payload(self.segment);
        let mut found = BTreeMap::new();
        let mut at = 0;
        let mut sequence = None;
        while sequence != Some(self.last_sequence) {
            let Ok((record, used)) = LogRecord::decode(bytes.get(at..)?) else {
                // Each write is padded to a whole block, and the next begins with a record.
                at = (!at.is_multiple_of(block)).then(|| at.next_multiple_of(block))?;
                continue;
            };
            let follows = sequence.is_none_or(|before: u64| before.checked_add(1) == Some(record.sequence));
            if !follows || record.store != self.store || record.segment != self.segment {
                return None;
            }
            (at, sequence) = (at + used, Some(record.sequence));
            if record.kind == LogKind::Entry && self.entries.contains(&record.index) {
                found.insert(record.index, record.data);
            }
        }
        (found.len() as u64 == self.entries.end - self.entries.start).then(|| found.into_values().collect())
    }
}
