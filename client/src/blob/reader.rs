//! Streams a range of a body, with read-ahead.

use std::collections::VecDeque;
use std::ops::Range;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use crypto::data_key::DataKey;
use futures_util::future::try_join_all;
use platform::buffer::Buffer;
use platform::tasks::TaskHandle;
use proto::cold_reads::{CacheUse, READ_LEN_MAX, cut};
use proto::rows::BlobRow;
use proto::tree::query::{AskInode, Question};
use rpc::request::carried;
use types::extent::Extent;
use types::ids::{ChunkId, Partition};

use super::body::{Body, BodySegment, ColdBlob, FileVersion, UnlistedBlob, segments_of};
use super::cipher::Decryptor;
use super::{Blobs, file_content};
use crate::chunk::reader::{ChunkReader, READ_MAX, ReadError};
use crate::error::ObjectError;
use crate::meta::MetaClient;
use crate::trees::TreeClient;

/// Pieces read ahead.
const AHEAD: usize = 3;
/// How often one read looks up a blob that has moved.
const RELOCATIONS_MAX: usize = 4;

/// How long a read of a file waits for a leader.
const FILE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(20);

enum Prefetch {
    Here(Bytes),
    Reading(TaskHandle<Result<Bytes, ReadError>>),
}

/// A stream of verified bytes. Dropping it stops the read-ahead.
pub struct BlobReader {
    meta: MetaClient,
    reader: ChunkReader,
    /// What is still to be asked for, in order.
    wanted: VecDeque<BodySegment>,
    prefetched: VecDeque<Prefetch>,
    decryptor: Option<Box<Decryptor>>,
    cache_use: CacheUse,
    file: Option<FileVersion>,
}

impl BlobReader {
    /// Reads a range of the plaintext. An encrypted body needs its `key`.
    pub(crate) fn of_plaintext(blobs: &Blobs, body: &Body, key: Option<&DataKey>, range: Range<u64>) -> BlobReader {
        if body.encrypted.is_empty() {
            return BlobReader::new(blobs, body, range);
        }
        let (decryptor, stored) = Decryptor::new(key.cloned(), &body.encrypted, range);
        let mut reader = BlobReader::new(blobs, body, stored);
        reader.decryptor = Some(Box::new(decryptor));
        reader
    }

    /// Reads a range of the bytes as they are stored.
    pub(crate) fn new(blobs: &Blobs, body: &Body, range: Range<u64>) -> BlobReader {
        let wanted = pieces_of(&body.segments, range);
        let meta = blobs.0.meta.clone();
        let reader = blobs.0.reader.clone();
        BlobReader {
            meta,
            reader,
            wanted,
            prefetched: VecDeque::new(),
            decryptor: None,
            cache_use: CacheUse::Fill,
            file: body.file,
        }
    }

    /// Keeps the cold data of an object out of the nodes' caches, for work that reads it only once.
    #[must_use]
    pub fn without_filling_caches(mut self) -> BlobReader {
        self.cache_use = CacheUse::NoFill;
        self
    }

    /// The next segment. Holes and unmapped ranges can be of any length, so they are cut only here.
    fn next_wanted(&mut self) -> Option<BodySegment> {
        let (start, end) = self.wanted.front()?.range();
        let first = start..start + READ_MAX;
        match self.wanted.front_mut()? {
            BodySegment::Zeros(rest) if first.end < end => {
                rest.start = first.end;
                Some(BodySegment::Zeros(first))
            }
            BodySegment::Unmapped { bucket, inode, range: rest } if first.end < end => {
                rest.start = first.end;
                Some(BodySegment::Unmapped { bucket: *bucket, inode: *inode, range: first })
            }
            _ => self.wanted.pop_front(),
        }
    }

    fn fill(&mut self) {
        while self.prefetched.len() < AHEAD {
            let Some(piece) = self.next_wanted() else { return };
            self.prefetched.push_back(match piece {
                // Put the segment back: `look_up_blob` resolves it before reading continues.
                BodySegment::Blob { .. } => return self.wanted.push_front(piece),
                BodySegment::Inline { bytes, .. } => Prefetch::Here(bytes),
                BodySegment::Zeros(range) => Prefetch::Here(vec![0; (range.end - range.start) as usize].into()),
                BodySegment::Unmapped { bucket, inode, range } => {
                    let work = read_file(
                        TreeClient::new(self.meta.clone(), bucket, FILE_TIMEOUT),
                        self.reader.clone(),
                        inode,
                        range,
                    );
                    Prefetch::Reading(self.reader.platform().tasks().spawn(carried(work)))
                }
                BodySegment::Remote { blob, range } => {
                    let work = read_remote(self.reader.clone(), blob, blob.in_remote(range), self.cache_use);
                    Prefetch::Reading(self.reader.platform().tasks().spawn(carried(work)))
                }
                BodySegment::Extent { extent, blob, base } => {
                    let file = self.file.map(|file| (file, self.meta.clone()));
                    let work = read_piece(self.reader.clone(), extent, blob, extent.logical.wrapping_sub(base), file);
                    Prefetch::Reading(self.reader.platform().tasks().spawn(carried(work)))
                }
            });
        }
    }

