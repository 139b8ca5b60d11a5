//! The write buffer: applied changes that the database does not have yet. Most rows of a command are overwritten or deleted by
//! the next few commands, and so never reach the database.
//!
//! ```text
//! apply --add--> active map --freeze--> frozen map --one batch, on another thread--> database
//! ```
//!
//! Invariants: maps reach the database whole and in order, and each has the applied index of its last change. A map is read in
//! front of the database until it is stored. After a failed write no later map is stored.
//!
//! It is thread-safe. Only the reactor adds changes, and any thread that needs them in the database stores them itself.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::changes::Changes;
use super::{StoreFault, Visit};

/// Counts the additions to a buffer.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position(u64);

/// How much was added to the active map.
#[derive(Clone, Copy, Default)]
pub(crate) struct Fill {
    pub entries: u64,
    pub bytes: usize,
}

#[derive(Default)]
pub(super) struct WriteBuffer {
    maps: Mutex<Maps>,
    /// Held while a map is written. It keeps the fault of a write that has failed.
    writer: Mutex<Option<StoreFault>>,
}

#[derive(Default)]
struct Maps {
    active: Map,
    /// Empty once it is stored.
    frozen: Map,
    stored: Position,
    fill: Fill,
}

#[derive(Clone, Default)]
struct Map {
    changes: Arc<Changes>,
    /// The last addition that it includes.
    end: Position,
}

impl WriteBuffer {
    /// Adds the changes that `entry_count` log entries have made.
    pub(super) fn add(&self, changes: &Changes, entry_count: u64) -> Fill {
        let mut maps = self.maps();
        Arc::make_mut(&mut maps.active.changes).merge(changes);
        maps.active.end.0 += 1;
        maps.fill.entries += entry_count;
        maps.fill.bytes += changes.rows().map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len)).sum::<usize>();
        maps.fill
    }

    pub(super) fn fill(&self) -> Fill {
        self.maps().fill
    }

    pub(super) fn end(&self) -> Position {
        self.maps().active.end
    }

    /// The outer `None` means that the database has to be asked.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        let maps = self.maps();
        maps.active.changes.get(key).or_else(|| maps.frozen.changes.get(key)).map(|change| change.value.clone())
    }

    /// See [`Changes::scan_over`]. The database may receive the maps meanwhile, which changes nothing that is visited.
    pub(super) fn scan_over(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut Visit<'_>,
        scan_database: impl FnOnce(&mut Visit<'_>) -> Result<(), StoreFault>,
    ) -> Result<(), StoreFault> {
        let maps = self.maps();
        let active = Arc::clone(&maps.active.changes);
        let frozen = Arc::clone(&maps.frozen.changes);
        drop(maps);
        active.scan_over(start, end, visit, |visit| frozen.scan_over(start, end, visit, scan_database))
    }

    /// Freezes the active map, unless the frozen one is not stored yet.
    pub(super) fn freeze(&self) {
        let maps = &mut *self.maps();
        if maps.frozen.end == maps.stored {
            maps.frozen = Map { changes: std::mem::take(&mut maps.active.changes), end: maps.active.end };
            maps.fill = Fill::default();
        }
    }

    /// Blocks until the database has all additions up to `position`.
    pub(super) fn store_up_to(
        &self,
        position: Position,
        write: &dyn Fn(&Changes) -> Result<(), StoreFault>,
    ) -> Result<(), StoreFault> {
        let is_stored = || self.maps().stored >= position;
        if is_stored() {
            return Ok(());
        }
        let mut fault = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        while fault.is_none() && !is_stored() {
            self.freeze();
            let frozen = self.maps().frozen.clone();
            *fault = write(&frozen.changes).err();
            if fault.is_none() {
                let mut maps = self.maps();
                maps.frozen.changes = Arc::default();
                maps.stored = frozen.end;
            }
        }
        fault.clone().map_or(Ok(()), Err)
    }

    fn maps(&self) -> MutexGuard<'_, Maps> {
        self.maps.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::{Bytes, Changes, StoreFault, WriteBuffer};
    use crate::store::changes::Change;

    fn change(key: &str, value: Option<&'static str>, is_new: bool) -> Changes {
        let mut changes = Changes::default();
        changes.set(key.into(), Change { value: value.map(Bytes::from), is_new });
        changes
    }

    #[test]
    fn only_a_row_that_comes_and_goes_within_one_map_is_never_stored() {
        let buffer = WriteBuffer::default();
        buffer.add(&change("frozen", Some("1"), true), 1);
        buffer.freeze();
        buffer.add(&change("again", None, false), 1);
        buffer.add(&change("again", Some("1"), true), 1);
        buffer.add(&change("brief", Some("1"), true), 1);
        buffer.add(&change("old", Some("1"), false), 1);
        for key in ["again", "brief", "frozen", "old"] {
            assert_eq!(buffer.get(key.as_bytes()), Some(Some("1".into())));
            buffer.add(&change(key, None, false), 1);
        }
        let batches = RefCell::new(Vec::new());
        let write = |map: &Changes| {
            batches.borrow_mut().push(map.clone().into_batch());
            Ok(())
        };
        buffer.store_up_to(buffer.end(), &write).expect("stored");
        let deletions = ["again", "frozen", "old"].map(|key| (key.into(), None)).to_vec();
        assert_eq!(batches.take(), [vec![("frozen".into(), Some("1".into()))], deletions]);
    }

    #[test]
    fn after_a_failed_write_nothing_is_stored_and_everything_is_still_read() {
        let buffer = WriteBuffer::default();
        buffer.add(&change("first", Some("1"), false), 1);
        assert!(buffer.store_up_to(buffer.end(), &|_| Err(StoreFault("full".into()))).is_err());
        buffer.add(&change("second", Some("2"), false), 1);
        assert!(buffer.store_up_to(buffer.end(), &|_| panic!("a map is stored behind a gap")).is_err());
        assert!(buffer.get(b"first").is_some() && buffer.get(b"second").is_some());
    }
}
