//! Reads a bucket for a backup, in pages of bounded work, and gives a restore the rows that a backup leaves out.
//!
//! A backup of a tree is addressed by paths. So a page has the names whose rows differ between two snapshots, and says where the
//! directories above them lie in both. Its changes can be made in any order. Orphans are left out.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use proto::counter::StoredCounter;
use proto::remote::archive::ArchivedRow;
use proto::remote::change::LackingEntries;
use proto::remote::query::{AskHistory, BackupDiff, FileChange, FilePage, InodePlace, PieceRange, VersionChange};
use proto::remote::replication::VersionPair;
use proto::rows::{BodyRow, ObjectRow};
use proto::tree::change::Dentry;
use proto::tree::errno::Errno;
use proto::tree::rows::{Attributes, DentryRow, InodeRef, InodeRow, Node, Piece, Usage};
use proto::version::NULL;
use types::ids::{BucketId, Tick};

use crate::inode::{Inode, ROOT};
use crate::row_diff::{Next, RowChange, RowDiff, Visit};
use crate::rows::Result;
use crate::store::{self, Tree};
use crate::{internal_snapshots, keys, mode, names, s3_rows, snapshot_scan, usage};

/// The row of an object with 10,000 parts has most of a MiB, so few are read ahead.
const ROWS_AT_ONCE: usize = 16;
/// A page ends once its rows have so many bytes.
const BYTES_MAX: usize = 1 << 20;
/// The first byte of a cursor that points into the hard links of one inode. It is followed by the length of a link's
/// key, that key, and the cursor of the diff.
const WITHIN_LINKS: u8 = 0xff;
const HISTORY_PAGE_MAX: usize = 256;

/// A page of the objects and old versions that differ. `cursor` is empty for the first.
pub fn versions(tree: &Tree<'_>, diff: BackupDiff, cursor: &[u8], budget: usize) -> Result<(Vec<VersionChange>, Next)> {
    let mut changes = Vec::new();
    let mut len_bytes = 0;
    let mut visit = |RowChange { key, before, after }| {
        len_bytes += key.len() + before.iter().chain(&after).map(Vec::len).sum::<usize>();
        let [before, after] = [before, after].map(|value| value.as_deref().map(unstamped));
        changes.push(VersionChange { key: key.into(), before, after });
        Ok(flow_at(len_bytes))
    };
    let next = page(tree, diff, &[keys::OBJECT, keys::OLD_VERSION], cursor, budget, &mut visit)?;
    Ok((changes, next))
}

/// Lists the versions of a key, newest first, in the newer state of the diff. That state may be the live bucket.
pub fn history(tree: &Tree<'_>, AskHistory { diff, key, below, max }: &AskHistory) -> Result<Vec<VersionPair>> {
    if diff.to != tree.head.tick {
        internal_snapshots::at(tree, diff.to())?;
    }
    let current = keys::named(keys::OBJECT, &[], key.as_bytes());
    let max = (*max as usize).min(HISTORY_PAGE_MAX);
    let old = |id: u64| s3_rows::key_of(&proto::keys::old_version(BucketId(0), key, id));
    let version_at = |tick: Tick, place: &[u8]| {
        tree.value_at_tick(tick, place)?.as_deref().map(store::decode::<ObjectRow>).transpose()
    };
    // The null version has a place of its own, whatever its number.
    let mut rows =
        Vec::from_iter(version_at(diff.to(), &current)?.into_iter().chain(version_at(diff.to(), &old(NULL))?));
    if *below > 1 {
        let prefix = s3_rows::key_of(&proto::keys::old_versions(BucketId(0), key));
        for (_, value) in tree.values_at_tick(diff.to(), &prefix, &old(below - 1), max)? {
            rows.push(store::decode(&value)?);
        }
    }
    rows.retain(|row| row.version < *below);
    rows.sort_by_key(|row| std::cmp::Reverse(row.version));
    let brief = |row: ObjectRow| ObjectRow { body: BodyRow::default(), parts: Vec::new(), ..row };
    let pair = |row: ObjectRow| {
        let mut before = None;
        for place in [&current, &old(row.id())].into_iter().filter(|_| diff.from != 0) {
            before = before.or(version_at(diff.from(), place)?.filter(|before| before.version == row.version));
        }
        Ok(VersionPair { row: brief(row), before: before.map(brief) })
    };
    rows.into_iter().take(max).map(pair).collect()
}

