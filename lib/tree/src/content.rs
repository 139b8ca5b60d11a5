//! The content of files: pieces that do not overlap, keyed by their end. What no piece covers reads as zeros.
//!
//! Overwriting part of a piece first splits it, with its blob, into pieces that keep the tick of the original:
//!
//! ```text
//! before   |------------ a, tick 1 ------------|
//! after    |- a', tick 1 -|- b, 2 -|- a''', 1 -|      a'' is freed, or kept aside if a snapshot sees it
//! ```
//!
//! So every stored byte has one holder, and is freed exactly when neither the file nor a snapshot can read it. The exception is
//! a blob that a copy or a clone shares, or that lies in a remote: it stays whole until its last piece goes.

use std::ops::Range;

use proto::counter::StoredCounter;
use proto::level;
use proto::meta::NewBody;
use proto::object_edits::MD5_OF_RCLONE;
use proto::tree::change::{Allocate, Caller, Changed, Rewrite, Write};
use proto::tree::errno::Errno;
use proto::tree::query::{FileMap, Span};
use proto::tree::rows::{Piece, Usage};

use crate::inode::{self, Inode};
use crate::rows::{Result, require};
use crate::store::{self, Tree, Version};
use crate::{access, keys, mode, security, usage, xattrs};

/// The largest file: 1 PiB.
pub const FILE_SIZE_MAX: u64 = 1 << 50;
/// The limit on the runs in one write, on the pieces in one file map, and on the pieces that one command truncates.
pub const PIECES_MAX: usize = 1024;
pub(crate) const INLINE_LEN_MAX: usize = 64 << 10;
/// A map ends early once it has about this many bytes.
const MAP_BYTES_MAX: usize = 1 << 20;

/// Returns `offset + len`, the end of a range in a file. Fails if that is beyond [`FILE_SIZE_MAX`].
pub fn end_of(offset: u64, len: u64) -> std::result::Result<u64, Errno> {
    offset.checked_add(len).filter(|end| *end <= FILE_SIZE_MAX).ok_or(Errno::FileTooLarge)
}

/// The piece in a stored row of a tree, current or old, if it is one and holds a blob.
pub fn blob_holder(key: &[u8], value: &[u8]) -> Result<Option<Piece>> {
    match key {
        [keys::PIECE, ..] | [keys::OLD, keys::PIECE, ..] => {
            Ok(Some(store::decode::<Piece>(value)?).filter(|piece| piece.blob != 0))
        }
        _ => Ok(None),
    }
}

pub(crate) fn write(tree: &mut Tree<'_>, caller: &Caller, write: &Write) -> Result<Inode> {
    let mut file = load_file(tree, write.inode)?;
    require(write.runs.len() <= PIECES_MAX, Errno::Invalid)?;
    let mut size = file.node.attributes.size;
    for run in &write.runs {
        size = size.max(replace(tree, &mut file, run.offset.unwrap_or(size), &run.body, size)?);
    }
    set_new_content(tree, &mut file, size)?;
    clear_set_id(tree, caller, &mut file);
    file.save(tree)?;
    Ok(file)
}

/// Replaces many small pieces of a file by one with the same bytes. No attribute changes, since the content stays the
/// same.
pub(crate) fn rewrite(tree: &mut Tree<'_>, rewrite: &Rewrite) -> Result<()> {
    let mut file = load_file(tree, rewrite.inode)?;
    let size = file.node.attributes.size;
    let end = end_of(rewrite.offset, rewrite.body.size)?;
    let now = map(tree, &file, rewrite.offset..end)?;
    require(now.end == end && now.fingerprint == rewrite.fingerprint, Errno::WouldBlock)?;
    require(now.spans.iter().map(|span| span.piece.len).sum::<u64>() == rewrite.body.size, Errno::Invalid)?;
    replace(tree, &mut file, rewrite.offset, &rewrite.body, size).map(drop)
}

