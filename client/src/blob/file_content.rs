//! Reading a range of a file: its map from the leader, then the bytes from the chunks.

use std::ops::Range;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use proto::rows::ExtentRow;
use proto::tree::change::Caller;
use proto::tree::errno::Errno;
use proto::tree::query::{AskMap, FileMap, Question};
use types::ids::ChunkId;

use crate::chunk::reader::{ChunkReader, READ_MAX, ReadError};
use crate::trees::{Result, TreeClient};

/// Chunk reads of one range under way at once.
const PARALLEL_READS: usize = 16;
/// How long a read waits for chunkservers while the leader answers. Lost data must not block a reader for ever.
const SHARDS_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Bytes of a file, and in how many pieces they were stored.
pub(crate) struct Content {
    pub bytes: Bytes,
    pub piece_count: usize,
}

/// Reads committed bytes; fewer than asked for only at the end of the file.
#[boxed(?Send)]
pub(crate) async fn read(
    tree: &TreeClient,
    reader: &ChunkReader,
    inode: u64,
    mut range: Range<u64>,
) -> Result<Content> {
    let clock = reader.platform().clock();
    let mut parts = Vec::new();
    let mut piece_count = 0;
    let mut failing_since = None;
    while !range.is_empty() {
        let (map, size) = cached_map(tree, reader, inode, range.clone()).await?;
        match fetch(reader, range.start, &map).await {
            Ok(bytes) => {
                parts.push(bytes);
                piece_count += map.spans.len();
                range = map.end..range.end.min(size);
            }
            Err(error)
                if clock.now() > *failing_since.get_or_insert(clock.now()) + SHARDS_TIMEOUT.min(tree.timeout()) =>
            {
                tracing::warn!(inode, offset = range.start, %error, "a file cannot be read");
                return Err(Errno::Io);
            }
            // The bytes were overwritten or moved since the map was made, or a chunkserver is restarting.
            Err(_) => {
                tree.forget_inode(inode);
                clock.sleep(RETRY_PAUSE).await;
            }
        }
    }
    Ok(Content { bytes: joined(parts), piece_count })
}

/// The map of a range, and the size of the file.
pub(crate) async fn map(
    tree: &TreeClient,
    reader: &ChunkReader,
    inode: u64,
    range: Range<u64>,
) -> Result<(FileMap, u64)> {
    let ask = AskMap { inode, offset: range.start, len: range.end - range.start };
    let (view, chunks) = tree.ask_as(&Caller::default(), Question::Map(ask)).await?;
    reader.learn(chunks);
    Ok((view.map.ok_or(Errno::Io)?, view.attributes.size))
}

/// Like `map`, but through the mount's cache. The map has no fingerprint, and may end before the range does.
async fn cached_map(tree: &TreeClient, reader: &ChunkReader, inode: u64, range: Range<u64>) -> Result<(FileMap, u64)> {
    let ask = AskMap { inode, offset: range.start, len: range.end - range.start };
    let root = Caller::default();
    if let Some(window) = tree.cache().and_then(|cache| cache.window(&ask)) {
        reader.learn(tree.fill_cache(&root, Question::Map(window)).await?.1);
    }
    let (view, chunks) = tree.ask_cached_as(&root, Question::Map(ask)).await?;
    reader.learn(chunks);
    Ok((view.map.ok_or(Errno::Io)?, view.attributes.size))
}

/// The bytes of a map that begins at `start`.
pub(crate) async fn fetch(reader: &ChunkReader, start: u64, map: &FileMap) -> std::result::Result<Bytes, ReadError> {
    let reads = plan_reads(map);
    let read = async |extent: ExtentRow| reader.read_once(ChunkId(extent.chunk), extent.offset, extent.len).await;
    if let [only] = reads[..]
        && only.len == map.end - start
    {
        return read(only).await;
    }
    let mut out = vec![0; (map.end - start) as usize];
    let mut place = |offset: u64, bytes: &[u8]| out[(offset - start) as usize..][..bytes.len()].copy_from_slice(bytes);
    map.spans.iter().for_each(|span| place(span.piece.start, &span.piece.inline));
    let mut arriving =
        stream::iter(reads).map(async |extent| (extent.logical, read(extent).await)).buffered(PARALLEL_READS);
    while let Some((offset, bytes)) = arriving.next().await {
        place(offset, &bytes?);
    }
    Ok(out.into())
}

pub(crate) fn joined(mut parts: Vec<Bytes>) -> Bytes {
    if parts.len() == 1 { parts.remove(0) } else { parts.concat().into() }
}

/// Joins extents that are neighbours in both file and chunk, and cuts them to what one read takes.
fn plan_reads(map: &FileMap) -> Vec<ExtentRow> {
    let mut runs: Vec<ExtentRow> = Vec::new();
    for next in map.spans.iter().flat_map(|span| &span.extents) {
        match runs.last_mut() {
            Some(last)
                if (last.chunk, last.offset + last.len, last.logical + last.len)
                    == (next.chunk, next.offset, next.logical) =>
            {
                last.len += next.len;
            }
            _ => runs.push(*next),
        }
    }
    let cut = |run: ExtentRow| {
        (run.logical..run.logical + run.len)
            .step_by(READ_MAX as usize)
            .filter_map(move |at| run.slice(at..at + READ_MAX))
    };
    runs.into_iter().flat_map(cut).collect()
}
