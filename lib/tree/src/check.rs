//! The consistency check of a tree, for `bixi fsck`. It changes nothing.
//!
//! Each row is compared with the rows that it refers to, so memory does not grow with the number of inodes. A directory's usage
//! is recounted from its entries and the stored usage of its subdirectories; if that is right for every directory, all totals
//! are. Old rows that only snapshots see are measured but not checked.

use std::collections::BTreeSet;

use proto::Encodable;
use proto::rows::BlobRow;
use proto::tree::errno::Errno;
use proto::tree::query::CheckReport;
use proto::tree::rows::{
    DentryRow, Directory, InodeRef, InodeRow, MountRow, OldRow, OrphanRow, Piece, Quota, TreeRow, Usage,
};

use crate::inode::{Inode, ROOT};
use crate::rows::Result;
use crate::store::decode;
use crate::{keys, mode, usage};

/// Problems beyond these are only counted.
const PROBLEMS_MAX: usize = 100;
/// What a row takes in a Raft snapshot beside its own key and value: the tree's prefix and two lengths.
const ROW_OVERHEAD_BYTES: usize = proto::keys::TREE_PREFIX_LEN + 8;

/// Takes a key and its value.
pub type VisitRow<'a> = dyn FnMut(&[u8], &[u8]) -> Result<()> + 'a;

/// The rows of a tree at one instant, and the blobs and sessions they refer to.
pub trait FrozenRows {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>>;
    /// Visits the rows whose keys begin with `prefix`, in order.
    fn scan(&self, prefix: &[u8], visit: &mut VisitRow<'_>) -> Result<()>;
    /// Whether a session has begun and not ended.
    fn is_session_alive(&self, session: u64) -> Result<bool>;
    /// Whether an NFS client has stored an open of this file.
    fn is_open_by_nfs(&self, _inode: u64) -> Result<bool> {
        Ok(false)
    }
    /// The row of a blob; an empty one if it does not exist.
    fn blob(&self, blob: u64) -> Result<BlobRow>;
}

/// Checks a whole tree. Fails if a row cannot be read or decoded.
pub fn run(rows: &dyn FrozenRows) -> Result<CheckReport> {
    let head = decode(&rows.get(&[keys::HEAD])?.ok_or(Errno::Stale)?)?;
    let mut check =
        TreeCheck { rows, head, half_purged: BTreeSet::new(), snapshot_bytes: 0, report: CheckReport::default() };
    check.expect(check.load(ROOT)?.is_some(), ROOT, "is the root and does not exist");
    check.orphans()?;
    rows.scan(&[], &mut |key, value| check.row(key, value))?;
    check.compare(ROOT, "the bytes of snapshots", check.head.snapshot_bytes, check.snapshot_bytes);
    Ok(check.report)
}

struct TreeCheck<'a> {
    rows: &'a dyn FrozenRows,
    head: TreeRow,
    /// Orphans whose inode is gone while pieces are left. A purge leaves one at a time.
    half_purged: BTreeSet<u64>,
    /// The sum over old rows and orphans.
    snapshot_bytes: u64,
    report: CheckReport,
}