    /// The next piece, `None` at the end of the range. Verified.
    ///
    /// # Errors
    /// The object was deleted meanwhile, or too few shards answer.
    #[boxed(?Send)]
    pub async fn next(&mut self) -> Result<Option<Bytes>, ObjectError> {
        while let Some(stored) = self.next_stored().await? {
            let Some(decryptor) = &mut self.decryptor else { return Ok(Some(stored)) };
            let damaged = |_| ObjectError::Damaged("an encrypted segment fails authentication".into());
            let plain = decryptor.push(&stored).map_err(damaged)?;
            if !plain.is_empty() {
                return Ok(Some(plain));
            }
        }
        Ok(None)
    }

    /// If the next segment is a blob that has not been looked up, puts its pieces in its place. Earlier reads go on meanwhile.
    async fn look_up_blob(&mut self) -> Result<(), ObjectError> {
        let Some(BodySegment::Blob { blob, range }) = self.wanted.front() else { return Ok(()) };
        let blob @ UnlistedBlob { partition, part, .. } = *blob;
        let range = range.clone();
        let row = self.reader.blob(partition, part.blob).await?.ok_or(ObjectError::NoSuchKey)?;
        let damaged =
            || ObjectError::Damaged(format!("extents of blob {} do not add up to {} bytes", part.blob, part.len));
        let segments = segments_of(blob, &row).ok_or_else(damaged)?;
        self.wanted.pop_front();
        pieces_of(&segments, range).into_iter().rev().for_each(|piece| self.wanted.push_front(piece));
        Ok(())
    }

    async fn next_stored(&mut self) -> Result<Option<Bytes>, ObjectError> {
        self.look_up_blob().await?;
        self.fill();
        match self.prefetched.pop_front() {
            None => Ok(None),
            Some(Prefetch::Here(bytes)) => Ok(Some(bytes)),
            Some(Prefetch::Reading(task)) => {
                self.fill();
                let read = task.await.map_err(|_| ObjectError::Unavailable("the process is stopping".into()))?;
                Ok(Some(read?))
            }
        }
    }
}

/// Cuts what `segments` hold of a range into the pieces that are read.
fn pieces_of(segments: &[BodySegment], range: Range<u64>) -> VecDeque<BodySegment> {
    let mut wanted = VecDeque::new();
    for piece in segments {
        let (start, end) = piece.range();
        let from = start.max(range.start);
        let to = end.min(range.end);
        if from >= to {
            continue;
        }
        match piece {
            BodySegment::Zeros(_) => wanted.push_back(BodySegment::Zeros(from..to)),
            &BodySegment::Unmapped { bucket, inode, .. } => {
                wanted.push_back(BodySegment::Unmapped { bucket, inode, range: from..to })
            }
            &BodySegment::Blob { blob, .. } => wanted.push_back(BodySegment::Blob { blob, range: from..to }),
            &BodySegment::Remote { blob, .. } => {
                let in_body = |part: Range<u64>| part.start.wrapping_add(blob.base)..part.end.wrapping_add(blob.base);
                let parts = cut(blob.in_remote(from..to), READ_LEN_MAX).map(in_body);
                wanted.extend(parts.map(|range| BodySegment::Remote { blob, range }));
            }
            BodySegment::Inline { logical, bytes } => {
                let bytes = bytes.slice((from - logical) as usize..(to - logical) as usize);
                wanted.push_back(BodySegment::Inline { logical: from, bytes });
            }
            BodySegment::Extent { extent, blob, base } => {
                // Pieces end at multiples of READ_MAX of the extent, so that the same object read twice asks for
                // the same pieces (the cache is keyed by offset and length).
                let mut at = from;
                while at < to {
                    let upto = (start + ((at - start) / READ_MAX + 1) * READ_MAX).min(to);
                    let part = extent.slice(at, upto);
                    wanted.extend(part.map(|extent| BodySegment::Extent { extent, blob: *blob, base: *base }));
                    at = upto;
                }
            }
        }
    }
    wanted
}

/// Reads a piece of a blob, starting at offset `inside`. If its chunk is gone, a compaction may have moved the bytes,
/// so the blob is looked up again.
async fn read_piece(
    reader: ChunkReader,
    extent: Extent,
    blob: u64,
    inside: u64,
    file: Option<(FileVersion, MetaClient)>,
) -> Result<Bytes, ReadError> {
    let read = match reader.read(extent.chunk, extent.offset, extent.len).await {
        Err(ReadError::Gone(_)) => {
            Box::pin(read_anywhere(&reader, extent.chunk.partition(), blob, inside..inside + extent.len)).await
        }
        other => return other,
    };
    match (read, file) {
        (Err(gone @ ReadError::Gone(_)), Some((file, meta))) => {
            Box::pin(read_unchanged(meta, reader, file, extent.logical..extent.logical + extent.len)).await?.ok_or(gone)
        }
        (read, _) => read,
    }
}

