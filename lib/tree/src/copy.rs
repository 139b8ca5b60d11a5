//! `copy_file_range`: the pieces of one range are entered in another, and share their blobs. No byte is read or stored.

use proto::tree::change::{Caller, Changed, CopyRange};
use proto::tree::errno::Errno;
use proto::tree::rows::Piece;

use crate::content;
use crate::inode::Inode;
use crate::rows::{Result, require};
use crate::store::Tree;

/// Pieces that one command copies, and that it replaces.
const PIECES_MAX: usize = 256;

pub(crate) fn copy(tree: &mut Tree<'_>, caller: &Caller, copy: &CopyRange) -> Result<Changed> {
    let source = Inode::load(tree, copy.from)?;
    let mut target = content::load_file(tree, copy.to)?;
    content::check_file(&source)?;
    let len = copy.len.min(source.node.attributes.size.saturating_sub(copy.from_offset));
    content::end_of(copy.to_offset, len)?;
    require(copy.from != copy.to || copy.from_offset.abs_diff(copy.to_offset) >= len, Errno::Invalid)?;
    let len = bounded(tree, &source, copy.from_offset, len)?.min(bounded(tree, &target, copy.to_offset, len)?);
    if len > 0 {
        let range = copy.from_offset..copy.from_offset + len;
        let end = copy.to_offset + len;
        let pieces = content::pieces(tree, &source, range.clone(), PIECES_MAX)?;
        // The blobs are shared before the target range is punched out, because the punch may split one of them if both
        // ranges are in the same file.
        for piece in pieces.iter().filter(|piece| piece.row.blob != 0) {
            tree.rows.share_blob(piece.row.blob)?;
        }
        content::punch(tree, &mut target, copy.to_offset..end, usize::MAX)?;
        for piece in pieces.iter().map(|piece| content::clip(&piece.row, range.clone())) {
            let moved_to = piece.start - range.start + copy.to_offset;
            content::insert(tree, &mut target, &Piece { start: moved_to, ..piece })?;
        }
        let size = target.node.attributes.size.max(end);
        content::set_new_content(tree, &mut target, size)?;
        content::clear_set_id(tree, caller, &mut target);
        target.save(tree)?;
    }
    Ok(Changed { attributes: target.node.attributes, copied_len: len, ..Changed::default() })
}

/// How much of a range has no more than [`PIECES_MAX`] pieces.
fn bounded(tree: &Tree<'_>, file: &Inode, offset: u64, len: u64) -> Result<u64> {
    let pieces = content::pieces(tree, file, offset..offset + len, PIECES_MAX + 1)?;
    Ok(pieces.get(PIECES_MAX).map_or(len, |beyond| beyond.row.start - offset))
}
