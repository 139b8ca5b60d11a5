//! The journals of databases, which count as written under the locks of their database.
//!
//! If a journal were committed after those locks had passed to another client, SQLite would use it to undo that client's commits.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use proto::tree::change::Dentry;
use proto::tree::errno::Errno;
use proto::tree::query::Question;
use tree::locks::database_of;

use super::open_files::{OpenFile, OpenFiles};
use crate::trees::{Result, TreeClient};

/// The most names that are remembered. A name is forgotten when this mount removes it.
const JOURNALS_MAX: usize = 16_384;

pub(super) struct Journals {
    tree: TreeClient,
    files: Rc<OpenFiles>,
    /// The names of the journals that the mount has shown, by inode. A file is opened by its inode alone.
    names: RefCell<BTreeMap<u64, Dentry>>,
}

impl Journals {
    pub fn new(tree: TreeClient, files: Rc<OpenFiles>) -> Journals {
        Journals { tree, files, names: RefCell::default() }
    }

    pub fn note_name(&self, inode: u64, at: &Dentry) {
        if database_of(at).is_none() {
            return;
        }
        let mut names = self.names.borrow_mut();
        if names.len() >= JOURNALS_MAX && !names.contains_key(&inode) {
            names.pop_first();
        }
        // The copy does not keep the buffer of a whole request alive.
        names.insert(inode, Dentry { parent: at.parent, name: at.name.to_vec().into() });
    }

    pub fn forget_name(&self, at: &Dentry) {
        if database_of(at).is_some() {
            self.names.borrow_mut().retain(|_, known| known != at);
        }
    }

    /// The open database of the journal with this inode.
    pub async fn database_of_inode(&self, inode: u64) -> Result<Option<Rc<OpenFile>>> {
        let Some(at) = self.names.borrow().get(&inode).cloned() else { return Ok(None) };
        self.database_of_name(&at).await
    }

    /// The open database of the journal with this name.
    pub async fn database_of_name(&self, journal: &Dentry) -> Result<Option<Rc<OpenFile>>> {
        let Some(at) = database_of(journal) else { return Ok(None) };
        match self.tree.ask_cached(Question::Lookup(at)).await {
            Ok(view) => Ok(self.files.get(view.attributes.inode)),
            Err(Errno::Io) => Err(Errno::Io),
            Err(_) => Ok(None),
        }
    }

    /// The session whose lock on `database` protects a change of its journal.
    pub fn lock_session(&self, database: Option<Rc<OpenFile>>) -> Result<Option<u64>> {
        database.map_or(Ok(None), |database| database.locks.session_for_journal(self.tree.meta().session()))
    }
}
