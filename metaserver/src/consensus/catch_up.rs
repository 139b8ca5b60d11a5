//! Members that are behind: the leader keeps log segments for them, and reads their entries from there.
//!
//! `retention` decides how much is kept. Memory holds one segment for each member that is catching up.

use std::ops::Range;
use std::time::Duration;

use platform::disk::DiskError;
use platform::injected::InjectedBug;
use proto::keys;
use proto::rows::ClusterRow;
use raft::{Progress, StateRole};

use super::log::segments::ReadError;
use super::old_entries::Run;
use super::replica::{Core, Replica};
use super::retention::{Needs, Retention, Sizes};
use crate::apply::txn::Txn;

/// The limits on Raft messages in flight to one member. A member that is behind has the lower limit, or it would be
/// sent the whole log at once.
pub(super) const IN_FLIGHT_MAX: usize = 256;
const IN_FLIGHT_BEHIND_MAX: usize = 4;
/// A member that lacks more committed entries than this is behind.
const BEHIND_ENTRIES: u64 = 1000;
/// Entries that were read for a member are freed when it is silent for this long.
const SILENT: Duration = Duration::from_secs(5);

impl Core {
    pub(super) fn leads(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// Whether a member lacks many entries, or one that has left the memory.
    pub(super) fn is_behind(&self, member: u64) -> bool {
        let enough = self.mem.0.borrow().truncated.0.max(self.applied.saturating_sub(BEHIND_ENTRIES));
        self.raw.raft.prs().get(member).is_some_and(|progress| progress.matched < enough)
    }

    /// The other voters and learners, in the order of their ids.
    fn followers(&self) -> Vec<(u64, &Progress)> {
        let others = self.raw.raft.prs().iter().filter(|(id, _)| **id != self.raw.raft.id);
        let mut followers: Vec<_> = others.map(|(id, progress)| (*id, progress)).collect();
        followers.sort_unstable_by_key(|(id, _)| *id);
        followers
    }
}

impl Replica {
    /// Tells Raft how far back the log reaches. Only a leader needs old entries, and only there raft-rs can wait for them.
    pub(super) fn find_old_entries(&self, core: &Core) {
        let mem = &mut *core.mem.0.borrow_mut();
        mem.old.set_first_stored(core.leads().then(|| self.0.segments.first_index(mem.truncated.0)).flatten());
    }

    /// Ends a leader's turn: starts the read that Raft waits for, frees what was sent, and limits what is in flight.
    pub(super) fn serve_followers(&self, core: &mut Core) {
        let now = self.0.platform.clock().now();
        let is_heard = |id: u64| core.heard.get(&id).is_some_and(|heard| now < *heard + SILENT);
        let followers = core.followers();
        self.start_reading(core);
        let is_needed = |run: Range<u64>| followers.iter().any(|(id, at)| run.contains(&at.next_idx) && is_heard(*id));
        core.mem.0.borrow_mut().old.retain(is_needed);
        for id in followers.into_iter().map(|(id, _)| id).collect::<Vec<_>>() {
            let in_flight = if core.is_behind(id) { IN_FLIGHT_BEHIND_MAX } else { IN_FLIGHT_MAX };
            core.raw.raft.adjust_max_inflight_msgs(id, in_flight);
        }
    }

    fn start_reading(&self, core: &Core) {
        let mem = &mut *core.mem.0.borrow_mut();
        let Some(index) = mem.old.wanted.take().filter(|_| !mem.old.is_reading) else { return };
        mem.old.is_reading = true;
        let this = self.clone();
        let term_before = mem.old.term(index - 1);
        let readable = mem.old.readable_from..mem.truncated.0 + 1;
        self.0.platform.tasks().spawn(async move {
            let read = this.read_run(index, term_before, readable).await;
            this.end_reading(&mut this.0.core.borrow_mut(), read);
            this.0.work.notify_one();
        });
    }