pub(crate) fn allocate(tree: &mut Tree<'_>, caller: &Caller, allocate: &Allocate) -> Result<Changed> {
    let mut file = load_file(tree, allocate.inode)?;
    require(allocate.len > 0, Errno::Invalid)?;
    let size = file.node.attributes.size;
    let end = end_of(allocate.offset, allocate.len)?;
    let is_partial = allocate.punches && punch(tree, &mut file, allocate.offset..end, PIECES_MAX)? == PIECES_MAX;
    let new_size = if allocate.keeps_size { size } else { size.max(end) };
    if allocate.punches || new_size != size {
        set_new_content(tree, &mut file, new_size)?;
    } else {
        file.mark_changed(tree);
    }
    clear_set_id(tree, caller, &mut file);
    file.save(tree)?;
    Ok(Changed { attributes: file.node.attributes, is_partial, ..Changed::default() })
}

/// Sets the size. If too many pieces would go at once, it only cuts off the last of them and the size stays above `size`.
pub(crate) fn truncate(tree: &mut Tree<'_>, caller: &Caller, file: &mut Inode, mut size: u64) -> Result<()> {
    check_file(file)?;
    end_of(size, 0)?;
    let old = file.node.attributes.size;
    // A queued change is one step. Mounts queue only short truncations.
    while tree.queued.is_none() && pieces(tree, file, size..old, PIECES_MAX + 1)?.len() > PIECES_MAX {
        size = size.midpoint(old);
    }
    punch(tree, file, size..old, usize::MAX)?;
    clear_set_id(tree, caller, file);
    set_new_content(tree, file, size)
}

pub(crate) fn map(tree: &Tree<'_>, file: &Inode, range: Range<u64>) -> Result<FileMap> {
    check_file(file)?;
    let end = range.end.min(file.node.attributes.size).max(range.start);
    let found = pieces(tree, file, range.start..end, PIECES_MAX + 1)?;
    map_of(tree, found.into_iter().map(|piece| piece.row), range.start..end)
}

/// The map of a range from the pieces that overlap it. It ends early if they are many.
pub(crate) fn map_of(tree: &Tree<'_>, pieces: impl Iterator<Item = Piece>, range: Range<u64>) -> Result<FileMap> {
    let mut map = FileMap { end: range.end, ..FileMap::default() };
    let mut encoded = Vec::new();
    let mut extent_count = 0;
    for found in pieces {
        if map.spans.len() == PIECES_MAX || encoded.len() + extent_count * 32 > MAP_BYTES_MAX {
            map.end = found.start;
            break;
        }
        let span = span_of(tree, clip(&found, range.clone()))?;
        extent_count += span.extents.len();
        encoded.extend(proto::encode(&span.piece));
        map.spans.push(span);
    }
    map.fingerprint = types::checksum::crc64(&encoded);
    Ok(map)
}

/// Fails if the piece's blob does not cover it, because the missing bytes must not be mistaken for a hole.
fn span_of(tree: &Tree<'_>, piece: Piece) -> Result<Span> {
    if piece.blob == 0 {
        return Ok(Span { piece, ..Span::default() });
    }
    let blob = tree.rows.blob(piece.blob)?;
    if let Some(place) = blob.cold_place() {
        require(place.locate(piece.in_blob()).is_some(), Errno::Io)?;
        return Ok(Span { piece, extents: Vec::new(), remote: Some(Box::new(place)) });
    }
    let mut extents = Vec::from_iter(blob.extents.iter().filter_map(|extent| extent.slice(piece.in_blob())));
    require(extents.iter().map(|extent| extent.len).sum::<u64>() == piece.len, Errno::Io)?;
    let in_file = |in_blob: u64| in_blob - piece.blob_offset + piece.start;
    extents.iter_mut().for_each(|extent| extent.logical = in_file(extent.logical));
    Ok(Span { piece, extents, remote: None })
}

/// The part of a map that describes `range`, which must begin inside it. It has no fingerprint.
pub fn slice(map: &FileMap, range: Range<u64>) -> FileMap {
    let range = range.start..range.end.min(map.end).max(range.start);
    let first = map.spans.partition_point(|span| span.piece.start + span.piece.len <= range.start);
    let overlapping = map.spans[first..].iter().take_while(|span| !range.is_empty() && span.piece.start < range.end);
    let spans = overlapping.map(|span| Span {
        piece: clip(&span.piece, range.clone()),
        extents: span.extents.iter().filter_map(|extent| extent.slice(range.clone())).collect(),
        remote: span.remote.clone(),
    });
    FileMap { spans: spans.collect(), end: range.end, fingerprint: 0 }
}

