//! Reads the pages and the root of an index from the journal.
//!
//! A volume without redundancy writes each record of its index twice into one chunk. The second names the first, and is searched for
//! only when that is lost.

use bytes::Bytes;
use proto::disk::journal::record_kind;
use proto::volume_index::{IndexPage, PageRow};
use types::ids::ChunkId;

use crate::chunk::reader::{ChunkReader, ReadError};
use crate::volume::records::Records;

/// What the spare of a record of the index has in its field `moved_from`: a part of the chunk's number, and where the first
/// record's data begins.
pub(crate) fn spare_mark(chunk: u64, data_at: u64) -> u64 {
    chunk << 32 | data_at
}

/// Bytes of an index. `None` if they are lost, and their spare is too.
pub(crate) async fn read(reader: &ChunkReader, chunk: u64, offset: u64, len: u64) -> Result<Option<Bytes>, ReadError> {
    match reader.read_once(ChunkId(chunk), offset, len).await {
        Err(error @ (ReadError::TooFewShards(_) | ReadError::Lost(..))) => {
            Box::pin(read_spare(reader, chunk, offset, len, error)).await
        }
        read => read.map(Some),
    }
}

/// `None` if the page is lost. The inner error is that of bytes which are no page.
pub(crate) async fn read_page(
    reader: &ChunkReader,
    row: &PageRow,
) -> Result<Option<Result<IndexPage, String>>, ReadError> {
    let bytes = read(reader, row.chunk, row.offset.into(), row.len.max(1).into()).await?;
    Ok(bytes.map(|bytes| proto::decode(&bytes).map_err(|error| error.to_string())))
}

async fn read_spare(
    reader: &ChunkReader,
    chunk: u64,
    offset: u64,
    len: u64,
    error: ReadError,
) -> Result<Option<Bytes>, ReadError> {
    let Some(sealed) = reader.sealed(ChunkId(chunk)).await? else { return Err(error) };
    if reader.lost_in(ChunkId(chunk), offset..offset + len).await?.is_empty() {
        return Err(error);
    }
    let unavailable = |error: crate::volume::error::VolumeError| ReadError::TooFewShards(error.to_string());
    let mut records = Records::behind(reader, chunk, sealed, offset + len).await.map_err(unavailable)?;
    while let Some(record) = records.next().await.map_err(unavailable)? {
        let skipped = spare_mark(chunk, offset).wrapping_sub(record.head.moved_from);
        if record.head.kind == record_kind::INDEX && skipped.saturating_add(len) <= record.head.data_len.into() {
            reader.platform().cover("volume index is read from its spare");
            return records.data(record.data_at + skipped, len).await.map_err(unavailable);
        }
    }
    Ok(None)
}
