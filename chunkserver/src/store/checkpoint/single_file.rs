//! The checkpoint below feature level 14: one file with every shard and record, replaced whole.

use platform::disk::DiskError;
use proto::disk::checkpoint::{Checkpoint, ShardEntry};
use proto::disk::packed::{RecordList, RecordRef};
use proto::disk::store_files::CHECKPOINT;
use types::ids::PlacementId;

use super::snapshot::Covered;
use crate::store::Store;
use crate::store::shard::Shard;
use crate::store::shards::sealed::{ListLocation, SealedShard};

/// A sealed shard on its way to the thread that encodes the file.
struct PackedEntry {
    without_records: ShardEntry,
    list: RecordList,
}

impl Store {
    pub(super) async fn write_single_file(&self) -> Result<(), DiskError> {
        let (mut checkpoint, sealed, covered) = {
            let state = self.0.state.borrow();
            let (scrubbed, scrub_began_ms) = self.0.scrubbed.get();
            let checkpoint = Checkpoint {
                next_slot_sequence: state.slots.next_sequence(),
                scrubbed: scrubbed.0,
                scrub_began_ms,
                orphans_ms: self.0.orphans_ms,
                deleted: state.deleted.steps(),
                forgotten: state.deleted.forgotten(),
                shards: state.shards.all_open().filter(|shard| shard.is_worth_keeping()).map(Shard::entry).collect(),
            };
            let sealed: Vec<PackedEntry> = state.shards.sealed_after(PlacementId(0)).map(PackedEntry::of).collect();
            (checkpoint, sealed, Covered::all_of(&state))
        };
        let encode = move || {
            checkpoint.shards.extend(sealed.into_iter().map(PackedEntry::unpack));
            checkpoint.shards.sort_by_key(|shard| shard.name.placement);
            checkpoint.encode_file()
        };
        let bytes = self.0.platform.blocking_pool().run(encode).await;
        self.0.disk.write_file(CHECKPOINT, &bytes).await?;
        self.checkpointed(covered);
        // A failed attempt to write the first base may have restricted which slots can be taken, so allow all of them
        // again.
        self.0.state.borrow_mut().slots.allow_all();
        Ok(())
    }
}

impl PackedEntry {
    fn of(shard: &SealedShard) -> PackedEntry {
        let ListLocation::Memory(list) = &shard.list else { panic!("a store without a journal has a base") };
        PackedEntry { without_records: shard.unpack().entry(), list: list.clone() }
    }

    fn unpack(self) -> ShardEntry {
        let triple = |record: RecordRef| [record.offset, record.position, u64::from(record.len)];
        ShardEntry { records: self.list.iter().flat_map(triple).collect(), ..self.without_records }
    }
}
