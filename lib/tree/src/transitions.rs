//! Finds the blobs of the files that lifecycle rules send to a remote, and gives small pieces one blob, so that they become one object there.
//!
//! It walks the table of pieces, not the directories. So it needs no path to resume, and it also meets the files that S3
//! cannot name.

use std::collections::BTreeSet;

use proto::lifecycle::{Due, DueBlob, DueRange, Lifecycle, LifecycleTime};
use proto::remote_place::PIECE_LEN;
use proto::rows::BlobRow;
use proto::tree::rows::Piece;

use crate::inode::{self, Inode};
use crate::rows::Result;
use crate::store::{LIVE, Tree};
use crate::{content, keys, objects};

const PAGE_PIECES: usize = 512;
/// A page ends early after it has read so many extents and bytes of paths.
const PAGE_WORK: usize = 65_536;
/// A longer piece keeps its own blob.
const SMALL_LEN_MAX: u64 = 1 << 20;
const SMALL_EXTENTS_MAX: usize = 8;

#[derive(Default)]
pub struct DueBlobs {
    pub blobs: BTreeSet<DueBlob>,
    pub ranges: Vec<DueRange>,
    /// The key at which the next page begins; `None` after the last.
    pub next: Option<Vec<u8>>,
    work: usize,
}

/// Looks at a page of pieces, from the key `from` on. Unless it `may_join`, it finds no ranges.
pub fn page(
    tree: &Tree<'_>,
    lifecycle: &Lifecycle,
    time: &LifecycleTime,
    from: &[u8],
    may_join: bool,
) -> Result<DueBlobs> {
    let pieces = tree.scan::<Piece>(LIVE, &[keys::PIECE], from, PAGE_PIECES)?;
    let next = pieces.get(PAGE_PIECES - 1).map(|last| keys::after(&last.key));
    let mut page = DueBlobs { next, ..DueBlobs::default() };
    let stored = Vec::from_iter(pieces.into_iter().filter(|piece| piece.row.blob != 0));
    for of_file in stored.chunk_by(|one, next| keys::number(&one.key, 0) == keys::number(&next.key, 0)) {
        let inode = keys::number(&of_file[0].key, 0);
        let class = page.due_class(tree, lifecycle, time, inode)?;
        let mut small = Vec::new();
        for piece in of_file {
            if let Some(class) = class {
                let blob = tree.rows.blob(piece.row.blob)?;
                page.work += blob.extents.len();
                if may_join && is_joinable(&piece.row, &blob) {
                    small.push(&piece.row);
                } else if blob.remote.is_none_or(|place| place.class < class) {
                    page.blobs.insert(DueBlob { blob: piece.row.blob, class });
                }
            }
            if page.work >= PAGE_WORK {
                page.next = Some(keys::after(&piece.key));
                break;
            }
        }
        class.into_iter().for_each(|class| page.add_ranges(inode, class, &small));
        if page.work >= PAGE_WORK {
            break;
        }
    }
    Ok(page)
}

/// Gives the small pieces in a range one blob, and returns the blobs that they then have.
///
/// No byte moves, and the rows keep their ticks. So snapshots see the new blob too, and a standby or a backup sees no change.
pub fn join(tree: &mut Tree<'_>, due: &DueRange) -> Result<Vec<u64>> {
    let mut small = Vec::new();
    for piece in content::pieces_of(tree, due.inode, due.start..due.end, PAGE_PIECES)? {
        if piece.row.blob != 0 && is_joinable(&piece.row, &tree.rows.blob(piece.row.blob)?) {
            small.push(piece);
        }
    }
    let rows = Vec::from_iter(small.iter().map(|piece| piece.row.clone()));
    let Some(blob) = tree.rows.join_blobs(&rows)? else { return Ok(rows.iter().map(|row| row.blob).collect()) };
    let mut blob_offset = 0;
    for piece in small {
        let len = piece.row.len;
        tree.put_as_of(piece.since, &piece.key, &proto::encode(&Piece { blob, blob_offset, ..piece.row }));
        blob_offset += len;
    }
    Ok(vec![blob])
}

/// The other holders of a shared blob cannot be found, so they could not be given the new one.
fn is_joinable(piece: &Piece, blob: &BlobRow) -> bool {
    piece.len <= SMALL_LEN_MAX && blob.extents.len() <= SMALL_EXTENTS_MAX && blob.shares == 0 && blob.remote.is_none()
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

    /// Each range fits into one object of the remote.
    fn add_ranges(&mut self, inode: u64, class: u32, mut small: &[&Piece]) {
        while let Some(first) = small.first() {
            let mut sum = 0;
            let fits = |piece: &&&Piece| {
                sum += piece.len;
                sum <= PIECE_LEN
            };
            let joined;
            (joined, small) = small.split_at(small.iter().take_while(fits).count());
            match joined {
                [_, .., last] => {
                    self.ranges.push(DueRange { inode, start: first.start, end: last.start + last.len, class })
                }
                _ => _ = self.blobs.insert(DueBlob { blob: first.blob, class }),
            }
        }
    }
}
