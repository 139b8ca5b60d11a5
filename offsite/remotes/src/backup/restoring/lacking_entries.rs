//! Finds the directories of a restored tree that count entries which their backup does not have.
//!
//! A backup leaves unreadable files out, and `restic rewrite` removes files, but the rows of their directories stay as they were.

use std::collections::BTreeMap;

use proto::remote::change::LackingEntries;
use proto::tree::rows::Usage;
use tree::archive::ArchivedFile;

/// The links that every directory has, apart from those of its subdirectories.
const OWN_LINKS: u32 = 2;

/// The directories whose entries have not all come yet. In a whole backup these are only the ones above the present file.
#[derive(Default)]
pub(super) struct EntryCounter(BTreeMap<u64, LackingEntries>);

impl EntryCounter {
    /// Counts a name. A directory must come before its entries.
    pub fn add(&mut self, inode: u64, file: &ArchivedFile) {
        if let Some(directory) = file.node.directory.filter(|directory| directory.entries > 0) {
            let awaited = LackingEntries {
                directory: inode,
                entry_count: directory.entries,
                subdirectory_count: file.node.attributes.links.saturating_sub(OWN_LINKS).into(),
                usage: directory.usage,
            };
            self.0.insert(inode, awaited);
        }
        let Some(awaited) = file.directory.and_then(|directory| self.0.get_mut(&directory)) else { return };
        let came = file.usage();
        awaited.entry_count -= 1;
        awaited.subdirectory_count = awaited.subdirectory_count.saturating_sub(file.node.directory.is_some().into());
        awaited.usage = Usage {
            bytes: awaited.usage.bytes.wrapping_sub(came.bytes),
            files: awaited.usage.files.wrapping_sub(came.files),
            directories: awaited.usage.directories.wrapping_sub(came.directories),
            hole_bytes: awaited.usage.hole_bytes.wrapping_sub(came.hole_bytes),
        };
        if awaited.entry_count == 0 {
            let directory = awaited.directory;
            self.0.remove(&directory);
        }
    }

    /// Stops counting a directory that the restore removes with all its entries.
    pub fn forget(&mut self, directory: u64) {
        self.0.remove(&directory);
    }

    /// Returns what has not come, and begins anew.
    pub fn take(&mut self) -> Vec<LackingEntries> {
        std::mem::take(&mut self.0).into_values().collect()
    }
}
