//! What the mounts have done to the tree. It outlives their processes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use client::meta::MetaClient;
use proto::operations::Command;
use proto::outcome::Outcome;

use super::file_log::LogChecker;
use super::plain_tree::PlainTree;
use super::write_back::WriteBackHistory;

/// The expected state of the tree bucket.
#[derive(Default)]
pub struct Files {
    pub(crate) bucket: Cell<u64>,
    pub(crate) directories: [Directory; 3],
    /// The directory in which all mounts race.
    pub(crate) shared: RefCell<LogChecker>,
    /// The inode to which all mounts append.
    pub(crate) log: Cell<u64>,
    /// For each record, by its number, whether the append was acknowledged.
    pub(crate) records: RefCell<Vec<bool>>,
    /// The history of the mounts with write-back, which use another bucket.
    pub(crate) write_back: RefCell<WriteBackHistory>,
}

/// A directory that one mount changes at a time.
#[derive(Default)]
pub(crate) struct Directory {
    pub inode: Cell<u64>,
    /// The last state that is known to have been reached.
    pub plain: RefCell<PlainTree>,
    /// The states after each operation that was sent since then.
    pub possible: RefCell<Vec<PlainTree>>,
    /// The name of a snapshot, and what it must show of this directory.
    pub snapshot: RefCell<Option<(String, PlainTree)>>,
    /// The session of a mount that died in its turn, whose commands may still arrive; 0 = none.
    pub crashed_session: Cell<u64>,
    is_taken: Cell<bool>,
}

/// A mount's turn in a directory. If it is dropped without [`DirectoryLease::end`], the process has died.
pub(crate) struct DirectoryLease<'a> {
    directory: &'a Directory,
    meta: Option<&'a MetaClient>,
}

impl Files {
    /// What is wrong with the outcome of an entry of the Raft log that a replica has just applied.
    pub fn judge_entry(&self, index: u64, command: &Command, outcome: &Outcome) -> Option<String> {
        self.shared.borrow_mut().on_applied(index, command, outcome).err()
    }

    /// What is wrong with the final content of the log, which consists of big-endian record numbers.
    pub(crate) fn judge_log(&self, bytes: &[u8]) -> Option<String> {
        let records = self.records.borrow();
        let (numbers, rest) = bytes.as_chunks::<8>();
        let found: BTreeSet<usize> = numbers.iter().map(|number| u64::from_be_bytes(*number) as usize).collect();
        if !rest.is_empty() || found.len() != numbers.len() || found.last() >= Some(&records.len()) {
            return Some("the log has a torn, repeated or unknown record".into());
        }
        let lost = (0..records.len()).find(|number| records[*number] && !found.contains(number))?;
        Some(format!("acknowledged record {lost} is not in the log"))
    }
}

impl Directory {
    /// Begins a mount's exclusive turn in the directory. Returns `None` while another mount has its turn.
    pub fn begin_turn<'a>(&'a self, meta: &'a MetaClient) -> Option<DirectoryLease<'a>> {
        if self.is_taken.replace(true) { None } else { Some(DirectoryLease { directory: self, meta: Some(meta) }) }
    }

    /// Records that the directory is in this state.
    pub fn confirm(&self, plain: PlainTree) {
        self.plain.replace(plain);
        self.possible.take();
    }
}

impl DirectoryLease<'_> {
    /// Ends the turn. The caller guarantees that none of its commands can still be applied.
    pub fn end(mut self) {
        self.meta = None;
    }
}

impl Drop for DirectoryLease<'_> {
    fn drop(&mut self) {
        if let Some(meta) = self.meta.filter(|_| !self.directory.possible.borrow().is_empty()) {
            self.directory.crashed_session.set(meta.session());
        }
        self.directory.is_taken.set(false);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn lost_repeated_and_unknown_records_are_noticed() {
        let files = super::Files::default();
        files.records.replace(vec![true, false]);
        let passes = |numbers: &[u64]| {
            files.judge_log(&numbers.iter().flat_map(|number| number.to_be_bytes()).collect::<Vec<u8>>()).is_none()
        };
        assert!(passes(&[0]) && passes(&[1, 0]));
        assert!(!passes(&[1]) && !passes(&[0, 0]) && !passes(&[0, 2]));
    }
}