impl TreeCheck<'_> {
    fn orphans(&mut self) -> Result<()> {
        let rows = self.rows;
        let mut passed = u64::MAX;
        let mut open = BTreeSet::new();
        rows.scan(&[keys::MOUNT], &mut |key, value| {
            if rows.is_session_alive(keys::number(key, 0))? {
                let mount: MountRow = decode(value)?;
                passed = passed.min(mount.orphans_upto);
                open.extend(mount.open_orphans);
            }
            Ok(())
        })?;
        rows.scan(&[keys::ORPHAN], &mut |key, value| {
            let number = keys::number(key, 0);
            let inode = decode::<OrphanRow>(value)?.inode;
            let is_queued = self.head.purged_orphan < number && number <= self.head.last_orphan;
            self.expect(is_queued, inode, "is an orphan that no purge will reach");
            self.report.unheld_orphans +=
                u64::from(number <= passed && !open.contains(&inode) && !rows.is_open_by_nfs(inode)?);
            match self.load(inode)? {
                Some(orphan) => self.expect(orphan.parent == 0, inode, "has a name and is listed as an orphan"),
                None => _ = self.half_purged.insert(inode),
            }
            Ok(())
        })
    }

    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.report.metadata_bytes += (key.len() + value.len() + ROW_OVERHEAD_BYTES) as u64;
        let number = keys::number(key, 0);
        match key.first().copied().unwrap_or_default() {
            keys::INODE => self.inode(number)?,
            keys::DENTRY => self.dentry(key, &decode(value)?)?,
            keys::COOKIE => {
                let InodeRef { inode, kind } = decode(value)?;
                let is_named = self.is_named(inode, number, keys::name(key, 2), kind)?;
                self.expect(is_named, inode, "is in the readdir index under a name that it does not have");
            }
            keys::LINK => {
                let is_named = self.is_named(number, keys::number(key, 1), keys::name(key, 2), mode::FILE)?;
                self.expect(is_named, number, "has a link without an entry");
            }
            keys::OLD_BY_TICK => self.add_snapshot_bytes(decode::<OldRow>(value)?.snapshot_bytes),
            keys::ORPHAN => self.add_snapshot_bytes(decode::<OrphanRow>(value)?.snapshot_bytes),
            keys::PIECE if self.half_purged.contains(&number) => {}
            keys::PIECE | keys::XATTR | keys::PARTS | keys::LOCKS | keys::REMOVAL => {
                self.expect(self.has(&keys::of(keys::INODE, &[number]))?, number, "does not exist but has rows");
            }
            _ => {}
        }
        Ok(())
    }

    fn add_snapshot_bytes(&mut self, bytes: u64) {
        self.snapshot_bytes = self.snapshot_bytes.saturating_add(bytes);
    }

    fn dentry(&mut self, key: &[u8], dentry: &DentryRow) -> Result<()> {
        let parent = keys::number(key, 0);
        let name = name_of(key);
        let number = dentry.inode;
        let has_directory = self.load(parent)?.is_some_and(|parent| parent.is_directory());
        self.expect(has_directory, parent, "has an entry but is no directory");
        let indexed = self.get::<InodeRef>(&keys::cookie(parent, name))?;
        self.expect(indexed.is_some_and(|row| row.inode == number), number, "is missing from the readdir index");
        let Some(inode) = self.load(number)? else {
            self.problem(number, &format!("does not exist but is \"{}\" in directory {parent}", name.escape_ascii()));
            return Ok(());
        };
        let is_known = if inode.is_embedded || inode.is_directory() {
            counts_at(&inode, key)
        } else {
            self.has(&keys::named(keys::LINK, &[number, parent], name))?
        };
        self.expect(is_known, number, "has an entry that is none of its links");
        Ok(())
    }

    fn inode(&mut self, number: u64) -> Result<()> {
        let Some(inode) = self.load(number)? else {
            self.problem(number, "has lost the entry that holds its attributes");
            return Ok(());
        };
        self.compare(number, "the number", inode.number(), number);
        self.expect(number <= self.head.last_inode, number, "has a number that will be given out again");
        if inode.parent != 0 {
            self.expect(self.is_named(number, inode.parent, &inode.name, inode.mode())?, number, "has no entry");
        } else if number != ROOT {
            let orphan = self.get::<OrphanRow>(&keys::of(keys::ORPHAN, &[inode.node.attributes.orphan]))?;
            let is_listed = orphan.is_some_and(|row| row.inode == number) || self.has(&inode.key(keys::REMOVAL))?;
            self.expect(is_listed, number, "has no name and is not listed as an orphan");
        }
        match inode.node.directory {
            Some(directory) => self.directory(&inode, directory),
            None => self.file(&inode),
        }
    }

    fn directory(&mut self, inode: &Inode, stored: Directory) -> Result<()> {
        let number = inode.number();
        let mut entries = 0;
        let mut links = 2;
        let mut usage = Usage::default();
        self.rows.scan(&inode.key(keys::DENTRY), &mut |key, value| {
            entries += 1;
            if let Some(child) = self.load(decode::<DentryRow>(value)?.inode)?.filter(|child| counts_at(child, key)) {
                let weight = usage::weight(&child);
                links += u32::from(child.is_directory());
                usage.bytes = usage.bytes.saturating_add(weight.bytes);
                usage.files = usage.files.saturating_add(weight.files);
                usage.directories = usage.directories.saturating_add(weight.directories);
                usage.hole_bytes = usage.hole_bytes.saturating_add(weight.hole_bytes);
            }
            Ok(())
        })?;
        let is_removed = inode.parent == 0 && number != ROOT;
        self.compare(number, "the link count", inode.node.attributes.links, if is_removed { 0 } else { links });
        self.compare(number, "the entry count", stored.entries, entries);
        self.compare(number, "the usage", stored.usage, usage);
        self.expect(!self.has_cycle_above(inode)?, number, "is in or below a cycle of directories");
        self.quota(number, stored.quota, usage);
        Ok(())
    }

    /// Usage above a quota is no damage: an operator may set a quota below it.
    fn quota(&mut self, inode: u64, quota: Quota, usage: Usage) {
        self.expect(
            self.head.has_quotas || quota == Quota::default(),
            inode,
            "has a quota that mounts are not told of",
        );
        let limits = [(quota.bytes, usage.bytes), (quota.inodes, usage.files.saturating_add(usage.directories))];
        self.report.over_quota += u64::from(limits.iter().any(|(limit, used)| (1..*used as u64).contains(limit)));
    }

    fn file(&mut self, inode: &Inode) -> Result<()> {
        let rows = self.rows;
        let number = inode.number();
        let attributes = inode.node.attributes;
        let mut links = u32::from(inode.is_embedded);
        let mut end = 0;
        let mut stored_bytes = 0_u64;
        rows.scan(&inode.key(keys::LINK), &mut |_, _| {
            links += 1;
            Ok(())
        })?;
        rows.scan(&inode.key(keys::PIECE), &mut |_, value| {
            let piece: Piece = decode(value)?;
            self.expect(end <= piece.start, number, "has pieces that overlap");
            self.compare(number, "a piece of length", piece.len, self.bytes_behind(&piece)?);
            (end, stored_bytes) = (piece.start.saturating_add(piece.len), stored_bytes.saturating_add(piece.len));
            Ok(())
        })?;
        self.compare(number, "the link count", attributes.links, links);
        self.compare(number, "the stored bytes", attributes.stored_bytes, stored_bytes);
        self.expect(end <= attributes.size, number, "has a piece beyond its size");
        Ok(())
    }

    fn bytes_behind(&self, piece: &Piece) -> Result<u64> {
        if piece.blob == 0 {
            return Ok(piece.inline.len() as u64);
        }
        let blob = self.rows.blob(piece.blob)?;
        if let Some(place) = blob.cold_place() {
            return Ok(place.locate(piece.in_blob()).map_or(0, |_| piece.len));
        }
        Ok(blob.extents.iter().filter_map(|extent| extent.slice(piece.in_blob())).map(|part| part.len).sum())
    }

    fn has_cycle_above(&self, inode: &Inode) -> Result<bool> {
        let mut seen = BTreeSet::new();
        let mut next = inode.parent;
        while next != 0 && seen.insert(next) {
            next = self.load(next)?.map_or(0, |above| above.parent);
        }
        Ok(next != 0)
    }

    /// Loads an inode. Unlike normal operations, it treats an inode whose attributes are missing as absent.
    fn load(&self, number: u64) -> Result<Option<Inode>> {
        let Some(InodeRow { parent, name, mut node }) = self.get(&keys::of(keys::INODE, &[number]))? else {
            return Ok(None);
        };
        let is_embedded = node.is_none();
        if is_embedded {
            node = self.get::<DentryRow>(&keys::dentry(parent, &name, mode::FILE))?.and_then(|dentry| dentry.node);
        }
        Ok(node.map(|node| Inode { parent, name, node, is_embedded }))
    }

    fn is_named(&self, inode: u64, parent: u64, name: &[u8], mode: u32) -> Result<bool> {
        Ok(self.get::<DentryRow>(&keys::dentry(parent, name, mode))?.is_some_and(|dentry| dentry.inode == inode))
    }

    fn get<M: Encodable>(&self, key: &[u8]) -> Result<Option<M>> {
        self.rows.get(key)?.map(|value| decode(&value)).transpose()
    }

    fn has(&self, key: &[u8]) -> Result<bool> {
        Ok(self.rows.get(key)?.is_some())
    }

    fn compare<T: PartialEq + std::fmt::Debug>(&mut self, inode: u64, what: &str, stored: T, counted: T) {
        if stored != counted {
            self.problem(inode, &format!("records {what} {stored:?}; the check finds {counted:?}"));
        }
    }

    fn expect(&mut self, is_sound: bool, inode: u64, otherwise: &str) {
        if !is_sound {
            self.problem(inode, otherwise);
        }
    }

    fn problem(&mut self, inode: u64, what: &str) {
        self.report.problem_count += 1;
        if self.report.problems.len() < PROBLEMS_MAX {
            self.report.problems.push(format!("inode {inode} {what}"));
        }
    }
}

fn name_of(dentry_key: &[u8]) -> &[u8] {
    let name = keys::name(dentry_key, 1);
    name.strip_suffix(b"/").unwrap_or(name)
}

/// Whether this is the entry under which the inode counts towards usage.
fn counts_at(inode: &Inode, dentry_key: &[u8]) -> bool {
    keys::dentry(inode.parent, &inode.name, inode.mode()) == dentry_key
}

#[cfg(test)]
mod tests;
