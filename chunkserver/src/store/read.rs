//! Verified reads: a record's header identifies its shard and holds a checksum for each block.

use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use platform::buffer::Buffer;
use platform::injected::InjectedBug;
use proto::disk::packed::RecordRef;
use proto::disk::record::{BLOCK, RecordHeader, RecordKind, is_hole, is_inline, payload_start, verify_blocks};

use super::shard::ShardKey;
use super::{Store, StoreError};

/// The most bytes of one read.
pub const READ_MAX: usize = 1 << 20;
/// Records that one read has under way at once.
const RECORDS_AT_ONCE: usize = 8;
/// If at most this many bytes separate header and requested data, one device read fetches both.
const GAP_MAX: usize = 64 << 10;

impl Store {
    /// Reads `len` bytes at `offset`, all durable, all verified. A shard that is corrupt or unreadable is recorded as
    /// damaged, so that it is repaired.
    ///
    /// Fails with `Beyond` if the shard ends before the range, `NoShard` if the shard is not here, `Rot` if a checksum
    /// does not match or a sector is bad, `GivenUp` at a hole, and `Disk` if the device fails. Wrong bytes are never returned.
    #[boxed(?Send)]
    pub async fn read(&self, target: ShardKey, offset: u64, len: usize) -> Result<Bytes, StoreError> {
        self.read_noting(target, offset, len, true).await
    }

    /// Like [`Store::read`], but bypasses the table cache, so that headers are verified too. After a hole it returns only the
    /// bytes behind it.
    pub(super) async fn read_all(&self, target: ShardKey, mut offset: u64, len: usize) -> Result<Bytes, StoreError> {
        let range_end = offset + len as u64;
        while offset < range_end {
            match self.read_noting(target, offset, (range_end - offset) as usize, false).await {
                Err(StoreError::GivenUp { end, .. }) => offset = end,
                read => return read,
            }
        }
        Ok(Bytes::new())
    }

    async fn read_noting(
        &self,
        target: ShardKey,
        offset: u64,
        len: usize,
        by_tables: bool,
    ) -> Result<Bytes, StoreError> {
        let read = self.read_verified(target, offset, len, by_tables).await;
        match &read {
            Err(StoreError::Rot { offset, .. }) => self.note_damage(target, *offset)?,
            Err(StoreError::Disk(_)) => self.note_damage(target, offset)?,
            _ => {}
        }
        read
    }

    /// Records that a read has found the shard damaged.
    ///
    /// Fails with `NoShard` if the shard was deleted during the read, since its slots may hold another shard's bytes by
    /// now.
    fn note_damage(&self, target: ShardKey, offset: u64) -> Result<(), StoreError> {
        let mut state = self.0.state.borrow_mut();
        if state.shards.view(target.placement).is_none() {
            return Err(StoreError::NoShard);
        }
        self.0.rot_found.set(self.0.rot_found.get() + 1);
        // Every read of the only copy meets the damage again.
        if state.damaged.insert(target.placement) {
            tracing::warn!(
                store = %self.0.id, placement = %target.placement, chunk = %target.chunk, offset,
                "damaged bytes found"
            );
        }
        Ok(())
    }

    async fn read_verified(
        &self,
        target: ShardKey,
        offset: u64,
        len: usize,
        by_tables: bool,
    ) -> Result<Bytes, StoreError> {
        if len == 0 || len > READ_MAX {
            return Err(StoreError::BadRequest("read of 0 or more than 1 MiB"));
        }
        let end = offset.checked_add(len as u64).ok_or(StoreError::BadRequest("offset overflows"))?;
        let records = match self.find_records(target, offset, end).await {
            // Boxed, so that the future of every other read stays small.
            Err(StoreError::Beyond { len }) => {
                Box::pin(self.find_cut_records(target.placement, offset..end, len)).await?
            }
            found => found?,
        };
        if let [only] = records.as_slice()
            && only.offset <= offset
            && only.offset + u64::from(only.len) >= end
        {
            return self.read_record(target, *only, (offset, end), by_tables).await;
        }
        let mut at = offset;
        let mut gap_end = end;
        let mut parts = Vec::with_capacity(records.len());
        for record in records {
            // A gap between records means that recovery found the record there corrupt.
            if record.offset > at {
                gap_end = record.offset;
                break;
            }
            let upto = end.min(record.offset + u64::from(record.len));
            parts.push((record, (at, upto)));
            at = upto;
        }
        let reads = parts.into_iter().map(|(record, range)| self.read_record(target, record, range, by_tables));
        let mut reads = stream::iter(reads).buffered(RECORDS_AT_ONCE);
        let mut out = Buffer::with_capacity(len);
        while let Some(bytes) = reads.next().await {
            out.extend_from_slice(&bytes?);
        }
        if at < end {
            return Err(StoreError::Rot { offset: at, end: gap_end });
        }
        Ok(out.freeze())
    }

