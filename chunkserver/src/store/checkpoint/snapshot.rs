//! Builds a journal record from the store's state at one moment, and updates the store once that record is durable.
//!
//! Building a record clears no pending state, so if its write fails, the next record covers the same changes.

use platform::injected::InjectedBug;
use proto::disk::packed::RecordList;
use proto::disk::store_journal::{ChangedShard, JournalRecord};
use types::ids::PlacementId;

use crate::store::shard::{Journaled, Shard};
use crate::store::shards::sealed::ListLocation;
use crate::store::shards::{Change, Shards};
use crate::store::{ShardTable, Store};

/// The part of the store's pending changes that a checkpoint includes.
pub(super) struct Covered {
    changes: usize,
    pending_free: usize,
    fresh_records: u64,
    open: Vec<(PlacementId, Journaled)>,
    /// Slots that become usable.
    newly_named: Vec<u64>,
}

impl Covered {
    pub(super) fn all_of(state: &ShardTable) -> Covered {
        Covered {
            changes: state.shards.changes().len(),
            pending_free: state.slots.pending_free(),
            fresh_records: state.fresh_records,
            open: Vec::new(),
            newly_named: Vec::new(),
        }
    }
}

impl Store {
    /// What has changed since the last durable record.
    pub(super) fn next_record(&self) -> (JournalRecord, Covered) {
        let state = &mut *self.0.state.borrow_mut();
        state.shards.pack_all_settled();
        let changes = state.shards.changes().to_vec();
        self.record_of(state, &changes)
    }

    /// The record that begins the journal of a new base: all open shards, all deletions that are remembered, and
    /// `changes`, which were made while the base was written.
    pub(super) fn first_record(&self, changes: &[Change]) -> (JournalRecord, Covered) {
        let state = &mut *self.0.state.borrow_mut();
        state.shards.all_open_mut().for_each(|shard| shard.journaled = None);
        let (mut record, covered) = self.record_of(state, changes);
        record.deleted.extend(state.deleted.iter().map(|placement| placement.0));
        (record, covered)
    }

    /// Updates the store's state after the checkpoint that includes `covered` has become durable.
    pub(super) fn checkpointed(&self, covered: Covered) {
        let state = &mut *self.0.state.borrow_mut();
        state.shards.checkpointed(covered.changes);
        state.slots.checkpointed(covered.pending_free);
        state.slots.add_named(covered.newly_named);
        state.fresh_records -= covered.fresh_records;
        for (placement, journaled) in covered.open {
            if let Some(shard) = state.shards.open_mut(placement) {
                shard.journaled = Some(journaled);
            }
        }
    }

    fn record_of(&self, state: &mut ShardTable, changes: &[Change]) -> (JournalRecord, Covered) {
        let naming = state.slots.name_next(2 * self.0.config.batch_slots());
        let mut covered = Covered { newly_named: naming.new, ..Covered::all_of(state) };
        let (scrubbed, scrub_began_ms) = self.0.scrubbed.get();
        let mut record = JournalRecord {
            next_slot_sequence: state.slots.next_sequence(),
            named_slots: naming.all,
            forgotten: state.deleted.forgotten(),
            scrubbed: scrubbed.0,
            scrub_began_ms,
            orphans_ms: self.0.orphans_ms,
            ..JournalRecord::default()
        };
        for change in changes {
            match *change {
                Change::Sealed(placement) => record.shards.extend(sealed_entry(&state.shards, placement)),
                Change::Deleted(placement) => record.deleted.push(placement.0),
            }
        }
        for shard in state.shards.all_open().filter(|shard| shard.journaled != Some(shard.progress())) {
            record.shards.push(open_entry(shard));
            covered.open.push((shard.placement, shard.progress()));
        }
        if self.0.platform.injected(InjectedBug::SlotsNotNamed) {
            record.named_slots.clear();
        }
        if self.0.platform.injected(InjectedBug::DeletionNotJournaled) {
            record.deleted.clear();
        }
        (record, covered)
    }
}

/// `None` if the shard has been deleted since.
fn sealed_entry(shards: &Shards, placement: PlacementId) -> Option<ChangedShard> {
    let shard = shards.sealed(placement)?;
    let ListLocation::Memory(list) = &shard.list else { panic!("a list has left memory before a checkpoint had it") };
    Some(ChangedShard { summary: shard.summary(), records_kept: 0, records: list.bytes().to_vec() })
}

fn open_entry(shard: &Shard) -> ChangedShard {
    // Only a seal drops records.
    let kept = shard.journaled.filter(|_| !shard.sealed).map_or(0, |journaled| journaled.records);
    let records = RecordList::pack(&shard.records[kept..]).bytes().to_vec();
    ChangedShard { summary: shard.summary(), records_kept: kept as u64, records }
}