/// The pieces of a file can get another blob while its content stays. Returns `None` if the file has changed.
async fn read_unchanged(
    meta: MetaClient,
    reader: ChunkReader,
    FileVersion { bucket, inode, version }: FileVersion,
    range: Range<u64>,
) -> Result<Option<Bytes>, ReadError> {
    let tree = TreeClient::new(meta, bucket, FILE_TIMEOUT);
    let read = read_file(tree.clone(), reader, inode, range).await;
    let now = tree.ask(Question::Stat(AskInode { inode })).await;
    now.is_ok_and(|view| view.attributes.version == version).then_some(read).transpose()
}

/// Reads a range of a blob that is stored in a remote. The blob may have been deleted, or moved back into the pool,
/// since it was looked up.
async fn read_remote(
    reader: ChunkReader,
    ColdBlob { partition, number, place, .. }: ColdBlob,
    in_remote: Range<u64>,
    cache_use: CacheUse,
) -> Result<Bytes, ReadError> {
    let result = reader.cold_reads().read(place, in_remote.clone(), cache_use).await;
    let is_there = |row: BlobRow| row.cold_place().is_some_and(|now| now.name == place.name);
    if result.is_ok() || reader.blob(partition, number).await?.is_some_and(is_there) {
        return Ok(result?);
    }
    read_anywhere(&reader, partition, number, place.start + in_remote.start..place.start + in_remote.end).await
}

/// Looks a blob up and reads a range of it, again if it moves meanwhile.
pub(super) async fn read_anywhere(
    reader: &ChunkReader,
    partition: Partition,
    blob: u64,
    range: Range<u64>,
) -> Result<Bytes, ReadError> {
    // A placeholder chunk id is enough, because callers only check whether the error is `Gone`.
    let mut gone = ChunkId(0);
    let len = range.end - range.start;
    'lookups: for _ in 0..RELOCATIONS_MAX {
        let Some(row) = reader.blob(partition, blob).await? else { break };
        if let Some(place) = row.cold_place()
            && let Some(in_remote) = place.locate(range.clone())
        {
            let reads =
                cut(in_remote, READ_LEN_MAX).map(|part| reader.cold_reads().read(place, part, CacheUse::NoFill));
            return Ok(file_content::joined(try_join_all(reads).await?));
        }
        let mut out = Buffer::with_capacity(len as usize);
        for part in parts_of(&row, range.start, range.end) {
            for at in (0..part.len).step_by(READ_MAX as usize) {
                match reader.read(part.chunk, part.offset + at, READ_MAX.min(part.len - at)).await {
                    Ok(bytes) => out.extend_from_slice(&bytes),
                    Err(ReadError::Gone(chunk)) => {
                        gone = chunk;
                        continue 'lookups;
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        if out.len() as u64 == len {
            return Ok(out.freeze());
        }
    }
    Err(ReadError::Gone(gone))
}

/// The extents of a blob that hold `start..end` of it.
fn parts_of(row: &BlobRow, start: u64, end: u64) -> Vec<Extent> {
    row.extents.iter().filter_map(|row| row.extent().slice(start, end)).collect()
}

async fn read_file(tree: TreeClient, reader: ChunkReader, inode: u64, range: Range<u64>) -> Result<Bytes, ReadError> {
    match file_content::read(&tree, &reader, inode, range.clone()).await {
        Ok(content) if content.bytes.len() as u64 == range.end - range.start => Ok(content.bytes),
        Ok(_) => Err(ReadError::TooFewShards("the file was truncated while it was read".into())),
        Err(errno) => Err(ReadError::TooFewShards(errno.to_string())),
    }
}

impl Drop for BlobReader {
    fn drop(&mut self) {
        for prefetched in &self.prefetched {
            if let Prefetch::Reading(task) = prefetched {
                task.abort();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::rows::{BlobRow, ExtentRow};

    use super::parts_of;

    #[test]
    fn parts_of_a_moved_blob_cover_the_range_in_order() {
        let extent = |logical, chunk, offset, len| ExtentRow { logical, chunk, offset, len };
        let row = BlobRow {
            extents: vec![extent(0, 1, 500, 100), extent(100, 2, 0, 50), extent(150, 1, 0, 100)],
            ..BlobRow::default()
        };
        let parts: Vec<(u64, u64, u64)> =
            parts_of(&row, 90, 160).iter().map(|part| (part.chunk.0, part.offset, part.len)).collect();
        assert_eq!(parts, [(1, 590, 10), (2, 0, 50), (1, 0, 10)]);
    }
}
