//! Reads a bucket for a mirror, in pages of bounded work: a diff, all rows of a snapshot, or the way back to one.
//!
//! A transfer has an increment for each user's snapshot on its way. Those do not see uploads, and old ones see neither links, orphans,
//! removals nor settings. So these *side tables* travel only in the last increment, as a diff from where the transfer began.
//!
//! A cursor is the number of a pass and a key. Both sites read whole pages by the same cursors, which lets a receiver find its own
//! rows that a page lacks.

use std::ops::{ControlFlow, Range};

use proto::bucket::SettingKind;
use proto::site::rows::MIRRORED_UPLOADS_FROM;
use proto::tree::query::FileMap;
use proto::tree::rows::Piece;
use types::ids::Tick;

use crate::row_diff::{RowChange, RowDiff};
use crate::rows::Result;
use crate::store::{self, Tree};
use crate::{content, internal_snapshots, keys, snapshot_scan};

const MAIN_TABLES: [u8; 10] = [
    keys::INODE,
    keys::DENTRY,
    keys::COOKIE,
    keys::PIECE,
    keys::XATTR,
    keys::PARTS,
    keys::OBJECT,
    keys::OLD_VERSION,
    keys::TOMBSTONE,
    keys::ACCOUNT_ROW,
];
/// Parts are not grouped by bucket, so a scan finds them by their uploads.
const SCANNED_SIDE_TABLES: [u8; 5] = [keys::LINK, keys::ORPHAN, keys::REMOVAL, keys::UPLOAD, keys::SETTING];
const MAIN_PASS: u8 = 0;
const SIDE_PASS: u8 = 1;
/// The row of an object with 10,000 parts has most of a MiB, so few are read ahead.
const ROWS_AT_ONCE: usize = 16;
/// A page ends once its rows have so many bytes.
const BYTES_MAX: usize = 512 << 10;

/// The ticks of an increment. Without `from` or `base` all rows of their tables are read.
pub struct Increment {
    pub from: Option<Tick>,
    /// Where the transfer began.
    pub base: Option<Tick>,
    pub to: Tick,
    pub has_side_tables: bool,
}

#[derive(Default)]
pub struct MirrorPage {
    pub changes: Vec<RowChange>,
    /// Where the next page begins; `None` after the last.
    pub next: Option<Vec<u8>>,
    /// It has every row from its cursor up to `next`.
    pub is_whole: bool,
    len_bytes: usize,
}

impl MirrorPage {
    fn add(&mut self, change: RowChange) -> ControlFlow<()> {
        if travels(&change.key) {
            self.len_bytes += change.key.len() + change.after.as_ref().or(change.before.as_ref()).map_or(0, Vec::len);
            self.changes.push(change);
        }
        if self.len_bytes < BYTES_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }
}

/// The cursor at which a full scan reaches this row. `None` for an upload's part, because parts are sent right after
/// their upload.
pub fn cursor_of(key: &[u8]) -> Option<Vec<u8>> {
    let pass = if MAIN_TABLES.contains(&keys::table(key)) { MAIN_PASS } else { SIDE_PASS };
    (keys::table(key) != keys::UPLOAD_PART).then(|| [&[pass], key].concat())
}

/// A page of an increment, from up to `budget` rows or index entries. `cursor` is empty for the first.
pub fn page(tree: &Tree<'_>, increment: &Increment, cursor: &[u8], budget: usize) -> Result<MirrorPage> {
    let (&pass, cursor) = cursor.split_first().unwrap_or((&MAIN_PASS, &[]));
    let side_tables = [&SCANNED_SIDE_TABLES[..], &[keys::UPLOAD_PART]].concat();
    let is_one_pass = increment.has_side_tables && increment.from.is_some() && increment.from == increment.base;
    let mut page = match (pass, increment.from, increment.base) {
        (MAIN_PASS, Some(from), _) if is_one_pass => {
            diff(tree, from..increment.to, &[&MAIN_TABLES[..], &side_tables].concat(), cursor, budget)?
        }
        (MAIN_PASS, Some(from), _) => diff(tree, from..increment.to, &MAIN_TABLES, cursor, budget)?,
        (MAIN_PASS, None, _) => scan(tree, increment.to, &MAIN_TABLES, cursor, budget)?,
        (_, _, Some(base)) => diff(tree, base..increment.to, &side_tables, cursor, budget)?,
        (_, _, None) => scan(tree, increment.to, &SCANNED_SIDE_TABLES, cursor, budget)?,
    };
    let has_next_pass = pass == MAIN_PASS && increment.has_side_tables && !is_one_pass;
    page.next = page.next.map(|next| [&[pass], &next[..]].concat()).or_else(|| has_next_pass.then(|| vec![SIDE_PASS]));
    Ok(page)
}

/// Whether a row has been written or removed since the snapshot of this tick, or a user has taken a snapshot.
pub fn has_changed(tree: &Tree<'_>, tick: Tick) -> Result<bool> {
    let has_entry =
        |index: u8| tree.rows.scan(&[index], &keys::by_tick(index, tick.next(), &[]), 1).map(|rows| !rows.is_empty());
    Ok(tree.head.newest_snapshot() > tick || has_entry(keys::WRITTEN_BY_TICK)? || has_entry(keys::OLD_BY_TICK)?)
}

