//! Applies committed entries into the state's write buffer, and has that buffer stored in the background.

use std::time::Duration;

use platform::injected::InjectedBug;
use platform::work::Work;
use proto::keys;
use proto::operations::{Body, Command};
use proto::outcome::Outcome;
use raft::StateRole;
use raft::eraftpb::EntryType;

use super::failed_entry::at_entry;
use super::local_rows::{applied_key, encode_applied};
use super::replica::{Core, Replica, Waiter};
use super::shared_changes::AppliedRun;
use super::storage::SharedEntry;
use crate::apply::txn::Txn;
use crate::apply::{apply, homes};
use crate::store::StoreFault;
use crate::store::buffer::Fill;

/// The write buffer is stored when it has this much, or is this old.
const BUFFER_ENTRIES: u64 = 256;
const BUFFER_BYTES: usize = 1 << 20;
const BUFFER_AGE: Duration = Duration::from_millis(500);

/// What is left to do when the changes of some entries are in the state.
#[derive(Default)]
struct FollowUp {
    outcomes: Vec<(Waiter, Box<Outcome>)>,
    is_hash_due: bool,
}

impl Replica {
    pub(super) fn apply_entries(&self, core: &mut Core, mut entries: &[SharedEntry]) -> Result<(), StoreFault> {
        while !entries.is_empty() {
            let shared = self.0.config.shared_changes.next_after(core.applied);
            match shared.filter(|_| core.raw.raft.state == StateRole::Follower) {
                Some(run) if self.can_take(core, &run, entries) => {
                    self.0.platform.cover("follower takes the leader's changes");
                    self.advance_state(core, &run)?;
                }
                // Stop where the leader's changes begin, so that they can be taken next.
                Some(run) if run.after_index > core.applied => {
                    self.apply_some(
                        core,
                        &entries[..entries.partition_point(|entry| entry.index <= run.after_index).max(1)],
                    )?;
                }
                _ => self.apply_some(core, entries)?,
            }
            entries = &entries[entries.partition_point(|entry| entry.index <= core.applied)..];
        }
        Ok(())
    }

    /// Stores the write buffer whenever that is due, until the replica stops.
    pub(super) async fn store_write_buffer(self) {
        let platform = &self.0.platform;
        let wait_until = async |is_met: fn(Fill) -> bool| {
            while !is_met(self.0.store.buffer_fill()) && self.stopped().is_none() {
                self.0.buffer_grew.notified().await;
            }
        };
        loop {
            wait_until(|fill| fill.entries > 0).await;
            _ = platform.clock().timeout(BUFFER_AGE, wait_until(is_full)).await;
            if self.stopped().is_some() {
                return;
            }
            if let Err(fault) = self.0.store.store_buffer(platform).await {
                return self.stop(fault.to_string());
            }
        }
    }

    fn can_take(&self, core: &Core, run: &AppliedRun, committed: &[SharedEntry]) -> bool {
        (run.after_index == core.applied || self.0.platform.injected(InjectedBug::ChangesTakenOverGap))
            && run.hash_round == core.hash_round
            && committed.iter().any(|entry| entry.index == run.last_index && entry.term == run.last_term)
    }

    /// Applies entries up to the first one after which the state is hashed.
    fn apply_some(&self, core: &mut Core, entries: &[SharedEntry]) -> Result<(), StoreFault> {
        let hash_round = core.hash_round;
        let bad_mark_count = self.bad_marks().count();
        let mut txn = Txn::new(&self.0.store).with_mistakes(self.0.platform.injected_bugs());
        if self.0.platform.is_simulated() {
            txn = txn.checking_homes();
        }
        let mut follow_up = FollowUp::default();
        let mut last = &entries[0];
        for entry in entries {
            last = entry;
            self.apply_entry(core, &mut txn, entry, &mut follow_up)?;
            if follow_up.is_hash_due {
                break;
            }
        }
        txn.put_bytes(applied_key(), encode_applied(last.index, last.term, &core.mem.0.borrow().conf_state));
        let changes = txn.into_changes();
        let run =
            AppliedRun { after_index: core.applied, last_index: last.index, last_term: last.term, hash_round, changes };
        self.advance_state(core, &run)?;
        let changes_only_rows =
            !core.note_commit && core.hash_round == hash_round && self.bad_marks().count() == bad_mark_count;
        if changes_only_rows && core.raw.raft.state == StateRole::Leader {
            self.0.config.shared_changes.publish(run);
        }
        for (waiter, outcome) in follow_up.outcomes {
            // The send fails if the proposer has stopped waiting, which is not an error.
            let _ = waiter.send(Ok(outcome));
        }
        if follow_up.is_hash_due {
            self.hash_state(core);
        }
        Ok(())
    }

    fn apply_entry(
        &self,
        core: &mut Core,
        txn: &mut Txn<'_>,
        entry: &SharedEntry,
        follow_up: &mut FollowUp,
    ) -> Result<(), StoreFault> {
        if entry.entry_type() != EntryType::EntryNormal {
            core.note_commit = true;
            return at_entry(entry.index, || self.apply_change(core, txn, entry));
        }
        if entry.data.is_empty() {
            return Ok(());
        }
        let mut decoded = proto::decode_shared::<Command>(&entry.command());
        let decoded = decoded.as_mut();
        let command = at_entry(entry.index, || decoded.map_err(|error| StoreFault(error.to_string())))?;
        if txn.injected(InjectedBug::ApplyLooksAtClock) {
            command.now_ms = self.0.platform.clock().unix_ms();
        }
        follow_up.is_hash_due = self.is_hash_due(core, txn, command)?;
        if let Some(body) = &command.body {
            self.0.bad_marks.borrow_mut().note(body);
        }
        let outcome = at_entry(entry.index, || apply(txn, command))?;
        homes::check(txn, command);
        self.0
            .platform
            .charge(if matches!(command.body, Some(Body::ChangeTree(_))) { Work::TreeChange } else { Work::Apply }, 1);
        if let Some(observer) = &*self.0.observer.borrow() {
            observer(entry.index, command, &outcome);
        }
        if let Some(waiter) = self.waiter(core, &entry.context) {
            follow_up.outcomes.push((waiter, Box::new(outcome)));
        }
        Ok(())
    }

    fn advance_state(&self, core: &mut Core, run: &AppliedRun) -> Result<(), StoreFault> {
        let entry_count = run.last_index - run.after_index;
        self.publish(core);
        let fill = self.0.store.add_to_buffer(&run.changes, entry_count)?;
        if fill.entries == entry_count || is_full(fill) {
            self.0.buffer_grew.notify_one();
        }
        if run.changes.rows().any(|(key, _)| key.first() == Some(&keys::table::DISK)) {
            self.disks_changed();
        }
        if core.raw.raft.state == StateRole::Leader {
            self.0.changed_trees.borrow_mut().extend(run.changes.rows().filter_map(|(key, _)| keys::tree_of(key)));
        }
        core.applied = run.last_index;
        core.applied_term = run.last_term;
        core.raw.advance_apply_to(run.last_index);
        Ok(())
    }

    fn waiter(&self, core: &mut Core, context: &[u8]) -> Option<Waiter> {
        let (id, number) = context.split_first_chunk::<8>()?;
        if u64::from_be_bytes(*id) != self.0.config.raft_id {
            return None;
        }
        core.waiting.remove(&u64::from_be_bytes(number.try_into().ok()?))
    }
}

fn is_full(fill: Fill) -> bool {
    fill.entries >= BUFFER_ENTRIES || fill.bytes >= BUFFER_BYTES
}
