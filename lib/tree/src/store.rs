//! A bucket's rows in versions: replacing a row that a snapshot sees keeps the old one aside.
//!
//! A row written at tick `since` and replaced at `until` is seen by the snapshots `s` with `since <= s < until`. Old rows are
//! indexed by `until`. Rows that are younger than a snapshot are indexed by `since`, and stay so when they move aside.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proto::counter::StoredCounter;
use proto::tree::errno::Errno;
use proto::tree::rows::{OldRow, Piece, SnapshotRow, TreeRow, Usage};
use proto::{Encodable, level};
use types::ids::Tick;

use crate::keys;
use crate::rows::{KeyValue, Result, Rows, TreeError};

/// In place of a snapshot's number: the tree as it is now.
pub(crate) const LIVE: u32 = 0;

/// A tree for the duration of one operation.
pub struct Tree<'a> {
    pub(crate) rows: &'a mut dyn Rows,
    pub(crate) head: TreeRow,
    /// The leader's time, milliseconds since 1970.
    pub(crate) now_ms: u64,
    /// Directories with a quota whose usage this operation has changed, and their usage before it.
    pub(crate) charged: BTreeMap<u64, Usage>,
    /// By how much this operation has changed the tree's share in its owner's quota.
    pub(crate) grown_bytes: i64,
    /// The units that this operation has changed, but not made.
    pub(crate) touched: BTreeMap<u64, Touched>,
    /// Present if a mount has completed this operation already.
    pub(crate) queued: Option<Queued>,
    /// The last inode number from before this operation.
    last_old_inode: u64,
    sees_hidden_snapshots: bool,
    /// The number and the tick of the snapshot that was read last.
    last_read_snapshot: Cell<(u32, Tick)>,
}

/// What a mount has decided for an operation.
#[derive(Clone, Copy)]
pub(crate) struct Queued {
    pub queue: u64,
    pub new_inode: u64,
}

/// What an operation has changed in one unit.
#[derive(Default)]
pub(crate) struct Touched {
    pub names: BTreeSet<Bytes>,
    pub inodes: BTreeSet<u64>,
}

/// What has become of a row that was replaced or deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// It is gone, or never was.
    Dropped,
    /// The old row is kept for a snapshot, together with its references to blobs.
    Kept,
}

/// An old version of a row, which is kept for snapshots.
pub(crate) struct OldValue {
    /// The tick at which it was replaced.
    pub until: Tick,
    pub value: Vec<u8>,
}

/// A row from a scan.
pub(crate) struct Version<M> {
    pub key: Vec<u8>,
    /// The tick at which it was written.
    pub since: Tick,
    pub row: M,
}

