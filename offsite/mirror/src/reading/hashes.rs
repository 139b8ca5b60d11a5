//! Hashes of what a snapshot holds. They go by rows and by aligned blocks of bytes, so two sites get the same whatever their blobs,
//! pieces and extents are. Unfinished uploads are left out.

use bytes::Bytes;
use client::volume::StoredBytes;
use crypto::hash::Sha256;
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::site::content::{RowChange, Source};
use proto::site::link::{ChangedRange, ContentHash, HashPage};
use proto::site::query::AskRows;
use proto::site::rows::{DatasetRow, Position};
use proto::tree::rows::{InodeRow, OrphanRow};
use tree::keys::{self, INODE, ORPHAN, PIECE, UPLOAD};

use super::{bytes as stored, rows};
use crate::context::SiteContext;
use crate::error::{Result, SiteError};

pub(crate) const BLOCK_LEN: u64 = 1 << 20;
/// A page ends once it has read so many bytes; one row adds this many blocks at most.
const PAGE_LEN: u64 = 32 << 20;
const ROW_BLOCKS_MAX: usize = 8;
const AT_ONCE: usize = 8;
const HASH_LEN: usize = 16;

/// The blocks of a volume that have data, from the one at `start` on.
pub(crate) async fn of_volume(volume: &StoredBytes, start: u64) -> Result<HashPage> {
    let page = volume.differences(None, start - start % BLOCK_LEN).await?;
    let mut blocks = Vec::<(u64, Vec<Source>)>::new();
    let mut next = page.next;
    let parts = page.ranges.iter().flat_map(|range| in_blocks(range.start, range.len));
    for (offset, len) in parts {
        let block = offset - offset % BLOCK_LEN;
        let is_full = blocks.len() as u64 * BLOCK_LEN >= PAGE_LEN;
        match blocks.last_mut() {
            Some((last, sources)) if *last == block => sources.push(Source { offset, len, ..Source::default() }),
            _ if is_full => {
                next = Some(block);
                break;
            }
            _ => blocks.push((block, vec![Source { offset, len, ..Source::default() }])),
        }
    }
    let hash = async |(offset, sources): (u64, Vec<Source>)| {
        let ranges: Vec<u8> = sources.iter().flat_map(proto::encode).collect();
        hash_of(Position { key: Bytes::new(), offset }, &ranges, stored::of_volume(volume, &sources).await)
    };
    let hashes = stream::iter(blocks).map(hash).buffered(AT_ONCE).try_collect().await?;
    Ok(HashPage { hashes, next: next.map(|offset| Position { key: Bytes::new(), offset }) })
}

/// The part of a range in the block that begins at `block`.
pub(crate) fn within_block(range: &ChangedRange, block: u64) -> Option<ChangedRange> {
    let start = range.start.max(block);
    let end = range.start.saturating_add(range.len).min(block.saturating_add(BLOCK_LEN));
    (start < end).then(|| ChangedRange { start, len: end - start, ..*range })
}

/// Hashes the rows of a bucket from a position on, each followed by the blocks of its object or file. In a position,
/// offset 0 stands for the row, and a block's offset is its first byte plus one.
pub(crate) async fn of_bucket(
    context: &SiteContext,
    dataset: &DatasetRow,
    snapshot: u64,
    from: &Position,
) -> Result<HashPage> {
    let ask = AskRows { dataset: dataset.id, to: snapshot, cursor: from.key.clone(), ..AskRows::default() };
    let page = rows::page(context, dataset, ask).await?;
    let is_hashed = |row: &&RowChange| !matches!(row.key[0], PIECE | UPLOAD);
    let listed = page
        .rows
        .iter()
        .filter(is_hashed)
        .filter_map(|row| Some((row, Bytes::from(tree::mirror_pages::cursor_of(&row.key)?))));
    let hasher = RowHasher { context, dataset, snapshot };
    let mut found = stream::iter(listed)
        .map(|(row, key)| hasher.row(row, Position { offset: if key == from.key { from.offset } else { 0 }, key }))
        .buffered(AT_ONCE);
    let mut hashes = Vec::<ContentHash>::new();
    let mut len = 0;
    while let Some((start, of_row)) = found.try_next().await? {
        if len >= PAGE_LEN {
            return Ok(HashPage { hashes, next: Some(start) });
        }
        len += of_row.hashes.iter().map(|hash| hash.len).sum::<u64>();
        hashes.extend(of_row.hashes);
        if of_row.next.is_some() {
            return Ok(HashPage { hashes, next: of_row.next });
        }
    }
    Ok(HashPage { hashes, next: page.next.map(|key| Position { key, offset: 0 }) })
}

struct RowHasher<'a> {
    context: &'a SiteContext,
    dataset: &'a DatasetRow,
    snapshot: u64,
}