    /// Reads the segment with entry `index`, and the term before that entry unless it is known.
    async fn read_run(&self, index: u64, term_before: Option<u64>, readable: Range<u64>) -> Result<Run, ReadError> {
        let read = async |index| {
            let entries = self.0.segments.read(&self.0.platform, index, readable.clone()).await?;
            Ok(Run { entries, term_before: None })
        };
        let mut run = read(index).await?;
        if run.indexes().start == index {
            run.term_before = match term_before {
                Some(term) => Some(term),
                None => read(index - 1).await?.term(index - 1),
            };
        }
        Ok(run)
    }

    fn end_reading(&self, core: &mut Core, read: Result<Run, ReadError>) {
        core.mem.0.borrow_mut().old.is_reading = false;
        match read {
            Ok(run) if core.leads() => {
                self.0.platform.cover("old log entries are read");
                let waiting = core.followers().into_iter().filter(|(_, at)| run.indexes().contains(&at.next_idx));
                let waiting: Vec<u64> = waiting.map(|(id, _)| id).collect();
                core.mem.0.borrow_mut().old.insert(run);
                waiting.into_iter().for_each(|id| core.raw.raft.send_append(id));
            }
            Ok(_) | Err(ReadError::Trimmed) => self.find_old_entries(core),
            Err(ReadError::Damaged { end, why }) => {
                self.0.platform.cover("old log entries cannot be read");
                tracing::warn!(why, "old log entries cannot be read; a replica that lacks them gets a snapshot");
                let readable_from = core.mem.0.borrow().old.readable_from.max(end);
                core.mem.0.borrow_mut().old.readable_from = readable_from;
                self.find_old_entries(core);
            }
        }
    }

    /// Archives or removes the segments that the flushed state holds, and removes archived ones that are not kept.
    pub(super) async fn trim_log(&self) -> Result<(), DiskError> {
        // The directory of a stopped replica may belong to its successor.
        if self.stopped().is_some() {
            return Ok(());
        }
        let (trimmable, retention) = {
            let core = self.0.core.borrow();
            (core.trimmable, Retention::new(self.needs(&core), self.sizes()?))
        };
        let is_kept = |last_index, count| retention.keeps(last_index, count);
        let trimmed = self.0.segments.trim(&self.0.platform, trimmable, is_kept).await;
        self.find_old_entries(&self.0.core.borrow());
        trimmed
    }

    fn needs(&self, core: &Core) -> Needs {
        if !core.leads() {
            // During an election it keeps what it has, since it may win.
            let may_win = core.raw.raft.leader_id == raft::INVALID_ID && self.0.segments.archived_count() > 0;
            return Needs { others: may_win.then_some(0), ..Needs::default() };
        }
        let mut needs = Needs::default();
        let oldest = core.mem.0.borrow().oldest_index();
        for (id, progress) in core.followers() {
            // A new leader does not know yet how far a member's log matches, so it keeps everything from the oldest
            // entry. The matching entry itself is kept because Raft needs its term.
            let from = progress.matched.max(oldest);
            let (need, from) = match core.transfers.pinned_index(id) {
                Some(_) if self.0.platform.injected(InjectedBug::SnapshotLogTrimmed) => continue,
                Some(index) => (&mut needs.after_snapshot, from.max(index)),
                // This member is too far behind for the log and needs a snapshot anyway, so nothing is kept for it.
                None if progress.next_idx <= oldest => continue,
                None => (&mut needs.others, from),
            };
            *need = Some(need.map_or(from, |other| other.min(from)));
        }
        core.transfers.backups.add_needs(&mut needs, oldest);
        needs
    }

    /// The cluster's feature level in the applied state.
    pub(super) fn feature_level(&self) -> u64 {
        // A state that cannot be read stops the replica elsewhere.
        let cluster = Txn::new(&self.0.store).get::<ClusterRow>(&keys::cluster()).ok().flatten();
        cluster.map_or(proto::level::FIRST, |cluster| cluster.feature_level)
    }

    fn sizes(&self) -> Result<Sizes, DiskError> {
        Ok(Sizes {
            segment_bytes: self.0.config.segment_size,
            archived_segments: self.0.segments.archived_count(),
            log_bytes_min: self.0.config.catch_up.log_bytes_min,
            state_bytes: self.0.store.size_bytes(),
            space: self.0.disk.space()?,
            level: self.feature_level(),
        })
    }
}