    async fn read_record(
        &self,
        target: ShardKey,
        record: RecordRef,
        (start, end): (u64, u64),
        by_tables: bool,
    ) -> Result<Bytes, StoreError> {
        let payload_len = record.len as usize;
        let from = (start - record.offset) as usize;
        let to = (end - record.offset) as usize;
        let first = from / BLOCK;
        let io = |error| StoreError::Disk(Rc::new(error));
        if is_inline(payload_len) {
            let block = self.0.data.read_at(record.position, BLOCK).await.map_err(io)?;
            self.check_header(target, record, &block)?;
            let begin = payload_start(payload_len);
            let bytes = block.freeze();
            return self.checked(record, &bytes[..BLOCK], 0, bytes.slice(begin..begin + payload_len), (from, to));
        }
        let last = to.div_ceil(BLOCK);
        if by_tables && let Some(bytes) = self.read_by_table(target, record, (first, last), (from, to)).await? {
            return Ok(bytes);
        }
        if first * BLOCK <= GAP_MAX {
            let whole = self.0.data.read_at(record.position, BLOCK + last * BLOCK).await.map_err(io)?;
            if whole.len() < BLOCK + last * BLOCK {
                return Err(StoreError::Rot { offset: start, end });
            }
            let bytes = whole.freeze();
            self.check_header(target, record, &bytes[..BLOCK])?;
            self.0.tables.remember(target, record, &bytes[..BLOCK], self.0.config.tables_bytes);
            let data = bytes.slice(BLOCK + first * BLOCK..BLOCK + last * BLOCK);
            return self.checked(record, &bytes[..BLOCK], first, data, (from, to));
        }
        let data_at = record.position + (BLOCK + first * BLOCK) as u64;
        let header = self.0.data.read_at(record.position, BLOCK);
        let data = self.0.data.read_at(data_at, (last - first) * BLOCK);
        let (header, data) = futures_util::future::join(header, data).await;
        let header = header.map_err(io)?;
        let data = data.map_err(io)?.freeze();
        self.check_header(target, record, &header)?;
        if data.len() < (last - first) * BLOCK {
            return Err(StoreError::Rot { offset: start, end });
        }
        self.0.tables.remember(target, record, &header, self.0.config.tables_bytes);
        self.checked(record, &header, first, data, (from, to))
    }

    /// Reads blocks `first..last` of a record and verifies them with its cached checksum table. `None` if the table is
    /// not cached or does not match.
    async fn read_by_table(
        &self,
        target: ShardKey,
        record: RecordRef,
        (first, last): (usize, usize),
        range: (usize, usize),
    ) -> Result<Option<Bytes>, StoreError> {
        // For a large read, the header adds almost no cost.
        if (last - first) * BLOCK > GAP_MAX || !self.0.tables.has(target, record) {
            return Ok(None);
        }
        let read = self.0.data.read_at(record.position + (BLOCK + first * BLOCK) as u64, (last - first) * BLOCK);
        let data = read.await.map_err(|error| StoreError::Disk(Rc::new(error)))?.freeze();
        let checked = |table: &[u8]| self.checked(record, table, first, data.clone(), range).ok();
        Ok(self.0.tables.check(target, record, checked).flatten())
    }

    fn check_header(&self, target: ShardKey, record: RecordRef, block: &[u8]) -> Result<(), StoreError> {
        let fits = RecordHeader::decode(block, self.0.id).is_ok_and(|header| {
            let is_named = header.kind == RecordKind::Data
                && header.placement == target.placement
                && header.chunk == target.chunk
                && header.shard == target.index
                && header.offset == record.offset
                && header.payload_len == record.len;
            is_named || self.0.platform.injected(InjectedBug::NameNotChecked)
        });
        if fits { Ok(()) } else { Err(StoreError::Rot { offset: record.offset, end: record.end_offset() }) }
    }

    /// Checks blocks from `first` on and cuts `range` (bytes of the payload) out of them.
    fn checked(
        &self,
        record: RecordRef,
        header: &[u8],
        first: usize,
        data: Bytes,
        range: (usize, usize),
    ) -> Result<Bytes, StoreError> {
        if self.0.platform.injected(InjectedBug::ReadNotVerified) {
            return Ok(data.slice(range.0 - first * BLOCK..range.1 - first * BLOCK));
        }
        verify_blocks(header, record.len as usize, first, &data).map_err(|block| {
            let offset = record.offset + (block * BLOCK) as u64;
            match is_hole(header) {
                true => StoreError::GivenUp { offset: record.offset, end: record.end_offset() },
                false => StoreError::Rot { offset, end: record.end_offset().min(offset + BLOCK as u64) },
            }
        })?;
        Ok(data.slice(range.0 - first * BLOCK..range.1 - first * BLOCK))
    }
}
