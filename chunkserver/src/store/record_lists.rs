//! Finds the records of a range of a shard. The list of a sealed shard is read from the base when it is needed, and
//! kept in a cache; if it is damaged there, it is rebuilt from the shard's slots.

use std::ops::Range;
use std::rc::Rc;

use platform::disk::File;
use proto::disk::packed::{RecordList, RecordRef};
use proto::disk::store_journal::{FileRange, decode_list};
use types::ids::PlacementId;

use super::checkpoint::window::FileWindow;
use super::recovery::tail::{self, SlotReader};
use super::shard::ShardKey;
use super::shards::sealed::ListLocation;
use super::{Store, StoreError};

impl Store {
    /// Position and payload length of each durable data record of a shard, in order of offset; none if the shard's
    /// list is only on the disk. For fault injection and checkers.
    pub fn records(&self, placement: PlacementId) -> Vec<(u64, u32)> {
        let state = self.0.state.borrow();
        let place = |record: RecordRef| (record.position, record.len);
        if let Some(shard) = state.shards.open(placement) {
            return shard.records.iter().copied().map(place).collect();
        }
        let list = state.shards.sealed(placement).and_then(|shard| match &shard.list {
            ListLocation::Memory(list) => Some(list.clone()),
            ListLocation::Base { .. } => state.lists.peek(placement),
        });
        list.map_or_else(Vec::new, |list| list.iter().map(place).collect())
    }

    /// The records that hold bytes of `offset..end`, all of which must be durable.
    pub(super) async fn find_records(
        &self,
        target: ShardKey,
        offset: u64,
        end: u64,
    ) -> Result<Vec<RecordRef>, StoreError> {
        let (file, range) = {
            let state = &mut *self.0.state.borrow_mut();
            let shard = state.shards.view(target.placement).filter(|shard| shard.key == target);
            let len = shard.ok_or(StoreError::NoShard)?.state.len;
            if end > len {
                return Err(StoreError::Beyond { len });
            }
            if let Some(shard) = state.shards.open(target.placement) {
                return Ok(shard.find(offset, end).to_vec());
            }
            match &state.shards.sealed(target.placement).ok_or(StoreError::NoShard)?.list {
                ListLocation::Memory(list) => return Ok(list.find(offset, end)),
                ListLocation::Base { file, range } => match state.lists.get(target.placement) {
                    Some(list) => return Ok(list.find(offset, end)),
                    None => (Rc::clone(file), *range),
                },
            }
        };
        // Boxed, so that the future of every other read stays small.
        let list = Box::pin(self.fetch_list(target.placement, file, range)).await?;
        Ok(list.find(offset, end))
    }

    /// The records for a range that ends beyond `len`, the length of the shard. Fails with `Beyond` unless recovery has cut
    /// them off and the shard is still unsealed.
    ///
    /// Clients read only acknowledged ranges, and a range of a chunk is written once. So a block whose checksum matches has the
    /// right bytes, although the store cannot tell whether its record was acknowledged.
    pub(super) async fn find_cut_records(
        &self,
        placement: PlacementId,
        range: Range<u64>,
        len: u64,
    ) -> Result<Vec<RecordRef>, StoreError> {
        let mut records;
        let slots;
        let cut_records;
        {
            let state = self.0.state.borrow();
            let shard = state.shards.open(placement).filter(|shard| shard.cut && !shard.sealed);
            let shard = shard.ok_or(StoreError::Beyond { len })?;
            let last_slot = shard.records.last().map(|record| record.position / self.0.config.slot_size);
            let first = shard.slots.iter().position(|(slot, _)| Some(*slot) == last_slot).unwrap_or(0);
            records = shard.find(range.start, len).to_vec();
            slots = shard.slots[first..].to_vec();
            cut_records = Rc::clone(&shard.cut_records);
        }
        let search = async || {
            tail::records_from(&self.slot_reader(), placement, &slots, len).await.map(|found| RecordList::pack(&found))
        };
        let list = cut_records.get_or_try_init(search).await.map_err(Rc::new)?;
        records.extend(list.find(range.start.max(len), range.end));
        let found_end = records.last().map_or(len, |record| record.end_offset().max(len));
        if found_end < range.end {
            return Err(StoreError::Beyond { len: found_end });
        }
        tracing::debug!(%placement, len, ?range, "records beyond the cut of a shard are read");
        Ok(records)
    }

    async fn fetch_list(
        &self,
        placement: PlacementId,
        file: Rc<File>,
        range: FileRange,
    ) -> Result<RecordList, StoreError> {
        let mut window = FileWindow::exact(&file);
        let read = window.read(range.offset, range.len.into()).await.map_err(|error| error.to_string());
        match read.and_then(|bytes| decode_list(bytes, self.0.id, placement).map_err(|error| error.to_string())) {
            Ok(list) => {
                self.0.state.borrow_mut().lists.insert(placement, list.clone());
                Ok(list)
            }
            Err(error) => {
                tracing::warn!(store = %self.0.id, %placement, error, "a record list is damaged, reading the shard's slots");
                self.rebuild_list(placement).await
            }
        }
    }

    /// Rebuilds a sealed shard's record list from its slots. The list stays in memory until the next base includes it.
    async fn rebuild_list(&self, placement: PlacementId) -> Result<RecordList, StoreError> {
        let sealed = self.0.state.borrow().shards.sealed(placement).ok_or(StoreError::NoShard)?.unpack();
        let list = RecordList::pack(&tail::records_of(&self.slot_reader(), sealed).await.map_err(Rc::new)?);
        self.0.platform.cover("record list is rebuilt");
        self.0.state.borrow_mut().shards.move_list(placement, ListLocation::Memory(list.clone()));
        self.0.checkpoints.is_base_damaged.set(true);
        Ok(list)
    }

    fn slot_reader(&self) -> SlotReader<'_> {
        SlotReader {
            data: &self.0.data,
            store: self.0.id,
            slot_size: self.0.config.slot_size,
            progress: &|| (),
            cut_at_rot: false,
        }
    }
}
