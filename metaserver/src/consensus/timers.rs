//! Raft's clock, and what a slow log disk changes about it.
//!
//! The election timeout is half a second, so that a dead leader is soon replaced. A log write on a busy disk can take longer.
//! So the time that a vote spends on a disk does not count, and a follower that is still writing answers heartbeats. None of
//! this affects what is committed (docs/decisions/consensus.md).

use std::time::Duration;

use platform::clock::Instant;
use raft::prelude::{Message, MessageType};
use raft::{RaftLog, StateRole};

use super::replica::{Core, Input, ReadWaiter, Replica};
use super::storage::SharedMem;

/// A replica does not campaign while a write takes this long, and a leader gives way to followers that are quicker.
const LONG_WRITE: Duration = Duration::from_secs(1);
/// A write that takes this long hangs, whatever else its disk completes. A candidate waits no longer for a vote.
const LONGEST_WRITE: Duration = Duration::from_secs(10);
/// A follower is quicker than its leader if it needs this many times less for an entry. On equal disks the leader's
/// write may have waited behind another one, and behind its vote state.
const QUICKER: u32 = 8;

/// What the ticks of one replica remember.
#[derive(Default)]
struct Ticks {
    /// For how many ticks in a row a sick follower has held its campaign back.
    held: usize,
    /// The end of the log at the last tick.
    last_index: u64,
    watched: Option<WatchedEntry>,
}

/// An entry that the leader has proposed and not yet written.
struct WatchedEntry {
    index: u64,
    proposed_at: Instant,
    /// How long the followers took to commit it by themselves.
    committed_after: Option<Duration>,
}

impl Ticks {
    /// Whether the leader takes far longer to write an entry than a majority of the others did.
    fn is_outrun(&mut self, log: &RaftLog<SharedMem>, now: Instant) -> bool {
        self.watched.take_if(|entry| entry.index <= log.persisted);
        let index = log.last_index();
        if index > self.last_index.max(log.persisted) {
            self.watched.get_or_insert(WatchedEntry { index, proposed_at: now, committed_after: None });
        }
        let Some(entry) = self.watched.as_mut().filter(|entry| entry.index <= log.committed) else { return false };
        let age = now.saturating_since(entry.proposed_at);
        age >= LONG_WRITE.max(*entry.committed_after.get_or_insert(age) * QUICKER)
    }
}

impl Replica {
    pub(super) async fn tick(self) {
        let micros = self.0.config.tick.as_micros() as u64;
        let mut ticks = Ticks::default();
        loop {
            // Random tick lengths keep replicas from starting elections at the same time.
            let drawn = micros * 3 / 4 + self.0.platform.random().below(micros / 2 + 1);
            self.0.platform.clock().sleep(Duration::from_micros(drawn)).await;
            if self.stopped().is_some() {
                return;
            }
            self.look_for_damage();
            self.tick_once(&mut self.0.core.borrow_mut(), &mut ticks);
            self.0.work.notify_one();
        }
    }

    fn tick_once(&self, core: &mut Core, ticks: &mut Ticks) {
        // The leader's heartbeats wait in the inbox meanwhile.
        if core.has_backlog() {
            return;
        }
        let leads = core.raw.raft.state == StateRole::Leader;
        if leads && self.must_step_down(core, ticks) {
            tracing::warn!(replica = format!("{:x}", self.0.config.raft_id), "log disk does not answer, stepping down");
            let term = core.raw.raft.term;
            core.raw.raft.become_follower(term, raft::INVALID_ID);
        } else if !leads && self.waits_for_a_disk(core) {
            self.0.platform.cover("election timer waits for a disk");
        } else if core.recovery.is_some() {
            self.tick_recovery(core);
        } else if self.holds_campaign_back(core, ticks.held) {
            ticks.held += 1;
        } else {
            ticks.held = 0;
            core.raw.tick();
        }
        ticks.last_index = core.raw.raft.raft_log.last_index();
        ticks.watched.take_if(|_| !leads);
        self.promote(core);
        // Retry pending reads, in case their messages were lost.
        let lost: Vec<ReadWaiter> = std::mem::take(&mut core.reads).into_values().flatten().collect();
        core.inbox.extend(lost.into_iter().map(Input::Read));
    }

