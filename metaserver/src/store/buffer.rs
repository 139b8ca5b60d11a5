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
//! It is thread-safe. Only the reactor adds changes, and any thread that needs them in the database stores them itself. Other reactors
//! read a [`BufferView`], which later additions do not change.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::changes::Changes;
use super::{StoreFault, Visit};

/// Counts the additions to a buffer.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position(u64);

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
    /// The database has been replaced or closed.
    is_discarded: bool,
}

#[derive(Clone, Default)]
struct Map {
    /// Oldest first. There is more than one only while views hold some of them.
    layers: Vec<Arc<Changes>>,
    /// The last addition that it includes.
    end: Position,
}

impl Map {
    /// A layer that a view holds is not copied for each addition. It gets a new layer on top, and is copied only when that has
    /// grown to half its size. So a row is copied a logarithmic number of times, and there are as few layers.
    fn add(&mut self, changes: &Changes) {
        if self.layers.last_mut().and_then(Arc::get_mut).is_none() {
            self.layers.push(Arc::default());
        }
        self.layers.last_mut().into_iter().for_each(|top| Arc::make_mut(top).merge(changes));
        while let [.., lower, upper] = &mut self.layers[..]
            && (Arc::strong_count(lower) == 1 || lower.len() <= 2 * upper.len())
        {
            Arc::make_mut(lower).merge(upper);
            self.layers.pop();
        }
        self.end.0 += 1;
    }

    fn merged(&self) -> Arc<Changes> {
        let mut layers = self.layers.iter();
        let mut all = layers.next().cloned().unwrap_or_default();
        layers.for_each(|layer| Arc::make_mut(&mut all).merge(layer));
        all
    }
}

/// The changes of a write buffer at one instant. Over its database they give the state of that instant, for as long as
/// [`WriteBuffer::still_covers`] says so.
#[derive(Clone)]
pub(super) struct BufferView {
    layers: Vec<Arc<Changes>>,
    /// The end of the last map that was frozen. The database gets no later change until another one is.
    pub(super) frozen_end: Position,
}

impl BufferView {
    /// The outer `None` means that the database has to be asked.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        self.layers.iter().rev().find_map(|layer| layer.get(key)).map(|change| change.value.as_deref())
    }

    /// See [`Changes::scan_over`].
    pub(super) fn scan_over(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut Visit<'_>,
        scan_database: &dyn Fn(&mut Visit<'_>) -> Result<(), StoreFault>,
    ) -> Result<(), StoreFault> {
        scan_layers(&self.layers, start, end, visit, scan_database)
    }

    /// Leaves out all changes, for an injected bug.
    pub(super) fn forget_changes(&mut self) {
        self.layers.clear();
    }
}

fn scan_layers(
    layers: &[Arc<Changes>],
    start: &[u8],
    end: Option<&[u8]>,
    visit: &mut Visit<'_>,
    scan_database: &dyn Fn(&mut Visit<'_>) -> Result<(), StoreFault>,
) -> Result<(), StoreFault> {
    match layers.split_last() {
        Some((top, lower)) => {
            top.scan_over(start, end, visit, |visit| scan_layers(lower, start, end, visit, scan_database))
        }
        None => scan_database(visit),
    }
}

impl WriteBuffer {
    /// Adds the changes that `entry_count` log entries have made.
    pub(super) fn add(&self, changes: &Changes, entry_count: u64) -> Fill {
        let mut maps = self.maps();
        maps.active.add(changes);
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
        let mut newest_first = maps.active.layers.iter().rev().chain(maps.frozen.layers.iter().rev());
        newest_first.find_map(|layer| layer.get(key)).map(|change| change.value.clone())
    }

    pub(super) fn view(&self) -> BufferView {
        let maps = self.maps();
        let layers = maps.frozen.layers.iter().chain(&maps.active.layers).cloned().collect();
        BufferView { layers, frozen_end: maps.frozen.end }
    }

    /// Whether the database has got no change yet that is later than the view, and is still in use.
    pub(super) fn still_covers(&self, view: &BufferView) -> bool {
        let maps = self.maps();
        maps.frozen.end == view.frozen_end && !maps.is_discarded
    }

    pub(super) fn discard(&self) {
        self.maps().is_discarded = true;
    }

    /// Freezes the active map, unless the frozen one is not stored yet.
    pub(super) fn freeze(&self) {
        let maps = &mut *self.maps();
        if maps.frozen.end == maps.stored {
            maps.frozen = Map { layers: std::mem::take(&mut maps.active.layers), end: maps.active.end };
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
            *fault = write(&frozen.merged()).err();
            if fault.is_none() {
                let mut maps = self.maps();
                maps.frozen.layers.clear();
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
    fn views_keep_their_instant_and_cost_few_layers() {
        let buffer = WriteBuffer::default();
        let mut views = Vec::new();
        for number in 0..1000 {
            buffer.add(&change(&format!("{number:04}"), Some("1"), true), 1);
            buffer.add(&change(&format!("{:04}", number / 2), None, false), 1);
            views.push(buffer.view());
        }
        for (number, view) in views.iter().enumerate() {
            let mut seen = Vec::new();
            let mut visit = |key: &[u8], _: &[u8]| {
                seen.push(String::from_utf8_lossy(key).into_owned());
                true
            };
            view.scan_over(b"", None, &mut visit, &|_| Ok(())).expect("scanned");
            assert_eq!(seen, Vec::from_iter((number / 2 + 1..=number).map(|kept| format!("{kept:04}"))));
            assert!(view.layers.len() <= 10, "{} layers", view.layers.len());
        }
        assert!(buffer.still_covers(&views[0]));
        buffer.freeze();
        assert!(!buffer.still_covers(&views[0]) && buffer.still_covers(&buffer.view()));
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