/// A page of the names in a tree that differ.
pub fn files(tree: &Tree<'_>, diff: BackupDiff, cursor: &[u8], budget: usize) -> Result<(FilePage, Next)> {
    let mut reader = FileReader { tree, diff, changes: Vec::new(), len_bytes: 0, next_link: None };
    if diff.from == 0 && cursor.is_empty() {
        reader.add(InodePlace { inode: ROOT, ..InodePlace::default() }, None)?;
    }
    let tables = if diff.from == 0 { [keys::DENTRY, keys::REMOVAL] } else { [keys::INODE, keys::DENTRY] };
    let mut next = match cursor {
        [WITHIN_LINKS, high, low, rest @ ..] => {
            let (link, behind) = rest
                .split_at_checked(u16::from_be_bytes([*high, *low]).into())
                .filter(|(link, _)| link.len() > 17)
                .ok_or(Errno::Stale)?;
            let inode = keys::number(link, 0);
            let row = tree.value_at_tick(diff.to(), &keys::of(keys::INODE, &[inode]))?.ok_or(Errno::Stale)?;
            reader.add_old_names(inode, &store::decode(&row)?, link)?;
            Some(behind.to_vec())
        }
        _ => page(tree, diff, &tables, cursor, budget, &mut |change| {
            reader.visit(change)?;
            Ok(flow_at(reader.len_bytes))
        })?,
    };
    if let Some(link) = &reader.next_link {
        next = next.map(|behind| [&[WITHIN_LINKS][..], &(link.len() as u16).to_be_bytes(), link, &behind].concat());
    }
    let changes = reader.changes;
    let places = places_above(tree, diff.to(), changes.iter().map(|change| change.place.parent))?;
    let written = changes.iter().filter(|change| !change.rows.is_empty()).map(|change| &change.place);
    let former_places = match diff.from() {
        Tick::NONE => Vec::new(),
        from => places_above(tree, from, written.chain(&places).map(|place| place.inode))?,
    };
    Ok((FilePage { changes, places, former_places }, next))
}

/// A page of a file's pieces in the newer snapshot.
pub fn pieces(
    tree: &Tree<'_>,
    diff: BackupDiff,
    inode: u64,
    cursor: &[u8],
    max: usize,
) -> Result<(Vec<PieceRange>, Next)> {
    internal_snapshots::at(tree, diff.to())?;
    let prefix = keys::of(keys::PIECE, &[inode]);
    let rows = tree.values_at_tick(diff.to(), &prefix, cursor.max(&prefix), max)?;
    let range = |value: &[u8]| {
        let Piece { start, len, .. } = store::decode(value)?;
        Ok(PieceRange { start, end: start + len, is_new: diff.from == 0 || store::since(value) > diff.from() })
    };
    let ranges = rows.iter().map(|(_, value)| range(value)).collect::<Result<_>>()?;
    Ok((ranges, rows.get(max - 1).map(|(key, _)| keys::after(key))))
}

/// What the rows of a name say about its inode.
pub struct ArchivedFile {
    pub node: Node,
    /// The inode's usage is counted under this name. Of all its hard links, only this one restores its rows and bytes.
    pub is_main_name: bool,
    /// The directory that has this name; `None` for a top directory.
    pub directory: Option<u64>,
}

impl ArchivedFile {
    /// `None` if the rows are malformed.
    pub fn of(rows: &[ArchivedRow]) -> Option<ArchivedFile> {
        let of_table = |table: u8| rows.iter().find(|row| keys::table(&row.key) == table);
        let InodeRow { parent, name, node } = proto::decode(&of_table(keys::INODE)?.value).ok()?;
        let Some(dentry) = of_table(keys::DENTRY) else {
            return Some(ArchivedFile { node: *node?, is_main_name: true, directory: None });
        };
        let node = *node.or(proto::decode::<DentryRow>(&dentry.value).ok()?.node)?;
        let is_main_name = dentry.key == keys::dentry(parent, &name, node.attributes.mode);
        Some(ArchivedFile { node, is_main_name, directory: Some(place_of_dentry(&dentry.key).0) })
    }

    /// What this name adds to the usage of its directory.
    pub fn usage(&self) -> Usage {
        if self.is_main_name { usage::weight_of(&self.node) } else { Usage::default() }
    }

    /// The rows that a restore writes for the name, but for its pieces.
    pub fn rows_to_restore(&self, inode: u64, mut rows: Vec<ArchivedRow>) -> Vec<ArchivedRow> {
        let kind = self.node.attributes.mode & mode::KIND;
        let mut derived = Vec::new();
        match rows.iter().find(|row| keys::table(&row.key) == keys::DENTRY) {
            Some(ArchivedRow { key, value }) => {
                let (parent, name) = place_of_dentry(key);
                derived.push((keys::cookie(parent, name), proto::encode(&InodeRef { inode, kind })));
                let is_embedded = proto::decode::<DentryRow>(value).is_ok_and(|dentry| dentry.node.is_some());
                if !is_embedded && kind != mode::DIRECTORY {
                    derived.push((keys::named(keys::LINK, &[inode, parent], name), Vec::new()));
                }
            }
            None if inode != ROOT => derived.push((keys::of(keys::REMOVAL, &[inode]), Vec::new())),
            None => {}
        }
        rows.retain(|row| self.is_main_name || keys::table(&row.key) == keys::DENTRY);
        rows.extend(derived.into_iter().map(|(key, value)| ArchivedRow { key: key.into(), value: value.into() }));
        rows
    }
}

