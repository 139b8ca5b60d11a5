//! The backup of a volume: its bytes as they are stored, in blocks of a MiB and files of 16 GiB.
//!
//! Each file has a directory of its own, so that a change rewrites only one list of blocks.

use std::collections::BTreeSet;

use bytes::Bytes;
use client::volume::StoredBytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use mirror::reading::bytes::open_volume;
use restic::chunker::Chunk;
use restic::files::BlobKind;
use restic::id::Id;
use restic::tree::{Node, NodeKind};
use types::ids::VolumeId;

use super::content::save_zeroes;
use super::draft::{Draft, enter_or_make};
use crate::backup::layout::{self, BLOCK_LEN, FILE_BLOCKS};
use crate::error::{RemoteError, Result};
use crate::repository::blobs::ZEROES;

const FILE_LEN: u64 = FILE_BLOCKS * BLOCK_LEN;
const FILE_NAME: &[u8] = b"data";
const BLOCKS_AT_ONCE: usize = 16;
/// Blocks that are read between two chances of a checkpoint.
const STEP_BLOCKS: usize = 1024;

pub(super) async fn save(draft: &mut Draft<'_>) -> Result<()> {
    let site = draft.job.site;
    let id = draft.source.id.local;
    let newer = open_volume(site, VolumeId(id), draft.snapshot).await?;
    let older = if draft.base == 0 { None } else { Some(open_volume(site, VolumeId(id), draft.base).await?) };
    let old_size = older.as_ref().map_or(0, StoredBytes::size);
    let size = newer.size();
    let mut next = Some(proto::keys::last_u64(&draft.cursor).unwrap_or(0));
    if draft.cursor.is_empty() && old_size != size {
        resize(draft, old_size, size).await?;
        // Save the block in which the smaller of the two sizes ends again, because its length has changed.
        let last = old_size.min(size) / BLOCK_LEN;
        save_blocks(draft, &newer, &Vec::from_iter((old_size != 0 && last * BLOCK_LEN < size).then_some(last))).await?;
    }
    while let Some(start) = next {
        let page = newer.differences(older.as_ref(), start).await.map_err(unreadable)?;
        let mut written = BTreeSet::new();
        let mut emptied = Vec::new();
        for range in page.ranges.iter().filter(|range| range.start < size) {
            let end = size.min(range.start + range.len);
            let touched = range.start / BLOCK_LEN..end.div_ceil(BLOCK_LEN);
            let whole = range.start.div_ceil(BLOCK_LEN)..end / BLOCK_LEN;
            if range.has_data || whole.is_empty() {
                written.extend(touched);
            } else {
                written.extend((touched.start..whole.start).chain(whole.end..touched.end));
                emptied.push(whole);
            }
        }
        for blocks in emptied {
            draft.writer.store(BlobKind::Data, vec![ZEROES.clone()]).await?;
            set_blocks(draft, blocks.map(|block| (block, ZEROES.id))).await?;
        }
        for blocks in Vec::from_iter(written).chunks(STEP_BLOCKS) {
            save_blocks(draft, &newer, blocks).await?;
            draft.reach(cursor_at(start.max(blocks[blocks.len() - 1] * BLOCK_LEN))).await?;
        }
        next = page.next;
        if let Some(next) = next {
            draft.reach(cursor_at(next)).await?;
        }
    }
    Ok(())
}

fn cursor_at(offset: u64) -> Bytes {
    Bytes::copy_from_slice(&offset.to_be_bytes())
}

fn directory_name(file: u64) -> Vec<u8> {
    format!("{file:05}").into()
}

fn unreadable(error: client::volume::VolumeError) -> RemoteError {
    RemoteError::Unreadable(error.to_string())
}

/// What is added reads as zeroes.
async fn resize(draft: &mut Draft<'_>, old_size: u64, size: u64) -> Result<()> {
    let kept_blocks = old_size.min(size) / BLOCK_LEN;
    for file in kept_blocks / FILE_BLOCKS..old_size.max(size).div_ceil(FILE_LEN) {
        let top = draft.directory(draft.main()).await?;
        let name = directory_name(file);
        let len = size.saturating_sub(file * FILE_LEN).min(FILE_LEN);
        if len == 0 {
            draft.editor.remove(top, &name).await?;
            continue;
        }
        let directory = enter_or_make(&mut draft.editor, top, &name).await?;
        let mut blobs =
            draft.editor.remove(directory, FILE_NAME).await?.and_then(|node| node.content).unwrap_or_default();
        blobs.truncate(kept_blocks.saturating_sub(file * FILE_BLOCKS) as usize);
        blobs.extend(save_zeroes(&draft.writer, len - blobs.len() as u64 * BLOCK_LEN).await?);
        draft
            .editor
            .put(directory, Node { size: len, content: Some(blobs), ..Node::plain(NodeKind::File, FILE_NAME) })
            .await?;
        // After a crash the resize starts over, since the cursor is still empty.
        draft.reach(Bytes::new()).await?;
    }
    Ok(())
}

async fn save_blocks(draft: &mut Draft<'_>, volume: &StoredBytes, blocks: &[u64]) -> Result<()> {
    let job = draft.job;
    let writer = &draft.writer;
    let save = async |block: u64| {
        let start = block * BLOCK_LEN;
        let bytes = volume.read(start, BLOCK_LEN.min(volume.size() - start)).await.map_err(unreadable)?;
        job.reporter.add_done(bytes.len() as u64);
        let chunk = job.files.compute(move || Chunk::of(bytes)).await;
        let id = chunk.id;
        writer.store(BlobKind::Data, vec![chunk]).await.map(|()| (block, id))
    };
    let saved: Vec<(u64, Id)> =
        stream::iter(blocks.iter().copied()).map(save).buffered(BLOCKS_AT_ONCE).try_collect().await?;
    set_blocks(draft, saved.into_iter()).await
}

/// The blocks come in order.
async fn set_blocks(draft: &mut Draft<'_>, blocks: impl Iterator<Item = (u64, Id)>) -> Result<()> {
    let mut blocks = blocks.peekable();
    while let Some(file) = blocks.peek().map(|(block, _)| block / FILE_BLOCKS) {
        let top = draft.directory(draft.main()).await?;
        let directory = draft.editor.enter(top, &directory_name(file)).await?.ok_or_else(layout::malformed)?;
        let mut node = draft.editor.remove(directory, FILE_NAME).await?.ok_or_else(layout::malformed)?;
        while let Some((block, id)) = blocks.next_if(|(block, _)| block / FILE_BLOCKS == file) {
            *node
                .content
                .as_mut()
                .and_then(|blobs| blobs.get_mut((block % FILE_BLOCKS) as usize))
                .ok_or_else(layout::malformed)? = id;
        }
        draft.editor.put(directory, node).await?;
    }
    Ok(())
}