/// A page of the changes that bring the rows back to the snapshot of a tick. The caller makes them before it asks for the next.
///
/// All that was written since is dealt with before anything that was removed, since a piece can only return to a hole.
pub fn page_back_to(tree: &Tree<'_>, tick: Tick, cursor: &[u8], budget: usize) -> Result<MirrorPage> {
    let index = if cursor.is_empty() { keys::WRITTEN_BY_TICK } else { keys::table(cursor) };
    let first = keys::by_tick(index, tick.next(), &[]);
    let entries = tree.rows.scan(&[index], cursor.max(&first), budget)?;
    let mut page = MirrorPage::default();
    for (entry, value) in &entries {
        let (until, key) = keys::parse_by_tick(entry);
        let since = store::since(value);
        let present = tree.rows.get(key)?;
        let is_piece = keys::table(key) == keys::PIECE;
        let (before, after) = match index {
            keys::WRITTEN_BY_TICK if present.as_deref().map(store::since) != Some(since) => continue,
            keys::WRITTEN_BY_TICK => (present, if is_piece { None } else { tree.value_at_tick(tick, key)? }),
            _ if since > tick || present.is_some() && !is_piece => continue,
            _ => (None, tree.rows.get(&keys::old(key, until.into()))?),
        };
        let is_same = before.as_deref().map(store::unstamped) == after.as_deref().map(store::unstamped);
        if !is_same && page.add(RowChange { key: key.to_vec(), before, after }).is_break() {
            return Ok(MirrorPage { next: Some(keys::after(entry)), ..page });
        }
    }
    let next_index = (index == keys::WRITTEN_BY_TICK).then(|| vec![keys::OLD_BY_TICK]);
    Ok(MirrorPage { next: entries.get(budget - 1).map(|(entry, _)| keys::after(entry)).or(next_index), ..page })
}

/// Where a range of a file lies in the snapshot of a tick, as far as `pieces_max` pieces say.
pub fn map_at(tree: &Tree<'_>, tick: Tick, inode: u64, range: Range<u64>, pieces_max: usize) -> Result<FileMap> {
    let prefix = keys::of(keys::PIECE, &[inode]);
    let from = keys::of(keys::PIECE, &[inode, range.start.saturating_add(1)]);
    let mut pieces: Vec<Piece> = Vec::new();
    // Reads a single piece first, since that covers most ranges.
    for max in [1, pieces_max + 1] {
        let rows = tree.values_at_tick(tick, &prefix, &from, max)?;
        pieces = rows.iter().map(|(_, value)| store::decode(value)).collect::<Result<_>>()?;
        if pieces.last().is_none_or(|last| last.start + last.len >= range.end) {
            break;
        }
    }
    pieces.retain(|piece| piece.start < range.end);
    let end = pieces.get(pieces_max).map_or(range.end, |beyond| beyond.start);
    content::map_of(tree, pieces.into_iter().take(pieces_max), range.start..end)
}

fn diff(tree: &Tree<'_>, ticks: Range<Tick>, tables: &[u8], cursor: &[u8], budget: usize) -> Result<MirrorPage> {
    let older = internal_snapshots::at(tree, ticks.start)?;
    let mut page = MirrorPage::default();
    let rows = RowDiff { tree, older: &older, newer_tick: ticks.end, tables };
    page.next = rows.page(cursor, budget, &mut |change| Ok(page.add(change)))?;
    Ok(page)
}

fn scan(tree: &Tree<'_>, tick: Tick, tables: &[u8], cursor: &[u8], budget: usize) -> Result<MirrorPage> {
    let mut page = MirrorPage { next: Some(cursor.to_vec()), is_whole: true, ..MirrorPage::default() };
    for _ in 0..budget.div_ceil(ROWS_AT_ONCE) {
        let Some(from) = &page.next else { break };
        let found = snapshot_scan::page(tree, tick, tables, from, budget.min(ROWS_AT_ONCE))?;
        for (key, value) in found.rows {
            let next = keys::after(&key);
            let mut rows = Vec::new();
            if let (keys::UPLOAD, Some(upload)) = (keys::table(&key), key.last_chunk::<8>()) {
                let parts = keys::named(keys::UPLOAD_PART, &[], upload);
                rows = tree.values_at_tick(tick, &parts, &parts, usize::MAX)?;
            }
            let mut flow = ControlFlow::Continue(());
            for (key, value) in [(key, value)].into_iter().chain(rows) {
                flow = page.add(RowChange { key, before: None, after: Some(value) });
            }
            if flow.is_break() {
                return Ok(MirrorPage { next: Some(next), ..page });
            }
        }
        page.next = found.next;
    }
    Ok(page)
}

/// Whether a row is mirrored to the other site. A bucket's migration source is not, because only this cluster can
/// decrypt its secret, and neither are its replication rules. Uploads from before mirroring began are not either,
/// because the peer may use the same numbers.
pub fn travels(key: &[u8]) -> bool {
    match key {
        [keys::SETTING, kind] => ![SettingKind::Source as u8, SettingKind::Replication as u8].contains(kind),
        [keys::UPLOAD, ..] => key.last_chunk().is_some_and(|id| u64::from_be_bytes(*id) >= MIRRORED_UPLOADS_FROM),
        [keys::UPLOAD_PART, ..] => keys::number(key, 0) >= MIRRORED_UPLOADS_FROM,
        _ => true,
    }
}