/// Removes all names of an inode whose content a restore has not found.
pub fn omit(tree: &mut Tree<'_>, inode: u64) -> Result<()> {
    while let Some(found) = Inode::try_load(tree, inode)?.filter(|found| found.parent != 0) {
        names::unlink(tree, &Dentry::new(found.parent, &found.name), found)?;
    }
    Ok(())
}

/// Takes the entries that a restore has not found out of the counts of their directory and of those above it.
pub fn discount(tree: &mut Tree<'_>, lacking: &LackingEntries) -> Result<()> {
    let mut inode = Inode::load(tree, lacking.directory)?;
    let directory = inode.node.directory.as_mut().ok_or(Errno::Io)?;
    directory.entries = tree.rows.lowered(StoredCounter::DirectoryEntries, directory.entries, lacking.entry_count);
    let links = &mut inode.node.attributes.links;
    *links = tree.rows.lowered(StoredCounter::Subdirectories, (*links).into(), lacking.subdirectory_count) as u32;
    inode.save(tree)?;
    usage::charge(tree, inode, usage::negated(lacking.usage))
}

/// Sets a file's link count to the number of names that a restore has found. If the restore lacks the file's rows, the
/// names are removed.
pub fn count_names(tree: &mut Tree<'_>, inode: u64) -> Result<()> {
    let links = tree.first::<()>(&keys::of(keys::LINK, &[inode]), usize::MAX)?;
    if let Some(mut found) = Inode::try_load(tree, inode)? {
        found.node.attributes.links = links.len().max(1) as u32;
        return found.save(tree);
    }
    // An empty file takes the place of the missing inode, so that the counts of its directories stay right.
    let attributes = Attributes { mode: mode::FILE, links: links.len() as u32, ..Attributes::default() };
    let stand_in = InodeRow { node: Some(Box::new(Node { attributes, ..Node::default() })), ..InodeRow::default() };
    for (index, link) in links.iter().enumerate() {
        if index == 0 {
            tree.put(&keys::of(keys::INODE, &[inode]), &stand_in)?;
        }
        let found = Inode::load(tree, inode)?;
        names::unlink(tree, &Dentry::new(keys::number(&link.key, 1), keys::name(&link.key, 2)), found)?;
    }
    Ok(())
}

fn page(
    tree: &Tree<'_>,
    diff: BackupDiff,
    tables: &[u8],
    cursor: &[u8],
    budget: usize,
    visit: &mut Visit<'_>,
) -> Result<Next> {
    internal_snapshots::at(tree, diff.to())?;
    if diff.from != 0 {
        let older = internal_snapshots::at(tree, diff.from())?;
        return RowDiff { tree, older: &older, newer_tick: diff.to(), tables }.page(cursor, budget, visit);
    }
    let mut next = Some(cursor.to_vec());
    for _ in 0..budget.div_ceil(ROWS_AT_ONCE) {
        let Some(from) = &next else { break };
        let found = snapshot_scan::page(tree, diff.to(), tables, from, ROWS_AT_ONCE)?;
        for (key, value) in found.rows {
            let behind = keys::after(&key);
            if visit(RowChange { key, before: None, after: Some(value) })?.is_break() {
                return Ok(Some(behind));
            }
        }
        next = found.next;
    }
    Ok(next)
}

fn flow_at(len_bytes: usize) -> ControlFlow<()> {
    if len_bytes < BYTES_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}

fn unstamped(value: &[u8]) -> Bytes {
    Bytes::copy_from_slice(store::unstamped(value))
}

fn place_of_dentry(key: &[u8]) -> (u64, &[u8]) {
    let name = keys::name(key, 1);
    (keys::number(key, 0), name.strip_suffix(b"/").unwrap_or(name))
}

/// Whether it is the root, or a removed directory that is still being emptied.
fn is_top(row: &InodeRow) -> bool {
    row.parent == 0 && row.node.as_ref().is_some_and(|node| node.attributes.orphan == 0)
}