    /// A leader applies nothing that it has not written, so it must not lead where others could do better. Under an overload of
    /// all disks none could.
    fn must_step_down(&self, core: &Core, ticks: &mut Ticks) -> bool {
        let is_outrun = ticks.is_outrun(&core.raw.raft.raft_log, self.0.platform.clock().now());
        // A sole voter would only elect itself again, with log entries that are not yet durable, which breaks an invariant of
        // raft-rs.
        !core.raw.raft.prs().is_singleton() && (self.write_hangs() || is_outrun)
    }

    /// Whether the election timer stands still, for this replica's own write or for a vote that another one is writing.
    fn waits_for_a_disk(&self, core: &mut Core) -> bool {
        let is_candidate = core.raw.raft.state == StateRole::Candidate;
        let began = self.0.leader_known_since.get();
        // After a split vote that went quickly, the quick voters can settle the next election between themselves.
        let after_refusal = core.vote_refused_at.filter(|at| *at >= began).map(|at| at.saturating_since(began) * 3);
        let patience = after_refusal.unwrap_or(LONGEST_WRITE).min(LONGEST_WRITE);
        if is_candidate && self.0.platform.clock().now() >= began + patience {
            core.awaited_voters.clear();
        }
        self.write_age().is_some_and(|age| age >= LONG_WRITE || !self.has_durable_vote(core))
            || is_candidate && !core.awaited_voters.is_empty()
    }

    /// Keeps a sick or damaged follower at the end of its election timeout for two more. Raft's timer is not slowed instead, because a
    /// follower refuses to vote until that has run out.
    fn holds_campaign_back(&self, core: &mut Core, held_ticks: usize) -> bool {
        let raft = &mut core.raw.raft;
        let timeout = raft.randomized_election_timeout();
        let is_due = raft.state == StateRole::Follower && raft.election_elapsed + 1 >= timeout;
        let is_unfit = self.0.is_sick.get() || self.0.handles_damage.get();
        let holds = is_unfit && is_due && held_ticks < 2 * timeout;
        if holds {
            raft.election_elapsed = timeout;
        }
        holds
    }

    /// Whether the answers to heartbeats pass the write that is under way. They acknowledge no entry, and without them the leader
    /// would take a slow majority for a lost one. A quick write is not passed, because each answer makes the leader send again.
    pub(super) fn answers_heartbeats_early(&self, core: &Core) -> bool {
        self.write_age().is_some_and(|age| age >= self.0.config.tick * 2)
            && self.has_durable_vote(core)
            && core.recovery.is_none()
            && !self.write_hangs()
    }

    fn write_age(&self) -> Option<Duration> {
        self.0.writing.get().map(|began| self.0.platform.clock().now().saturating_since(began))
    }

    fn write_hangs(&self) -> bool {
        let now = self.0.platform.clock().now();
        self.write_age()
            .is_some_and(|age| age >= LONGEST_WRITE || age >= LONG_WRITE && self.0.disk.activity().hangs(now))
    }

    fn has_durable_vote(&self, core: &Core) -> bool {
        self.0.kept.get().is_some_and(|kept| kept.term == core.raw.raft.term && kept.vote == core.raw.raft.vote)
    }
}

impl Core {
    /// Learns from a message whether its sender will be writing a vote for this replica. Raft has yet to see the message.
    pub(super) fn note_voter(&mut self, message: &Message, now: Instant) {
        if !matches!(self.raw.raft.state, StateRole::PreCandidate | StateRole::Candidate) {
            self.awaited_voters.clear();
        }
        let term = self.raw.raft.term;
        match message.msg_type() {
            MessageType::MsgRequestPreVoteResponse if !message.reject => _ = self.awaited_voters.insert(message.from),
            MessageType::MsgTimeoutNow => _ = self.awaited_voters.insert(message.from),
            MessageType::MsgRequestVoteResponse if message.term >= term => {
                self.awaited_voters.remove(&message.from);
                self.vote_refused_at = message.reject.then_some(now).or(self.vote_refused_at);
            }
            // It is in this term and campaigns itself, so its answer was lost.
            MessageType::MsgRequestPreVote if message.term > term => _ = self.awaited_voters.remove(&message.from),
            _ => {}
        }
    }
}
