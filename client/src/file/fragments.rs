//! Which windows of which files may be in many small pieces. Only hints: losing one costs no more than a slower read.

use std::collections::{BTreeMap, BTreeSet};

/// Files are defragmented in aligned windows of this many bytes.
pub(super) const WINDOW: u64 = 1 << 20;
/// A window in this many pieces is rewritten.
pub(super) const PIECES: usize = 64;
const WINDOWS_MAX: usize = 4096;

/// Windows by inode and first byte.
#[derive(Default)]
pub(super) struct Fragments {
    writes: BTreeMap<(u64, u64), usize>,
    due: BTreeSet<(u64, u64)>,
}

impl Fragments {
    /// Records that a piece was committed at this offset of a file.
    pub fn note_write(&mut self, inode: u64, offset: u64) {
        if self.writes.len() >= WINDOWS_MAX {
            self.writes.retain(|_, count| {
                *count /= 2;
                *count > 0
            });
        }
        let count = self.writes.entry((inode, offset / WINDOW * WINDOW)).or_default();
        *count = (*count + 1) % PIECES;
        if *count == 0 {
            self.note_read(inode, offset, PIECES);
        }
    }

    /// Records that a read at this offset of a file had to fetch `piece_count` pieces.
    pub fn note_read(&mut self, inode: u64, offset: u64, piece_count: usize) {
        if piece_count >= PIECES && self.due.len() < WINDOWS_MAX && !tree::inode::is_in_snapshot(inode) {
            self.due.insert((inode, offset / WINDOW * WINDOW));
        }
    }

    pub fn next_due(&mut self) -> Option<(u64, u64)> {
        self.due.pop_first()
    }
}