/// Returns the locations of these inodes and of all directories above them, as far as they have one in the snapshot.
fn places_above(tree: &Tree<'_>, tick: Tick, inodes: impl Iterator<Item = u64>) -> Result<Vec<InodePlace>> {
    let mut places = BTreeMap::new();
    for mut inode in inodes {
        while inode != 0 && !places.contains_key(&inode) {
            let value = tree.value_at_tick(tick, &keys::of(keys::INODE, &[inode]))?;
            let row = value.map(|value| store::decode::<InodeRow>(&value)).transpose()?;
            let Some(InodeRow { parent, name, .. }) = row.filter(|row| row.parent != 0 || is_top(row)) else { break };
            places.insert(inode, InodePlace { inode, parent, name });
            inode = parent;
        }
    }
    Ok(places.into_values().collect())
}

struct FileReader<'a, 'rows> {
    tree: &'a Tree<'rows>,
    diff: BackupDiff,
    changes: Vec<FileChange>,
    len_bytes: usize,
    /// The key of the first name of an inode that the page had no room for.
    next_link: Option<Vec<u8>>,
}

impl FileReader<'_, '_> {
    fn visit(&mut self, RowChange { key, before, after }: RowChange) -> Result<()> {
        let top = InodePlace { inode: keys::number(&key, 0), ..InodePlace::default() };
        match keys::table(&key) {
            keys::DENTRY => {
                let DentryRow { inode, .. } = store::decode(after.as_ref().or(before.as_ref()).ok_or(Errno::Io)?)?;
                let (parent, name) = place_of_dentry(&key);
                let place = InodePlace { inode, parent, name: Bytes::copy_from_slice(name) };
                match after {
                    Some(value) => self.add(place, Some((key, value)))?,
                    None => self.changes.push(FileChange { place, rows: Vec::new() }),
                }
            }
            keys::REMOVAL => self.add(top, None)?,
            _ => {
                let [before, after] = [before, after].map(|value| value.map(|value| store::decode::<InodeRow>(&value)));
                match (before.transpose()?, after.transpose()?) {
                    (_, Some(row)) if is_top(&row) => self.add(top, None)?,
                    (Some(row), _) if is_top(&row) => self.changes.push(FileChange { place: top, rows: Vec::new() }),
                    (_, Some(row)) if row.parent != 0 => self.add_old_names(top.inode, &row, &[])?,
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Adds those names of a changed inode whose dentries are not in the diff themselves.
    fn add_old_names(&mut self, inode: u64, row: &InodeRow, from: &[u8]) -> Result<()> {
        let mode = row.node.as_ref().map_or(mode::FILE, |node| node.attributes.mode);
        let prefix = keys::of(keys::LINK, &[inode]);
        let links = match row.node.is_some() && !mode::is_directory(mode) {
            true => self.tree.values_at_tick(self.diff.to(), &prefix, from.max(&prefix), usize::MAX)?,
            false => Vec::new(),
        };
        let mut names: Vec<(u64, &[u8])> =
            links.iter().map(|(key, _)| (keys::number(key, 1), keys::name(key, 2))).collect();
        if names.is_empty() {
            names.push((row.parent, &row.name));
        }
        for (index, (parent, name)) in names.into_iter().enumerate() {
            if index > 0 && self.len_bytes >= BYTES_MAX {
                self.next_link = Some(links[index].0.clone());
                break;
            }
            let key = keys::dentry(parent, name, mode);
            let [before, after] = [self.diff.from(), self.diff.to()].map(|tick| self.tree.value_at_tick(tick, &key));
            if let (Some(before), Some(after)) = (before?, after?)
                && store::unstamped(&before) == store::unstamped(&after)
            {
                self.add(InodePlace { inode, parent, name: Bytes::copy_from_slice(name) }, Some((key, after)))?;
            }
        }
        Ok(())
    }

    fn add(&mut self, place: InodePlace, dentry: Option<(Vec<u8>, Vec<u8>)>) -> Result<()> {
        let tree = self.tree;
        let tick = self.diff.to();
        let archived = |(key, value): (Vec<u8>, Vec<u8>)| ArchivedRow { key: key.into(), value: unstamped(&value) };
        let row_in = |table: u8| -> Result<ArchivedRow> {
            let key = keys::of(table, &[place.inode]);
            let value = tree.value_at_tick(tick, &key)?.ok_or(Errno::Io)?;
            Ok(archived((key, value)))
        };
        let mut rows = vec![row_in(keys::INODE)?];
        rows.extend(dentry.map(archived));
        let node = ArchivedFile::of(&rows).ok_or(Errno::Io)?.node;
        if node.has_parts {
            rows.push(row_in(keys::PARTS)?);
        }
        if node.xattr_name_bytes > 0 {
            let prefix = keys::of(keys::XATTR, &[place.inode]);
            rows.extend(tree.values_at_tick(tick, &prefix, &prefix, usize::MAX)?.into_iter().map(archived));
        }
        self.len_bytes += rows.iter().map(|row| row.key.len() + row.value.len()).sum::<usize>();
        self.changes.push(FileChange { place, rows });
        Ok(())
    }
}
