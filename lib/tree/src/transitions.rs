//! Finds the blobs of the files that lifecycle rules send to a remote. It changes nothing.
//!
//! It walks the table of pieces, not the directories. So it needs no path to resume, and it also meets the files that S3
//! cannot name.

use std::collections::BTreeSet;

use proto::lifecycle::{Due, DueBlob, Lifecycle, LifecycleTime};
use proto::tree::rows::Piece;

use crate::inode::{self, Inode};
use crate::rows::Result;
use crate::store::{LIVE, Tree};
use crate::{keys, objects};

const PAGE_PIECES: usize = 512;
/// A page ends early after it has read so many extents and bytes of paths.
const PAGE_WORK: usize = 65_536;

#[derive(Default)]
pub struct DueBlobs {
    pub blobs: BTreeSet<DueBlob>,
    /// The key at which the next page begins; `None` after the last.
    pub next: Option<Vec<u8>>,
    work: usize,
}

/// Looks at a page of pieces, from the key `from` on.
pub fn page(tree: &Tree<'_>, lifecycle: &Lifecycle, time: &LifecycleTime, from: &[u8]) -> Result<DueBlobs> {
    let pieces = tree.scan::<Piece>(LIVE, &[keys::PIECE], from, PAGE_PIECES)?;
    let next = pieces.get(PAGE_PIECES - 1).map(|last| keys::after(&last.key));
    let mut page = DueBlobs { next, ..DueBlobs::default() };
    let stored = Vec::from_iter(pieces.into_iter().filter(|piece| piece.row.blob != 0));
    for of_file in stored.chunk_by(|one, next| keys::number(&one.key, 0) == keys::number(&next.key, 0)) {
        let class = page.due_class(tree, lifecycle, time, keys::number(&of_file[0].key, 0))?;
        for piece in of_file {
            if let Some(class) = class {
                page.consider(tree, DueBlob { blob: piece.row.blob, class })?;
            }
            if page.work >= PAGE_WORK {
                return Ok(DueBlobs { next: Some(keys::after(&piece.key)), ..page });
            }
        }
    }
    Ok(page)
}

impl DueBlobs {
    /// A file with several names is judged by the one under which its usage is counted.
    fn due_class(
        &mut self,
        tree: &Tree<'_>,
        lifecycle: &Lifecycle,
        time: &LifecycleTime,
        number: u64,
    ) -> Result<Option<u32>> {
        let Some(file) = Inode::try_load(tree, number)? else { return Ok(None) };
        let Some(path) = inode::path_for_display(tree, number)? else { return Ok(None) };
        self.work += path.len();
        let mut row = objects::summary(&file);
        // The class that a PUT has named says nothing about where the blobs of a file are.
        row.meta.storage_class.clear();
        Ok(match lifecycle.due(&String::from_utf8_lossy(&path[1..]), &row, 0, time) {
            Some(Due::Transition(class)) => Some(class),
            Some(Due::Expiry) | None => None,
        })
    }

    fn consider(&mut self, tree: &Tree<'_>, due: DueBlob) -> Result<()> {
        let blob = tree.rows.blob(due.blob)?;
        self.work += blob.extents.len();
        if blob.remote.is_none_or(|place| place.class < due.class) {
            self.blobs.insert(due);
        }
        Ok(())
    }
}