/// A piece of stored bytes, to be placed at `start`.
pub(crate) fn new_piece(tree: &mut Tree<'_>, start: u64, body: &NewBody) -> Result<Piece> {
    let piece = Piece { start, len: body.size, ..Piece::default() };
    if !body.extents.is_empty() {
        return Ok(Piece { blob: tree.rows.create_blob(body)?, ..piece });
    }
    require(
        body.inline.len() as u64 == body.size && (1..=INLINE_LEN_MAX).contains(&body.inline.len()),
        Errno::Invalid,
    )?;
    Ok(Piece { inline: body.inline.clone(), ..piece })
}

/// Adds a piece where the file has none.
pub(crate) fn insert(tree: &mut Tree<'_>, file: &mut Inode, piece: &Piece) -> Result<()> {
    file.node.attributes.stored_bytes =
        tree.rows.raised(StoredCounter::FileBytes, file.node.attributes.stored_bytes, piece.len);
    tree.put(&key_of(file.number(), piece), piece)
}

/// Deletes a piece. Its blob stays if the row is kept for a snapshot.
pub(crate) fn discard(tree: &mut Tree<'_>, piece: &Version<Piece>) -> Result<()> {
    if piece.row.blob != 0 && !tree.is_in_snapshot(piece.since) {
        tree.rows.release_blob(piece.row.blob)?;
    }
    tree.delete(&piece.key)
}

pub(crate) fn load_file(tree: &Tree<'_>, inode: u64) -> Result<Inode> {
    let file = Inode::load_live(tree, inode)?;
    check_file(&file).map(|()| file)
}

pub(crate) fn check_file(inode: &Inode) -> Result<()> {
    require(mode::is_file(inode.mode()), if inode.is_directory() { Errno::IsDirectory } else { Errno::Invalid })
}

/// Puts `body` at `offset` of a file whose pieces end at or before `size`, and returns where it ends.
fn replace(tree: &mut Tree<'_>, file: &mut Inode, offset: u64, body: &NewBody, size: u64) -> Result<u64> {
    let end = end_of(offset, body.size)?;
    let piece = new_piece(tree, offset, body)?;
    punch(tree, file, offset..end.min(size), usize::MAX)?;
    insert(tree, file, &piece)?;
    Ok(end)
}

/// Clears a file's set-id bits after a write. This happens in the same command as the write, because a gateway may not
/// know of a `chmod` that another gateway has just made.
pub(crate) fn clear_set_id(tree: &Tree<'_>, caller: &Caller, file: &mut Inode) {
    if tree.rows.feature_level() >= level::TREE_GUARDS {
        file.node.attributes.mode = access::mode_after_write(caller, &file.node.attributes);
    }
    security::drop_capability(&mut file.node);
}

/// Updates size, usage and times, and drops what S3 knew of the old bytes.
pub(crate) fn set_new_content(tree: &mut Tree<'_>, file: &mut Inode, size: u64) -> Result<()> {
    let bytes = size as i64 - file.node.attributes.size as i64;
    let mut delta = Usage { bytes, ..Usage::default() };
    if tree.rows.feature_level() >= level::LINUX_FILES {
        let hole_bytes = size.saturating_sub(file.node.attributes.stored_bytes);
        delta.hole_bytes = hole_bytes as i64 - std::mem::replace(&mut file.node.hole_bytes, hole_bytes) as i64;
    }
    if delta != Usage::default() && file.parent != 0 {
        usage::charge(tree, Inode::load_for_totals(tree, file.parent)?, delta)?;
    }
    file.node.attributes.size = size;
    file.mark_modified(tree);
    forget_bytes(tree, file)
}

/// Drops what S3 and its clients knew of a file's bytes, which have changed. The caller saves the inode.
fn forget_bytes(tree: &mut Tree<'_>, file: &mut Inode) -> Result<()> {
    if let Some(object) = &mut file.node.object {
        object.etag.clear();
        object.checksums.clear();
        object.checksum_type.clear();
    }
    // `cp -a` also gives it to files that S3 has never seen.
    if file.node.xattr_name_bytes > 0 && tree.rows.feature_level() >= level::NO_STALE_MD5 {
        let md5 = [xattrs::USER, MD5_OF_RCLONE.as_bytes()].concat();
        if xattrs::get(tree, file, &md5)?.is_some() {
            xattrs::remove(tree, file, &md5)?;
        }
    }
    if std::mem::take(&mut file.node.has_parts) {
        tree.delete(&file.key(keys::PARTS))?;
    }
    Ok(())
}

