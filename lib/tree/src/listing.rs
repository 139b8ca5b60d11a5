//! S3's listing of a tree: a depth-first walk, which meets keys in S3's order.
//!
//! Regular files, folder markers and empty directories are keys. Names that are not UTF-8 and paths longer than a key are left out.

use std::collections::VecDeque;

use proto::ask::ObjectListing;
use proto::query::{AskObjects, ListedObject};
use proto::tree::rows::DentryRow;
use types::names::KEY_LEN_MAX;

use crate::inode::{self, Inode, SNAP_DIRECTORY};
use crate::rows::Result;
use crate::store::Tree;
use crate::{directory, keys, mode, objects};

const PAGE_MAX: usize = 1000;
/// Dentries that one scan reads.
const SCAN: usize = 128;

/// A page of keys and common prefixes.
pub fn list(tree: &Tree<'_>, ask: &AskObjects) -> Result<ObjectListing> {
    let mut page = Page { ask, listing: ObjectListing::default() };
    let path = &ask.prefix[..ask.prefix.rfind('/').map_or(0, |slash| slash + 1)];
    let is_listed = ask.max > 0 && objects::is_in_place(tree, path)?;
    let Some(top) = objects::resolve(tree, path)?.filter(|_| is_listed) else { return Ok(page.listing) };
    let is_key = !top.has_entries() || objects::is_folder_marker(&top);
    if !path.is_empty() && path == ask.prefix && is_key && top.at() != SNAP_DIRECTORY {
        page.add(path, &top);
    }
    let mut stack = Vec::from_iter(Cursor::open(tree, ask, path, &top)?);
    while !page.listing.truncated
        && let Some(cursor) = stack.last_mut()
    {
        let Some((name, dentry)) = cursor.next(tree)? else {
            stack.pop();
            continue;
        };
        let Ok(key) = str::from_utf8(&name).map(|name| format!("{}{name}", cursor.path)) else { continue };
        let inode = Inode::of_dentry(tree, cursor.directory, &name, dentry)?;
        let is_served = inode.is_directory() && !inode.node.attributes.is_lost_and_found || mode::is_file(inode.mode());
        if key.len() > KEY_LEN_MAX || !is_served {
            continue;
        }
        let common = ask.common_prefix(&key);
        // If the marker is inside a directory, its common prefix counts only if a key follows the marker.
        if inode.has_entries() && common.is_none_or(|common| ask.after != common && ask.after.starts_with(&key)) {
            if objects::is_folder_marker(&inode) {
                page.add(&key, &inode);
            }
            stack.extend(Cursor::open(tree, ask, &key, &inode)?);
            continue;
        }
        page.add(&key, &inode);
        if let Some(common) = common.filter(|common| key > ask.after || *common == ask.after) {
            while stack.pop_if(|cursor| cursor.path.starts_with(common)).is_some() {}
            if let Some(cursor) = stack.last_mut() {
                cursor.skip(common);
            }
        }
    }
    Ok(page.listing)
}

struct Page<'a> {
    ask: &'a AskObjects,
    listing: ObjectListing,
}

impl Page<'_> {
    /// Adds a key or its common prefix, if it comes after the marker and there is room.
    fn add(&mut self, key: &str, inode: &Inode) {
        let listing = &mut self.listing;
        let common = self.ask.common_prefix(key);
        if key <= self.ask.after.as_str() || common == Some(&self.ask.after) {
            return;
        }
        if listing.listed.len() + listing.prefixes.len() == (self.ask.max as usize).min(PAGE_MAX) {
            listing.truncated = true;
            return;
        }
        common.unwrap_or(key).clone_into(&mut listing.next_after);
        if let Some(common) = common {
            return listing.prefixes.push(common.to_owned());
        }
        let row = objects::summary(inode);
        listing.listed.push(ListedObject {
            key: key.to_owned(),
            size: row.size,
            modified_ms: row.modified_ms,
            etag: row.meta.etag,
            owner: row.meta.owner,
            storage_class: row.meta.storage_class,
            checksum_kinds: row.meta.checksums.into_iter().map(|pair| pair.name).collect(),
            checksum_type: row.meta.checksum_type,
        });
    }
}

/// A position in one directory. Names of subdirectories end with a slash.
struct Cursor {
    directory: u64,
    path: String,
    /// Only names that begin with this.
    prefix: Vec<u8>,
    buffered: VecDeque<(Vec<u8>, DentryRow)>,
    /// The name at which the next scan begins; `None` after the last.
    from: Option<Vec<u8>>,
}

impl Cursor {
    /// Begins at the marker. `None` if the whole directory comes before it.
    fn open(tree: &Tree<'_>, ask: &AskObjects, path: &str, directory: &Inode) -> Result<Option<Cursor>> {
        let from = match ask.after.strip_prefix(path) {
            Some(rest) => rest.split_inclusive('/').next().unwrap_or_default().as_bytes().to_vec(),
            None if ask.after.as_str() < path => Vec::new(),
            None => return Ok(None),
        };
        let prefix = ask.prefix.strip_prefix(path).unwrap_or_default().as_bytes().to_vec();
        let path = path.to_owned();
        if directory.at() != SNAP_DIRECTORY {
            return Ok(Some(Cursor {
                directory: directory.number(),
                path,
                prefix,
                buffered: VecDeque::new(),
                from: Some(from),
            }));
        }
        let mut snapshots = Vec::new();
        let live_path = path.strip_suffix(".snap/").unwrap_or(&path);
        for entry in directory::snapshots_of(tree, directory.parent)? {
            let name = [&entry.name[..], b"/"].concat();
            if name.starts_with(&prefix) && name >= from && objects::had_path(tree, entry.inode, live_path)? {
                snapshots.push((name, DentryRow { inode: entry.inode, node: None }));
            }
        }
        snapshots.sort_by(|one, other| one.0.cmp(&other.0));
        Ok(Some(Cursor { directory: directory.parent, path, prefix, buffered: snapshots.into(), from: None }))
    }

    fn next(&mut self, tree: &Tree<'_>) -> Result<Option<(Vec<u8>, DentryRow)>> {
        if self.buffered.is_empty()
            && let Some(from) = self.from.take()
        {
            let (at, number) = inode::split(self.directory);
            let [prefix, from] = [&self.prefix, &from].map(|name| keys::named(keys::DENTRY, &[number], name));
            let rows = tree.scan::<DentryRow>(at, &prefix, &from, SCAN)?;
            self.buffered = rows.into_iter().map(|found| (keys::name(&found.key, 1).to_vec(), found.row)).collect();
            self.from = self.buffered.get(SCAN - 1).map(|(name, _)| keys::after(name));
        }
        Ok(self.buffered.pop_front())
    }

    /// Jumps over the names under a common prefix.
    fn skip(&mut self, common: &str) {
        let names = &common.as_bytes()[self.path.len()..];
        while self.buffered.pop_front_if(|(name, _)| name.starts_with(names)).is_some() {}
        if self.from.as_ref().is_some_and(|from| from.starts_with(names)) {
            self.from = proto::keys::after_prefix(names);
        }
    }
}
