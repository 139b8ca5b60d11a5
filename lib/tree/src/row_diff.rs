//! The rows that differ between two snapshots, from the two indexes by tick. The cost follows the changes, not the bucket's size.
//!
//! All removals come before all writes, so applying them in order to the older state gives the newer one. Pieces stand for byte
//! ranges and not for keys: a piece may be split at any time, in every snapshot that sees it.
//!
//! Between pages the bucket may change, and other snapshots may be swept. Only entries of rows that one of the two sees count,
//! and those stay.

use std::ops::ControlFlow;

use proto::tree::errno::Errno;
use proto::tree::rows::SnapshotRow;
use types::ids::Tick;

use crate::rows::Result;
use crate::store::{self, Tree};
use crate::{keys, snapshot_scan};

/// A row in the older and in the newer state, each with its tick in front.
#[derive(Debug)]
pub struct RowChange {
    pub key: Vec<u8>,
    pub before: Option<Vec<u8>>,
    pub after: Option<Vec<u8>>,
}

/// Takes a change, and says whether the page may go on.
pub type Visit<'a> = dyn FnMut(RowChange) -> Result<ControlFlow<()>> + 'a;

/// Where the next page begins; `None` after the last.
pub type Next = Option<Vec<u8>>;

pub struct RowDiff<'a, 'rows> {
    pub tree: &'a Tree<'rows>,
    pub older: &'a SnapshotRow,
    /// The tick of a later snapshot, or the head's for the present.
    pub newer_tick: Tick,
    /// Other tables are left out. Those of uploads can be compared only between two internal snapshots.
    pub tables: &'a [u8],
}

impl RowDiff<'_, '_> {
    /// Visits the changes among up to `budget` entries of each index. `cursor` is empty for the first page.
    pub fn page(&self, cursor: &[u8], budget: usize, visit: &mut Visit<'_>) -> Result<Next> {
        let mut cursor = cursor;
        if cursor.is_empty() || keys::table(cursor) == keys::OLD_BY_TICK {
            if let Some(next) = self.walk(keys::OLD_BY_TICK, cursor, budget, visit)? {
                return Ok(Some(next));
            }
            cursor = &[];
        }
        match self.older.is_indexed {
            true => self.walk(keys::WRITTEN_BY_TICK, cursor, budget, visit),
            false => self.scan_for_writes(cursor, budget, visit),
        }
    }

    fn walk(&self, index: u8, cursor: &[u8], budget: usize, visit: &mut Visit<'_>) -> Result<Next> {
        let first = keys::by_tick(index, self.older.tick().next(), &[]);
        let mut entries = self.tree.rows.scan(&[index], cursor.max(&first), budget)?;
        entries.retain(|(entry, _)| keys::parse_by_tick(entry).0 <= self.newer_tick);
        for (entry, value) in &entries {
            let (tick, key) = keys::parse_by_tick(entry);
            let since = store::since(value);
            let change = match index {
                _ if !self.tables.contains(&keys::table(key)) => None,
                keys::OLD_BY_TICK => self.removal(key, since, tick)?,
                _ => match self.tree.value_at_tick(self.newer_tick, key)? {
                    Some(after) if store::since(&after) == since => self.write(key, after)?,
                    _ => None,
                },
            };
            if change.map(&mut *visit).transpose()?.is_some_and(|flow| flow.is_break()) {
                return Ok(Some(keys::after(entry)));
            }
        }
        Ok(entries.get(budget - 1).map(|(entry, _)| keys::after(entry)))
    }

    /// Finds the written rows by a full scan. This is needed if the older snapshot of a tree is from before feature
    /// level 20, when writes were not yet indexed by tick.
    fn scan_for_writes(&self, cursor: &[u8], budget: usize, visit: &mut Visit<'_>) -> Result<Next> {
        let tables: Vec<u8> = keys::FILE_TABLES.into_iter().filter(|table| self.tables.contains(table)).collect();
        let page = snapshot_scan::page(self.tree, self.newer_tick, &tables, cursor, budget)?;
        for (key, after) in page.rows.into_iter().filter(|(_, value)| store::since(value) > self.older.tick()) {
            if self.write(&key, after)?.map(&mut *visit).transpose()?.is_some_and(|flow| flow.is_break()) {
                return Ok(Some(keys::after(&key)));
            }
        }
        Ok(page.next)
    }

    /// The removal of an old row, if the older snapshot sees it and no write takes its place.
    fn removal(&self, key: &[u8], since: Tick, until: Tick) -> Result<Option<RowChange>> {
        if since > self.older.tick() || !is_piece(key) && self.tree.value_at_tick(self.newer_tick, key)?.is_some() {
            return Ok(None);
        }
        let before = self.tree.rows.get(&keys::old(key, until.into()))?.ok_or(Errno::Io)?;
        Ok(Some(RowChange { key: key.to_vec(), before: Some(before), after: None }))
    }

    /// Returns the write of a row that the newer state has, unless the row has the same bytes as in the older state.
    fn write(&self, key: &[u8], after: Vec<u8>) -> Result<Option<RowChange>> {
        let before = if is_piece(key) { None } else { self.tree.value_at_tick(self.older.tick(), key)? };
        let is_same = before.as_deref().map(store::unstamped) == Some(store::unstamped(&after));
        Ok((!is_same).then(|| RowChange { key: key.to_vec(), before, after: Some(after) }))
    }
}

fn is_piece(key: &[u8]) -> bool {
    keys::table(key) == keys::PIECE
}
