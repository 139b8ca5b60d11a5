//! Finds the paths of the inodes that refused changes name.
//!
//! The cache has gone with the lease, so names come from those changes themselves, or from the leader.

use std::collections::{BTreeMap, BTreeSet};

use proto::tree::change::{Dentry, Rename, RenameMode};
use proto::tree::errno::Errno;
use proto::tree::query::{AskEntries, AskInode, Question};
use tree::inode::ROOT;

use crate::trees::{Result, TreeClient};

/// A name is searched for in this many pages of its directory, of this many entries.
const PAGES_MAX: usize = 100;
const PAGE_ENTRIES: u32 = 1000;

pub(super) struct Paths {
    /// The client through which names are looked up. It becomes `None` once the leader has failed to answer.
    tree: Option<TreeClient>,
    /// The inodes that the changes write, each with the directory in which the mount knew it. Their names are kept when a search
    /// passes them, so that it need not be repeated for each.
    written: BTreeMap<u64, u64>,
    names: BTreeMap<u64, Dentry>,
    /// Inodes that the changes have removed or replaced. They keep their last name.
    removed: BTreeSet<u64>,
}

impl Paths {
    /// Looks up the names that the written inodes had before the changes.
    pub async fn before(tree: &TreeClient, written: BTreeMap<u64, u64>) -> Paths {
        let mut paths = Paths {
            tree: Some(tree.clone()),
            written: written.clone(),
            names: BTreeMap::new(),
            removed: BTreeSet::new(),
        };
        for inode in written.into_keys() {
            paths.chain(inode).await;
        }
        paths
    }

    pub fn create(&mut self, inode: u64, at: &Dentry) {
        self.names.insert(inode, at.clone());
    }

    pub fn remove(&mut self, at: &Dentry) {
        self.removed.extend(self.inode_at(at));
    }

    pub fn rename(&mut self, rename: &Rename) {
        let moved = self.inode_at(&rename.from);
        match self.inode_at(&rename.to) {
            Some(other) if rename.mode() == RenameMode::Exchange => self.create(other, &rename.from),
            replaced => self.removed.extend(replaced),
        }
        self.names.extend(moved.map(|inode| (inode, rename.to.clone())));
    }

    pub fn is_removed(&self, inode: u64) -> bool {
        self.removed.contains(&inode)
    }

    /// The directories above an inode, from the top down and without the root, and then the inode itself.
    pub async fn chain(&mut self, mut inode: u64) -> Vec<(u64, Dentry)> {
        let mut chain: Vec<(u64, Dentry)> = Vec::new();
        // Names from different moments can form a cycle.
        while inode != ROOT && chain.iter().all(|(below, _)| *below != inode) {
            let at = self.name(inode).await;
            chain.push((std::mem::replace(&mut inode, at.parent), at));
        }
        chain.reverse();
        chain
    }

    /// The path of a directory entry, in quotes.
    pub async fn of_name(&mut self, at: &Dentry) -> String {
        quoted(self.chain(at.parent).await.iter().map(|(_, above)| above).chain([at]))
    }

    /// The path of an inode, in quotes.
    pub async fn of_inode(&mut self, inode: u64) -> String {
        quoted(self.chain(inode).await.iter().map(|(_, at)| at))
    }

    fn inode_at(&self, at: &Dentry) -> Option<u64> {
        self.names.iter().find(|(inode, name)| *name == at && !self.is_removed(**inode)).map(|(inode, _)| *inode)
    }

    /// An inode whose name is not found, because another client has removed it, is named by its number.
    async fn name(&mut self, inode: u64) -> Dentry {
        if !self.names.contains_key(&inode) && self.search(inode).await == Err(Errno::Io) {
            self.tree = None;
        }
        let parent = self.written.get(&inode).copied().filter(|parent| *parent != inode).unwrap_or(ROOT);
        self.names.entry(inode).or_insert_with(|| Dentry::new(parent, format!("inode-{inode}"))).clone()
    }

    async fn search(&mut self, inode: u64) -> Result<()> {
        let tree = self.tree.as_ref().ok_or(Errno::Io)?;
        let parent = *tree.ask(Question::Parents(AskInode { inode })).await?.parents.first().ok_or(Errno::NotFound)?;
        let mut ask = AskEntries { inode: parent, after: 0, max: PAGE_ENTRIES, with_attributes: false };
        for _ in 0..PAGES_MAX {
            let page = tree.ask(Question::List(ask)).await?;
            for entry in page.entries {
                ask.after = entry.cookie;
                let is_wanted = entry.inode == inode || self.written.contains_key(&entry.inode);
                if is_wanted && entry.cookie >= tree::keys::FIRST_COOKIE {
                    // A copy, since a slice would keep the whole reply in memory.
                    self.names.entry(entry.inode).or_insert_with(|| Dentry::new(parent, &entry.name[..]));
                }
            }
            if !page.has_more || self.names.contains_key(&inode) {
                break;
            }
        }
        Ok(())
    }
}

fn quoted<'a>(names: impl Iterator<Item = &'a Dentry>) -> String {
    format!("\"/{}\"", names.map(|at| escaped(&at.name)).collect::<Vec<_>>().join("/"))
}

/// Escapes a name, so that it cannot end its line or its quotes.
fn escaped(name: &[u8]) -> String {
    let parts =
        name.utf8_chunks().map(|part| format!("{}{}", part.valid().escape_debug(), part.invalid().escape_ascii()));
    parts.collect()
}