/// Takes a range out of its first `max` pieces, and returns how many there were.
pub(crate) fn punch(tree: &mut Tree<'_>, file: &mut Inode, range: Range<u64>, max: usize) -> Result<usize> {
    let found = pieces(tree, file, range.clone(), max)?;
    let count = found.len();
    let removed = cut_out(tree, file.number(), found, range)?;
    file.node.attributes.stored_bytes =
        tree.rows.lowered(StoredCounter::FileBytes, file.node.attributes.stored_bytes, removed);
    Ok(count)
}

/// Discards what lies inside a range of these pieces of a file, and returns how many bytes that was.
pub(crate) fn cut_out(tree: &mut Tree<'_>, inode: u64, pieces: Vec<Version<Piece>>, range: Range<u64>) -> Result<u64> {
    let mut bytes = 0;
    for mut piece in pieces {
        if piece.row.start < range.start {
            [_, piece] = split(tree, inode, &piece, range.start)?;
        }
        if piece.row.start + piece.row.len > range.end {
            [piece, _] = split(tree, inode, &piece, range.end)?;
        }
        bytes += piece.row.len;
        discard(tree, &piece)?;
    }
    Ok(bytes)
}

/// Divides a piece at an offset inside it. Snapshots see both halves in its place, so nothing is kept aside.
fn split(tree: &mut Tree<'_>, inode: u64, piece: &Version<Piece>, offset: u64) -> Result<[Version<Piece>; 2]> {
    let mut left = clip(&piece.row, 0..offset);
    let mut right = clip(&piece.row, offset..u64::MAX);
    if piece.row.blob != 0 {
        (left.blob, right.blob) = tree.rows.split_blob(piece.row.blob, right.blob_offset)?;
    }
    Ok([left, right].map(|row| {
        let key = key_of(inode, &row);
        tree.put_as_of(piece.since, &key, &proto::encode(&row));
        Version { key, since: piece.since, row }
    }))
}

/// The part of a piece inside a range that overlaps it.
pub(crate) fn clip(piece: &Piece, range: Range<u64>) -> Piece {
    let start = piece.start.max(range.start);
    let skipped = start - piece.start;
    let len = (piece.start + piece.len).min(range.end) - start;
    if piece.blob == 0 {
        return Piece {
            start,
            len,
            inline: piece.inline.slice(skipped as usize..(skipped + len) as usize),
            ..Piece::default()
        };
    }
    Piece { start, len, blob: piece.blob, blob_offset: piece.blob_offset + skipped, ..Piece::default() }
}

pub(crate) fn key_of(inode: u64, piece: &Piece) -> Vec<u8> {
    keys::of(keys::PIECE, &[inode, piece.start + piece.len])
}

/// Returns the first `max` pieces that overlap a range. It scans in growing batches, since most ranges have only one
/// piece.
pub(crate) fn pieces(tree: &Tree<'_>, file: &Inode, range: Range<u64>, max: usize) -> Result<Vec<Version<Piece>>> {
    pieces_of(tree, file.number(), range, max)
}

/// Like `pieces`, but takes the file's inode number.
pub(crate) fn pieces_of(tree: &Tree<'_>, file: u64, mut range: Range<u64>, max: usize) -> Result<Vec<Version<Piece>>> {
    let (at, number) = inode::split(file);
    let prefix = keys::of(keys::PIECE, &[number]);
    let mut found: Vec<Version<Piece>> = Vec::new();
    while !range.is_empty() && found.len() < max {
        let before = found.len();
        let page = (3 * found.len() + 1).min(max - found.len());
        let rows = tree.scan::<Piece>(at, &prefix, &keys::of(keys::PIECE, &[number, range.start + 1]), page)?;
        found.extend(rows.into_iter().take_while(|piece| piece.row.start < range.end));
        let Some(last) = found.get(before + page - 1) else { break };
        range.start = last.row.start + last.row.len;
    }
    Ok(found)
}
