//! Logs the paths of the changes that a mount has discarded, so that an operator knows what to write again.
//!
//! Changes name inodes, and the cache has gone with the lease. So names come from the lost changes themselves, or from the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::tree::change::{Change, Dentry};
use proto::tree::delegation::QueuedChange;
use proto::tree::errno::Errno;
use proto::tree::query::{AskEntries, AskInode, Question};
use tree::inode::ROOT;

use crate::trees::{Result, TreeClient};

/// A name is searched for in this many pages of its directory, of this many entries.
const PAGES_MAX: usize = 100;
const PAGE_ENTRIES: u32 = 1000;
/// The system's log drops lines that come faster than it reads them.
const LINE_PAUSE: Duration = Duration::from_millis(1);

/// One line for each change. A path begins at the root of the tree, or else with the number of an inode that has no known name.
pub(super) async fn log_lost(tree: TreeClient, lost: Vec<QueuedChange>) {
    let wanted = lost.iter().filter_map(|queued| changed_inode(queued.change.as_ref()?)).collect();
    let mut paths = Paths { tree: Some(tree.clone()), wanted, names: BTreeMap::new() };
    for queued in &lost {
        let Some(change) = &queued.change else { continue };
        let what = paths.describe(change, queued.new_inode).await;
        tracing::warn!("lost: {what}");
        tree.meta().platform().clock().sleep(LINE_PAUSE).await;
    }
}

fn changed_inode(change: &Change) -> Option<u64> {
    match change {
        Change::Write(write) => Some(write.inode),
        Change::SetAttributes(set) => Some(set.inode),
        Change::SetXattr(set) => Some(set.inode),
        Change::Allocate(allocate) => Some(allocate.inode),
        _ => None,
    }
}

struct Paths {
    /// The client through which names are looked up. It becomes `None` once the leader has failed to answer.
    tree: Option<TreeClient>,
    /// Inodes whose names are kept when a search passes them, so that it need not be repeated for each.
    wanted: BTreeSet<u64>,
    /// The name of each inode that was looked up; `None` if no name was found.
    names: BTreeMap<u64, Option<Dentry>>,
}

impl Paths {
    /// To be called in the order of the changes, since later ones may use the names that earlier ones have given.
    async fn describe(&mut self, change: &Change, new_inode: u64) -> String {
        match (change, changed_inode(change)) {
            (Change::Create(create), _) => {
                self.names.insert(new_inode, Some(create.at.clone()));
                format!("making {}", self.of_name(&create.at).await)
            }
            (Change::Remove(remove), _) => format!("removing {}", self.of_name(&remove.at).await),
            (Change::Rename(rename), _) => {
                let moved = self.names.values_mut().flatten().filter(|at| **at == rename.from);
                moved.for_each(|at| *at = rename.to.clone());
                format!("renaming {} to {}", self.of_name(&rename.from).await, self.of_name(&rename.to).await)
            }
            (Change::Write(write), _) => format!("writing to \"{}\"", self.of_inode(write.inode).await),
            (_, Some(inode)) => format!("changing attributes of \"{}\"", self.of_inode(inode).await),
            (_, None) => "a change of names".into(),
        }
    }

    /// The path of a directory entry, in quotes.
    async fn of_name(&mut self, at: &Dentry) -> String {
        format!("\"{}/{}\"", self.of_inode(at.parent).await.trim_end_matches('/'), escaped(&at.name))
    }

    async fn of_inode(&mut self, mut inode: u64) -> String {
        let mut below = String::new();
        let mut seen = BTreeSet::new();
        while inode != ROOT {
            // Names from different moments can form a cycle.
            let Some(at) = self.name(inode).await.filter(|_| seen.insert(inode)) else {
                return format!("<inode {inode}>{below}");
            };
            (below, inode) = (format!("/{}{below}", escaped(&at.name)), at.parent);
        }
        if below.is_empty() { "/".into() } else { below }
    }

    async fn name(&mut self, inode: u64) -> Option<Dentry> {
        if !self.names.contains_key(&inode) && self.search(inode).await == Err(Errno::Io) {
            self.tree = None;
        }
        self.names.entry(inode).or_default().clone()
    }

    async fn search(&mut self, inode: u64) -> Result<()> {
        let tree = self.tree.as_ref().ok_or(Errno::Io)?;
        let parent = *tree.ask(Question::Parents(AskInode { inode })).await?.parents.first().ok_or(Errno::NotFound)?;
        let mut ask = AskEntries { inode: parent, after: 0, max: PAGE_ENTRIES, with_attributes: false };
        for _ in 0..PAGES_MAX {
            let page = tree.ask(Question::List(ask)).await?;
            for entry in page.entries {
                ask.after = entry.cookie;
                let is_wanted = entry.inode == inode || self.wanted.contains(&entry.inode);
                if is_wanted && entry.cookie >= tree::keys::FIRST_COOKIE {
                    // A copy, since a slice would keep the whole reply in memory.
                    self.names.entry(entry.inode).or_insert_with(|| Some(Dentry::new(parent, &entry.name[..])));
                }
            }
            if !page.has_more || self.names.contains_key(&inode) {
                break;
            }
        }
        Ok(())
    }
}

/// Escapes a name, so that it cannot end the log line or its quotes.
fn escaped(name: &[u8]) -> String {
    let parts =
        name.utf8_chunks().map(|part| format!("{}{}", part.valid().escape_debug(), part.invalid().escape_ascii()));
    parts.collect()
}
