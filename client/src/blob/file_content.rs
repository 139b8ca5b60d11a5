//! Reading a range of a file: its map from the leader, then the bytes from chunks and remotes.

use std::ops::Range;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use proto::cold_reads::{self, BLOCK_LEN, CacheUse};
use proto::remote_place::RemotePlace;
use proto::rows::ExtentRow;
use proto::tree::change::Caller;
use proto::tree::errno::Errno;
use proto::tree::query::{AskMap, FileMap, Question, Span};
use types::ids::ChunkId;

use crate::chunk::reader::{ChunkReader, READ_MAX, ReadError};
use crate::cold_reads::RemoteUnreadable;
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

/// The bytes of one read.
struct Run<'a> {
    in_file: u64,
    source: RunSource<'a>,
    /// In the source.
    offset: u64,
    len: u64,
}

enum RunSource<'a> {
    Chunk(ChunkId),
    Remote(&'a RemotePlace),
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
        match fetch(reader, range.start, &map, CacheUse::Fill).await {
            Ok(bytes) => {
                parts.push(bytes);
                piece_count += map.spans.len();
                range = map.end..range.end.min(size);
            }
            Err(error)
                if matches!(error, ReadError::Remote(RemoteUnreadable { is_final: true }))
                    // The first map may have come from the cache.
                    || matches!(error, ReadError::Lost(..)) && failing_since.is_some()
                    || clock.now() > *failing_since.get_or_insert(clock.now()) + SHARDS_TIMEOUT.min(tree.timeout()) =>
            {
                tracing::warn!(inode, offset = range.start, %error, "a file cannot be read");
                return Err(Errno::Io);
            }
            // The bytes were overwritten or moved since the map was made, or a chunkserver or a remote is away.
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
pub(crate) async fn fetch(
    reader: &ChunkReader,
    start: u64,
    map: &FileMap,
    cache_use: CacheUse,
) -> std::result::Result<Bytes, ReadError> {
    let reads = Vec::from_iter(local_runs(map).chain(remote_runs(map)));
    let read = async |run: &Run<'_>| match run.source {
        RunSource::Chunk(chunk) => reader.read_once(chunk, run.offset, run.len).await,
        RunSource::Remote(place) => {
            Ok(reader.cold_reads().read(*place, run.offset..run.offset + run.len, cache_use).await?)
        }
    };
    if let [only] = &reads[..]
        && only.len == map.end - start
    {
        return read(only).await;
    }
    let mut out = vec![0; (map.end - start) as usize];
    let mut place = |offset: u64, bytes: &[u8]| out[(offset - start) as usize..][..bytes.len()].copy_from_slice(bytes);
    map.spans.iter().for_each(|span| place(span.piece.start, &span.piece.inline));
    let mut arriving = stream::iter(&reads).map(async |run| (run.in_file, read(run).await)).buffered(PARALLEL_READS);
    while let Some((offset, bytes)) = arriving.next().await {
        place(offset, &bytes?);
    }
    Ok(out.into())
}

pub(crate) fn joined(mut parts: Vec<Bytes>) -> Bytes {
    if parts.len() == 1 { parts.remove(0) } else { parts.concat().into() }
}

/// Joins extents that are neighbours in both file and chunk, and cuts them to what one read takes.
fn local_runs(map: &FileMap) -> impl Iterator<Item = Run<'_>> {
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
    runs.into_iter().flat_map(cut).map(|ExtentRow { logical, chunk, offset, len }| Run {
        in_file: logical,
        source: RunSource::Chunk(ChunkId(chunk)),
        offset,
        len,
    })
}

/// Joins pieces that are neighbours in both file and blob. Each run lies in one block, so that a block which no cache has does not fail the
/// read of its neighbour.
fn remote_runs(map: &FileMap) -> impl Iterator<Item = Run<'_>> {
    let continues = |Span { piece, .. }: &Span, Span { piece: next, .. }: &Span| {
        (piece.blob, piece.start + piece.len, piece.in_blob().end) == (next.blob, next.start, next.blob_offset)
    };
    let stretches = map.spans.chunk_by(continues).filter_map(|spans| Some((spans, spans[0].remote.as_deref()?)));
    stretches.flat_map(|(spans, place)| {
        let piece = &spans[0].piece;
        let first = piece.blob_offset - place.start;
        let len: u64 = spans.iter().map(|span| span.piece.len).sum();
        cold_reads::cut(first..first + len, BLOCK_LEN).map(move |part| Run {
            in_file: piece.start + (part.start - first),
            source: RunSource::Remote(place),
            offset: part.start,
            len: part.end - part.start,
        })
    })
}