impl Tree<'_> {
    /// Runs one operation at the time `now_ms`. If it fails, the caller discards what it wrote.
    pub fn run<T>(rows: &mut dyn Rows, now_ms: u64, operation: impl FnOnce(&mut Tree<'_>) -> Result<T>) -> Result<T> {
        let mut operation = Some(operation);
        let mut result = None;
        Tree::run_any(rows, now_ms, &mut |tree| {
            result = operation.take().map(|operation| operation(tree)).transpose()?;
            Ok(())
        })?;
        Ok(result.expect("the operation has run"))
    }

    /// It is not generic, so it is compiled once and not for each operation.
    fn run_any(rows: &mut dyn Rows, now_ms: u64, operation: &mut dyn FnMut(&mut Tree<'_>) -> Result<()>) -> Result<()> {
        let before: TreeRow = decode(&rows.get(&[keys::HEAD])?.ok_or(Errno::Stale)?)?;
        let mut tree = Tree {
            rows,
            head: before.clone(),
            now_ms,
            charged: BTreeMap::new(),
            grown_bytes: 0,
            touched: BTreeMap::new(),
            queued: None,
            last_old_inode: before.last_inode,
            sees_hidden_snapshots: false,
            last_read_snapshot: Cell::new((LIVE, Tick::NONE)),
        };
        operation(&mut tree)?;
        if tree.head != before {
            tree.rows.put(&[keys::HEAD], encode(tree.head.tick(), &tree.head));
        }
        if tree.grown_bytes != 0 {
            tree.rows.charge_owner(tree.grown_bytes)?;
        }
        Ok(())
    }

    pub fn head(&self) -> &TreeRow {
        &self.head
    }

    /// Lets this operation reach snapshots even if `.snap` is switched off.
    pub fn reveal_snapshots(&mut self) {
        self.sees_hidden_snapshots = true;
    }

    /// Raises the last inode number that was given out, so that numbers of a lost history are not used again.
    pub fn skip_inodes(&mut self, raised: impl FnOnce(u64) -> u64) {
        self.head.last_inode = raised(self.head.last_inode);
    }

    /// Where to note a change of a unit; `None` if this operation has made the unit.
    pub(crate) fn touch(&mut self, unit: u64) -> Option<&mut Touched> {
        let is_old = unit <= self.last_old_inode && self.queued.is_none_or(|queued| queued.new_inode != unit);
        is_old.then(|| self.touched.entry(unit).or_default())
    }

    /// Whether `.snap` and all inodes in snapshots are absent for this operation.
    pub(crate) fn hides_snapshots(&self) -> bool {
        self.head.hides_snapshots && !self.sees_hidden_snapshots
    }

    /// A row as the snapshot of the number `at` sees it.
    pub(crate) fn get<M: Encodable>(&self, at: u32, key: &[u8]) -> Result<Option<M>> {
        let value = if at == LIVE { self.rows.get(key)? } else { self.value_at_tick(self.tick_of(at)?, key)? };
        value.map(|value| decode(&value)).transpose()
    }

    /// A stored value as the snapshot of a tick sees it. The head's tick gives the present one.
    pub fn value_at_tick(&self, tick: Tick, key: &[u8]) -> Result<Option<Vec<u8>>> {
        match self.rows.get(key)?.filter(|value| since(value) <= tick) {
            None if tick < self.head.tick() => Ok(self.old_at_tick(tick, key)?.map(|old| old.value)),
            current => Ok(current),
        }
    }

    /// Like `value_at_tick`, but finds the value only if the row has been replaced or deleted since that tick.
    pub(crate) fn old_at_tick(&self, tick: Tick, key: &[u8]) -> Result<Option<OldValue>> {
        let from = keys::old(key, u64::from(tick) + 1);
        let old = self.rows.scan(&from[..from.len() - 8], &from, 1)?.pop().filter(|(_, value)| since(value) <= tick);
        Ok(old.map(|(key, value)| OldValue { until: Tick::of_snapshot(keys::parse_old(&key).1), value }))
    }

    fn tick_of(&self, number: u32) -> Result<Tick> {
        if self.last_read_snapshot.get().0 != number {
            let snapshot = self.get::<SnapshotRow>(LIVE, &keys::of(keys::SNAPSHOT, &[number.into()]))?;
            self.last_read_snapshot.set((number, snapshot.ok_or(Errno::Stale)?.tick()));
        }
        Ok(self.last_read_snapshot.get().1)
    }

    /// The first `max` current rows with a prefix.
    pub(crate) fn first<M: Encodable>(&self, prefix: &[u8], max: usize) -> Result<Vec<Version<M>>> {
        self.scan(LIVE, prefix, prefix, max)
    }

    /// At most `max` rows with a prefix from `from` on, as the snapshot `at` sees them.
    pub(crate) fn scan<M: Encodable>(
        &self,
        at: u32,
        prefix: &[u8],
        from: &[u8],
        max: usize,
    ) -> Result<Vec<Version<M>>> {
        let version =
            |(key, value): (Vec<u8>, Vec<u8>)| Ok(Version { key, since: since(&value), row: decode(&value)? });
        if at == LIVE {
            return self.rows.scan(prefix, from, max)?.into_iter().map(version).collect();
        }
        self.merge_old(self.tick_of(at)?, prefix, from, max)?.into_iter().take(max).map(version).collect()
    }

    /// Like `scan`, but returns the stored values undecoded, as the snapshot of a tick sees them.
    pub fn values_at_tick(&self, tick: Tick, prefix: &[u8], from: &[u8], max: usize) -> Result<Vec<KeyValue>> {
        Ok(self.merge_old(tick, prefix, from, max)?.into_iter().take(max).collect())
    }

    /// Reads current and old rows in step, so that neither scan runs far ahead over rows that the snapshot does not see.
    fn merge_old(&self, tick: Tick, prefix: &[u8], from: &[u8], max: usize) -> Result<BTreeMap<Vec<u8>, Vec<u8>>> {
        let page = max.clamp(16, 1024);
        let mut seen = BTreeMap::new();
        // Where each scan goes on; `None` once it has ended.
        let mut current = Some(from.to_vec());
        let mut old = Some(keys::old(from, 0));
        loop {
            let old_position = old.as_deref().map(|old| keys::parse_old(old).0);
            let Some(behind) = current.iter().chain(&old_position).min().cloned() else { return Ok(seen) };
            if seen.len() >= max && seen.keys().take(max).all(|key| *key < behind) {
                return Ok(seen);
            }
            if current.as_ref() == Some(&behind) {
                let rows = self.rows.scan(prefix, &behind, page)?;
                current = rows.get(page - 1).map(|(key, _)| keys::after(key));
                seen.extend(rows.into_iter().filter(|(_, value)| since(value) <= tick));
            } else if let Some(from) = old.take() {
                let mut rows = self.rows.scan(&keys::old_prefix(prefix), &from, page + 1)?;
                old = rows.split_off(page.min(rows.len())).pop().map(|(key, _)| key);
                for (key, value) in rows {
                    let (key, until) = keys::parse_old(&key);
                    if since(&value) <= tick && u64::from(tick) < until {
                        seen.insert(key, value);
                    }
                }
            }
        }
    }

    pub(crate) fn put<M: Encodable>(&mut self, key: &[u8], row: &M) -> Result<()> {
        self.put_bytes(key, &proto::encode(row)).map(drop)
    }

    pub(crate) fn delete(&mut self, key: &[u8]) -> Result<()> {
        self.take_out(key).map(drop)
    }

    /// Writes an encoded row.
    pub fn put_bytes(&mut self, key: &[u8], row: &[u8]) -> Result<Fate> {
        let fate = self.retire(key)?;
        self.put_as_of(self.head.tick(), key, row);
        Ok(fate)
    }

    /// Deletes a row.
    pub fn take_out(&mut self, key: &[u8]) -> Result<Fate> {
        let fate = self.retire(key)?;
        self.rows.delete(key);
        Ok(fate)
    }

    /// Writes a row as if that had happened at a tick, and keeps nothing aside.
    pub(crate) fn put_as_of(&mut self, since: Tick, key: &[u8], row: &[u8]) {
        if self.is_indexed(since) && keys::is_seen_by_snapshots(keys::table(key)) {
            self.rows.put(&keys::by_tick(keys::WRITTEN_BY_TICK, since, key), encode(since, &()));
        }
        self.rows.put(key, stamp(since, row));
    }

    /// Takes a row that goes for good out of the index by the tick of writing.
    pub(crate) fn unindex(&mut self, since: Tick, key: &[u8]) {
        if self.is_indexed(since) {
            self.rows.delete(&keys::by_tick(keys::WRITTEN_BY_TICK, since, key));
        }
    }

    /// Whether a row that was written at this tick belongs in the index by write tick. The index may also hold entries
    /// of older rows until it is trimmed.
    fn is_indexed(&self, since: Tick) -> bool {
        (Tick::NONE.next()..since).contains(&self.head.oldest_indexed_snapshot())
    }

    /// Whether a snapshot sees a current row that was written at this tick.
    pub(crate) fn is_in_snapshot(&self, since: Tick) -> bool {
        sees(self.newest_of_any_kind(), since)
    }

    fn newest_of_any_kind(&self) -> Tick {
        self.head.newest_snapshot().max(self.head.newest_internal_snapshot())
    }

    /// Counts bytes that stay only for snapshots. Returns what the caller stores and later passes to [`Tree::release_bytes`].
    pub(crate) fn hold_bytes(&mut self, bytes: u64) -> u64 {
        let counted = if self.rows.feature_level() >= level::TENANTS { bytes } else { 0 };
        self.head.snapshot_bytes = self.rows.raised(StoredCounter::SnapshotBytes, self.head.snapshot_bytes, counted);
        self.grown_bytes = self.grown_bytes.saturating_add_unsigned(counted);
        counted
    }

    pub(crate) fn release_bytes(&mut self, bytes: u64) {
        self.head.snapshot_bytes = self.rows.lowered(StoredCounter::SnapshotBytes, self.head.snapshot_bytes, bytes);
        self.grown_bytes = self.grown_bytes.saturating_sub_unsigned(bytes);
    }

    /// Prepares the replacement of a row.
    fn retire(&mut self, key: &[u8]) -> Result<Fate> {
        let table = keys::table(key);
        let is_seen = match self.head.oldest_indexed_snapshot {
            0 => self.newest_of_any_kind() != Tick::NONE && keys::FILE_TABLES.contains(&table),
            _ => keys::is_seen_by_snapshots(table),
        };
        let Some(value) = (if is_seen { self.rows.get(key)? } else { None }) else { return Ok(Fate::Dropped) };
        let since = since(&value);
        let until = self.head.tick();
        let newest =
            if keys::is_of_uploads(table) { self.head.newest_internal_snapshot() } else { self.newest_of_any_kind() };
        if !sees(newest, since) {
            self.unindex(since, key);
            return Ok(Fate::Dropped);
        }
        if self.rows.unindexes_kept_rows() {
            self.unindex(since, key);
        }
        // What only internal snapshots hold counts against no quota. Objects are counted when their last row goes.
        let is_counted = table == keys::PIECE && sees(self.head.newest_snapshot(), since);
        let len = if is_counted { decode::<Piece>(&value)?.len } else { 0 };
        let is_history = self.head.is_read_only && self.rows.feature_level() >= level::HISTORY_ROWS_COUNTED;
        let history_bytes = if is_history { (key.len() + value.len()) as u64 } else { 0 };
        self.head.history_bytes =
            self.rows.raised(StoredCounter::ReceivedBytes, self.head.history_bytes, history_bytes);
        let old = OldRow { snapshot_bytes: self.hold_bytes(len), history_bytes };
        self.rows.put(&keys::by_tick(keys::OLD_BY_TICK, until, key), encode(since, &old));
        self.rows.put(&keys::old(key, until.into()), value);
        Ok(Fate::Kept)
    }
}

/// Whether there is a snapshot, and it sees a current row. Rows from before a flat bucket's first snapshot have tick 0.
fn sees(snapshot: Tick, since: Tick) -> bool {
    snapshot != Tick::NONE && since <= snapshot
}

pub(crate) fn encode<M: Encodable>(since: Tick, row: &M) -> Vec<u8> {
    stamp(since, &proto::encode(row))
}

pub(crate) fn stamp(since: Tick, row: &[u8]) -> Vec<u8> {
    [&since.0.to_be_bytes()[..], row].concat()
}

/// A stored value without its tick.
pub fn unstamped(value: &[u8]) -> &[u8] {
    value.get(4..).unwrap_or_default()
}

/// The row in a stored value.
pub fn decode<M: Encodable>(value: &[u8]) -> Result<M> {
    let row = value.get(4..).ok_or_else(|| TreeError::Damaged("a tree's row has no tick".into()))?;
    proto::decode(row).map_err(|error| TreeError::Damaged(error.to_string()))
}

/// The tick at which a stored value was written.
pub fn since(value: &[u8]) -> Tick {
    value.first_chunk().map_or(Tick::NONE, |bytes| Tick(u32::from_be_bytes(*bytes)))
}
