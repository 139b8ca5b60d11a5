//! The rows of a clone, read from a snapshot of its source page by page. The caller stores them and shares their blobs.
//!
//! Links, orphans and removals are derived from the inodes and dentries, because snapshots from before feature level 20 do not
//! see those tables. Unfinished uploads are left out.

use proto::rows::ObjectRow;
use proto::tree::rows::{DentryRow, InodeRow, OrphanRow, Piece, TreeRow};
use types::ids::Tick;

use crate::inode::ROOT;
use crate::rows::{KeyValue, Result};
use crate::store::{self, Tree};
use crate::{keys, mode, snapshot_scan, time, withholding};

/// The tick at which a new tree's rows are written.
const FIRST_TICK: Tick = Tick(1);
/// The row of an object with 10,000 parts has most of a MiB, so few are read ahead.
const ROWS_AT_ONCE: usize = 16;
/// A page ends once its rows have so many bytes, or name so many blobs.
const BYTES_MAX: usize = 1 << 20;
const BLOBS_MAX: usize = 1024;

#[derive(Default)]
pub struct ClonePage {
    /// If the source is a tree: its rows, in their stored form.
    pub rows: Vec<KeyValue>,
    /// If the source is a flat bucket: its object versions, with their keys.
    pub versions: Vec<(Vec<u8>, ObjectRow)>,
    /// The blobs that the page's rows use. A blob is listed once for each reference to it.
    pub blobs: Vec<u64>,
    /// Where the next page begins; `None` after the last.
    pub next: Option<Vec<u8>>,
}

impl ClonePage {
    /// Withholds the objects and files that the source has deleted or changed since the snapshot of `tick`.
    pub fn withhold_changed(&mut self, source: &Tree<'_>, tick: Tick, source_withholds: bool) -> Result<()> {
        for (key, version) in &mut self.versions {
            version.withhold_unless_same(source.get(store::LIVE, key)?.as_ref(), source_withholds);
        }
        for (key, value) in &mut self.rows {
            let in_source = match withholding::object_key(source, tick, key)? {
                Some(object_key) => withholding::file_at(source, &object_key)?,
                None => None,
            };
            if let Some(row) =
                withholding::withheld_row(key, store::unstamped(value), in_source.as_ref(), source_withholds)
            {
                *value = store::stamp(FIRST_TICK, &row);
            }
        }
        Ok(())
    }
}

/// A page of a flat bucket. `from` is empty for the first.
pub fn page_of_objects(source: &Tree<'_>, tick: Tick, from: &[u8], budget: usize) -> Result<ClonePage> {
    walk(source, tick, &[keys::OBJECT, keys::OLD_VERSION], from, budget, |page, key, value| {
        let version: ObjectRow = store::decode(value)?;
        page.blobs.extend(version.body.blobs.iter().map(|part| part.blob));
        page.versions.push((key.to_vec(), version));
        Ok(())
    })
}

/// A page of a tree. The last one has the head.
pub fn page_of_files(source: &Tree<'_>, tick: Tick, from: &[u8], budget: usize) -> Result<ClonePage> {
    let mut page = walk(source, tick, &keys::FILE_TABLES, from, budget, |page, key, value| {
        let number = keys::number(key, 0);
        match keys::table(key) {
            keys::INODE => page.rows.extend(entry_of_nameless(number, &store::decode(value)?)),
            keys::DENTRY => page.rows.extend(link_of(key, &store::decode(value)?)),
            // Skips the pieces of a file without an inode. They belong to a half-purged orphan, since a purge deletes
            // the inode first.
            keys::PIECE if source.value_at_tick(tick, &keys::of(keys::INODE, &[number]))?.is_none() => return Ok(()),
            keys::PIECE => page.blobs.extend(Some(store::decode::<Piece>(value)?.blob).filter(|blob| *blob != 0)),
            _ => {}
        }
        page.rows.push((key.to_vec(), store::stamp(FIRST_TICK, store::unstamped(value))));
        Ok(())
    })?;
    if page.next.is_none() {
        page.rows.push((vec![keys::HEAD], store::encode(FIRST_TICK, &head_of_clone(source))));
    }
    Ok(page)
}

/// Adds rows to a page until `budget` of them are read, or it is full.
fn walk(
    source: &Tree<'_>,
    tick: Tick,
    tables: &[u8],
    from: &[u8],
    budget: usize,
    add: impl Fn(&mut ClonePage, &[u8], &[u8]) -> Result<()>,
) -> Result<ClonePage> {
    let mut page = ClonePage { next: Some(from.to_vec()), ..ClonePage::default() };
    let mut len_bytes = 0;
    for _ in 0..budget.div_ceil(ROWS_AT_ONCE) {
        let Some(from) = &page.next else { break };
        let found = snapshot_scan::page(source, tick, tables, from, budget.min(ROWS_AT_ONCE))?;
        for (key, value) in &found.rows {
            add(&mut page, key, value)?;
            len_bytes += value.len();
            if len_bytes >= BYTES_MAX || page.blobs.len() >= BLOBS_MAX {
                return Ok(ClonePage { next: Some(keys::after(key)), ..page });
            }
        }
        page.next = found.next;
    }
    Ok(page)
}

/// For an inode without a name, returns the row that makes the clone purge the orphan or empty the removed directory,
/// as the source will.
fn entry_of_nameless(inode: u64, row: &InodeRow) -> Option<KeyValue> {
    let attributes = row.node.as_ref().filter(|_| row.parent == 0 && inode != ROOT)?.attributes;
    let orphan = OrphanRow { inode, kind: attributes.mode & mode::KIND, ..OrphanRow::default() };
    Some(match attributes.orphan {
        0 => (keys::of(keys::REMOVAL, &[inode]), store::encode(FIRST_TICK, &())),
        number => (keys::of(keys::ORPHAN, &[number]), store::encode(FIRST_TICK, &orphan)),
    })
}

fn link_of(key: &[u8], dentry: &DentryRow) -> Option<KeyValue> {
    let parent = keys::number(key, 0);
    let name = keys::name(key, 1);
    (dentry.node.is_none() && !name.ends_with(b"/"))
        .then(|| (keys::named(keys::LINK, &[dentry.inode, parent], name), store::encode(FIRST_TICK, &())))
}

/// The source's counters only rise, so the present ones are above all that a snapshot has.
fn head_of_clone(source: &Tree<'_>) -> TreeRow {
    let TreeRow { last_inode, last_orphan, has_quotas, hides_snapshots, .. } = source.head;
    let snapshots_changed = time::of_ms(source.now_ms);
    TreeRow {
        tick: FIRST_TICK.0,
        last_inode,
        last_orphan,
        has_quotas,
        hides_snapshots,
        snapshots_changed,
        ..TreeRow::default()
    }
}