impl RowHasher<'_> {
    /// Hashes one row from position `start` on. It returns `start` along with the hashes.
    async fn row(&self, row: &RowChange, start: Position) -> Result<(Position, HashPage)> {
        let mut page = HashPage::default();
        let at = |offset| Position { key: start.key.clone(), offset };
        if start.offset == 0 {
            page.hashes.push(hash_of(at(0), &comparable(row), Ok(Bytes::new()))?);
        }
        let mut from = start.offset.saturating_sub(1);
        while let Some((first, source)) = self.next_block(row, from).await? {
            if page.hashes.len() > ROW_BLOCKS_MAX {
                page.next = Some(at(first + 1));
                break;
            }
            let bytes = stored::of_bucket(
                self.context,
                stored::BucketSnapshot::OfDataset { dataset: self.dataset.id(), local: self.snapshot },
                &[source],
            )
            .await;
            page.hashes.push(hash_of(at(first + 1), &[], bytes)?);
            from = if source.blob == 0 { first + BLOCK_LEN } else { first + source.len };
        }
        Ok((start.clone(), page))
    }

    /// The first block of a row's bytes that does not begin before `from`, and where it begins.
    async fn next_block(&self, row: &RowChange, from: u64) -> Result<Option<(u64, Source)>> {
        if row.key[0] == INODE {
            return self.next_block_of_file(row, from).await;
        }
        let mut blob_start = 0;
        for source in row.blobs.iter().filter_map(|used| used.source) {
            let offset = from.saturating_sub(blob_start).next_multiple_of(BLOCK_LEN);
            if offset < source.len {
                return Ok(Some((
                    blob_start + offset,
                    Source { offset, len: (source.len - offset).min(BLOCK_LEN), ..source },
                )));
            }
            blob_start += source.len;
        }
        Ok(None)
    }

    /// A block of a file ends with its last stored byte, and one without any is skipped.
    async fn next_block_of_file(&self, row: &RowChange, from: u64) -> Result<Option<(u64, Source)>> {
        if proto::decode::<InodeRow>(&row.value).is_ok_and(|row| row.node.is_some_and(|node| node.directory.is_some()))
        {
            return Ok(None);
        }
        let inode = keys::number(&row.key, 0);
        let mut offset = from.next_multiple_of(BLOCK_LEN);
        let mut found = None::<Source>;
        loop {
            let end = found.map_or(tree::content::FILE_SIZE_MAX, |block| block.offset + BLOCK_LEN);
            let rest = Source { inode, offset, len: end.saturating_sub(offset), ..Source::default() };
            let map = stored::maps(
                self.context,
                stored::BucketSnapshot::OfDataset { dataset: self.dataset.id(), local: self.snapshot },
                vec![rest],
            )
            .await?
            .remove(0);
            for piece in map.spans.iter().map(|span| &span.piece) {
                let block = found.get_or_insert(Source {
                    inode,
                    offset: piece.start - piece.start % BLOCK_LEN,
                    ..Source::default()
                });
                if piece.start < block.offset + BLOCK_LEN {
                    block.len = (piece.start + piece.len - block.offset).min(BLOCK_LEN);
                }
            }
            offset = map.end;
            if offset >= found.map_or(end, |block| block.offset + BLOCK_LEN) {
                return Ok(found.map(|block| (block.offset, block)));
            }
        }
    }
}

/// A row's value in the form that is compared between sites. It omits the bytes that snapshots keep of an orphan, which
/// each site counts for itself.
fn comparable(row: &RowChange) -> Vec<u8> {
    match proto::decode::<OrphanRow>(&row.value) {
        Ok(orphan) if row.key[0] == ORPHAN => proto::encode(&OrphanRow { snapshot_bytes: 0, ..orphan }),
        _ => rows::without_clocks(row),
    }
}

fn hash_of(position: Position, description: &[u8], bytes: Result<Bytes>) -> Result<ContentHash> {
    let bytes = match bytes {
        Err(SiteError::Unreadable(_)) => return Ok(ContentHash { position, hash: Bytes::new(), len: 0 }),
        bytes => bytes?,
    };
    let mut hash = Sha256::new();
    hash.update(description);
    hash.update(&bytes);
    Ok(ContentHash { position, hash: Bytes::copy_from_slice(&hash.finish()[..HASH_LEN]), len: bytes.len() as u64 })
}

/// Cuts a range at the ends of blocks.
fn in_blocks(start: u64, len: u64) -> impl Iterator<Item = (u64, u64)> {
    let end = start + len;
    let after = |at: &u64| Some(at - at % BLOCK_LEN + BLOCK_LEN);
    std::iter::successors(Some(start), after)
        .take_while(move |at| *at < end)
        .map(move |at| (at, (at - at % BLOCK_LEN + BLOCK_LEN).min(end) - at))
}
