//! Recovery of a replica that may have lost its vote or entries that it acknowledged.
//!
//! Until every other voter has reported its log end, the replica neither votes, campaigns nor acknowledges. It asks
//! twice, and accepts the second answers if no replica restarted in between. That is enough: an entry that relied on a
//! lost acknowledgement came from some leader process. If that process still ran at the second request, its reported
//! log holds the entry. If it had ended before the first, the other replicas of the entry's quorum held it by then, and
//! so at the second request too.
//!
//! The replica then takes part again, in the highest reported term, with its vote in that term used up. Until its own
//! log reaches the furthest reported log end, it votes only for candidates whose log does.
//!
//! If a voter never answers while the others keep a leader, as three of five can, the replica gives up its id and
//! rejoins under a new one.
//!
//! Every replica that restarts does this, because a directory that was restored from an older copy looks like any other.
//! But without evidence of a loss, it stops waiting after `PATIENCE`: two replicas of three must not wait for a third
//! that is gone. A torn write is no evidence; it was never acknowledged if the disk honours flushes.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use platform::injected::InjectedBug;
use proto::disk::vote_state::Recovery;
use proto::plans::{LogEnd, LogEndRequest};
use proto::service::{Answer, Request};
use raft::StateRole;
use raft::prelude::{Message, MessageType};
use types::ids::StoreId;

use super::recovery_state::Recovering;
use super::replica::{Core, Replica};

/// How long an answer may take.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The first and the longest pause between two rounds of questions. Replicas of one process start moments apart.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// How long a replica without evidence of a loss waits for the missing answers, and then for a leader.
const PATIENCE: Duration = Duration::from_secs(3);
/// The floor is the term and index that the log must reach. A replica that has stopped waiting for answers uses this
/// one, which every log reaches.
const NO_FLOOR: (u64, u64) = (0, 0);

impl Replica {
    /// Whether Raft may see a message. During recovery, the commit index of heartbeats is cleared.
    pub(super) fn admits_message(&self, core: &mut Core, message: &mut Message) -> bool {
        let last = core.raw.raft.raft_log.last_index();
        let kind = message.msg_type();
        let beyond = kind == MessageType::MsgHeartbeat && message.commit > last;
        let injected = self.0.platform.injected_bugs();
        if beyond && (injected.has(InjectedBug::DoubtIgnored) || injected.has(InjectedBug::LogCutAtRot)) {
            message.commit = last;
            return true;
        }
        if beyond && !core.recovery.as_ref().is_some_and(|recovery| recovery.has_forgotten) {
            // This replica once acknowledged more than its log holds.
            self.0.platform.cover("log is shorter than was acknowledged");
            self.begin_recovery(core);
        }
        let Some(recovery) = &mut core.recovery else { return true };
        recovery.begin_waiting();
        match kind {
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                let enough = recovery.is_covered_by((message.log_term, message.index));
                self.0.platform.cover(if enough { "vote during recovery" } else { "vote refused during recovery" });
                enough
            }
            MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot => {
                if kind == MessageType::MsgHeartbeat {
                    // A heartbeat's commit index relies on what this replica once acknowledged, but uncommitted entries
                    // may be at those indexes now. An append detects that, because it names the preceding entry.
                    message.commit = 0;
                }
                recovery.note_leader(self.0.platform.clock().now());
                if recovery.floor.is_some() {
                    recovery.waited = Some(Duration::ZERO);
                }
                recovery.floor.is_some()
            }
            _ => false,
        }
    }

    fn begin_recovery(&self, core: &mut Core) {
        let voters = core.raw.raft.prs().conf().to_conf_state().voters;
        core.recovery = Some(Recovering::new(Recovery::Forgot, (core.applied, voters)));
        let raft = &mut core.raw.raft;
        if raft.state != StateRole::Follower {
            let term = raft.term;
            raft.become_follower(term, raft::INVALID_ID);
        }
        let mut vote_state = self.0.vote_state.get();
        vote_state.recovery = Recovery::Forgot;
        self.0.vote_state.set(vote_state);
        self.0.platform.tasks().spawn(self.clone().resolve_recovery());
    }

    /// Asks the others until they have answered.
    pub(super) async fn resolve_recovery(self) {
        let mut pause = PAUSE_MIN;
        loop {
            if self.stopped().is_some() || !self.awaits_log_ends() {
                return;
            }
            if self.must_rejoin() {
                self.0.platform.cover("recovering replica rejoins");
                return self.stop("it may have lost entries, and a voter that could tell does not answer".to_owned());
            }
            if let Some(first) = self.collect_log_ends().await
                && let Some(second) = self.collect_log_ends().await
            {
                let starts =
                    |ends: &[LogEnd]| -> Vec<(u64, u64)> { ends.iter().map(|end| (end.raft_id, end.start)).collect() };
                if starts(&first) == starts(&second) {
                    self.heard(&second);
                    return;
                }
            }
            self.0.platform.clock().sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Whether its next start should be under a new Raft id.
    pub fn must_rejoin(&self) -> bool {
        self.0.core.borrow().recovery.as_ref().is_some_and(Recovering::must_rejoin)
    }

    /// Whether recovery still needs the other replicas' answers.
    pub fn awaits_log_ends(&self) -> bool {
        self.0.core.borrow().recovery.as_ref().is_some_and(|recovery| recovery.floor.is_none())
    }

    /// A tick during recovery. Without evidence of a loss and without progress, the replica gives up its floor.
    pub(super) fn tick_recovery(&self, core: &mut Core) {
        // It must not campaign, but it must see that a leader is silent.
        core.raw.raft.election_elapsed += 1;
        let own = &self.0.config;
        let Some(recovery) = core.recovery.as_mut().filter(|recovery| !recovery.has_forgotten) else { return };
        // A replica that knows no other voter may never hear one. It waits from when its process answers calls for it:
        // the other replicas of the process have opened their directories by then.
        if recovery.voters.1.iter().all(|id| *id == own.raft_id) && self.0.peers.is_local(&own.address) {
            recovery.begin_waiting();
        }
        let Some(waited) = &mut recovery.waited else { return };
        *waited += own.tick;
        if *waited >= PATIENCE {
            self.give_up_floor(core);
        }
    }

    /// Stops waiting for missing answers, for a caller that knows that none will come. No effect if there is evidence
    /// of a loss.
    pub fn stop_waiting(&self) {
        if self.awaits_log_ends() {
            self.give_up_floor(&mut self.0.core.borrow_mut());
        }
    }

    fn give_up_floor(&self, core: &mut Core) {
        let Some(recovery) = core.recovery.as_mut().filter(|recovery| !recovery.has_forgotten) else { return };
        if recovery.floor.replace(NO_FLOOR) != Some(NO_FLOOR) {
            self.0.platform.cover("restarted replica stops waiting");
            tracing::info!("nothing shows a loss, so this replica stops waiting for the others");
            self.end_recovery_if_caught_up(core);
        }
    }

    /// One answer of each other voter, in order; `None` if one is missing or if the set of voters has changed.
    async fn collect_log_ends(&self) -> Option<Vec<LogEnd>> {
        let others = self.other_voters()?;
        let answers = join_all(others.iter().map(|id| self.ask_log_end(*id))).await;
        // If a new incarnation answers in a voter's place, that voter never will; only a known loss justifies waiting.
        let counts = |end: &LogEnd, id: u64| end.raft_id == id || !self.has_forgotten();
        let ends = answers.into_iter().zip(&others).map(|(end, id)| end.filter(|end| counts(end, *id)));
        let mut ends: Option<Vec<LogEnd>> = ends.collect();
        if ends.is_none() || others.is_empty() {
            // The other known replicas are asked too. They know the current voters if the former ones are gone, or if
            // this replica is no longer the only voter.
            let is_asked = |id: &u64| *id == self.0.config.raft_id || others.contains(id);
            let rest: Vec<u64> = self.members().into_keys().filter(|id| !is_asked(id)).collect();
            let answers = join_all(rest.iter().map(|id| self.ask_log_end(*id))).await;
            let is_silent_contact =
                |(id, end): (&u64, Option<LogEnd>)| end.is_none() && self.0.config.other_contacts().any(|at| at == *id);
            // A heartbeat has proved that a leader exists, so a sole voter must find it, or there would be two.
            let is_unproven = if self.has_forgotten() {
                is_sole_voter(&self.0.core.borrow())
            } else {
                rest.iter().zip(answers).any(is_silent_contact)
            };
            ends = ends.filter(|_| !is_unproven);
        }
        let now = self.other_voters()?;
        let changed = now.iter().collect::<BTreeSet<_>>() != others.iter().collect();
        tracing::debug!(?others, ?ends, changed, "log ends heard");
        ends.filter(|_| !changed)
    }

    fn has_forgotten(&self) -> bool {
        self.0.core.borrow().recovery.as_ref().is_some_and(|recovery| recovery.has_forgotten)
    }

    async fn ask_log_end(&self, id: u64) -> Option<LogEnd> {
        let Some(address) = self.0.core.borrow().members.get(&id).cloned() else {
            tracing::debug!(other = format!("{id:x}"), "address is not known");
            return None;
        };
        let ask = Request::LogEnd(LogEndRequest { raft_id: self.0.config.raft_id, last_index: self.matching_index() });
        let call = self.0.peers.call(&address, StoreId(id), self.0.peers.new_request(), ask, Bytes::new(), TIMEOUT);
        match call.await.map(|reply| reply.answer) {
            // An earlier incarnation of this replica had the same address.
            Ok(Answer::LogEnd(end)) if end.raft_id != self.0.config.raft_id => {
                self.note_answer(&end);
                Some(end)
            }
            Ok(_) => None,
            Err(error) => {
                tracing::debug!(other = format!("{id:x}"), address, %error, "log end not heard");
                None
            }
        }
    }

    /// The other voters, as far as known. Entries replayed during recovery may change them.
    fn other_voters(&self) -> Option<Vec<u64>> {
        let core = &mut *self.0.core.borrow_mut();
        let recovery = core.recovery.as_mut()?;
        if core.applied > recovery.voters.0 {
            recovery.voters = (core.applied, core.raw.raft.prs().conf().to_conf_state().voters);
        }
        let own = self.0.config.raft_id;
        Some(recovery.voters.1.iter().copied().filter(|id| *id != own).collect())
    }

    /// Adopts the answer's voters and addresses if they are newer.
    fn note_answer(&self, end: &LogEnd) {
        let core = &mut *self.0.core.borrow_mut();
        let Some(recovery) = &mut core.recovery else { return };
        recovery.begin_waiting();
        recovery.committed = recovery.committed.max(end.applied);
        if !end.voters.is_empty() && end.applied > recovery.voters.0 {
            recovery.voters = (end.applied, end.voters.clone());
            core.learn_members(end);
        }
    }

    fn heard(&self, ends: &[LogEnd]) {
        let core = &mut *self.0.core.borrow_mut();
        let Some(recovery) = core.recovery.as_mut().filter(|recovery| recovery.floor.is_none()) else { return };
        let floor = ends.iter().map(|end| (end.last_term, end.last_index)).max().unwrap_or_default();
        let term = ends.iter().map(|end| end.term).max().unwrap_or_default();
        (recovery.floor, recovery.waited) = (Some(floor), Some(Duration::ZERO));
        self.0.platform.cover("recovering replica has all log ends");
        tracing::info!(?floor, term, "the others have been heard");
        let raft = &mut core.raw.raft;
        if term > raft.term || raft.state != StateRole::Follower {
            let term = term.max(raft.term);
            raft.become_follower(term, 0);
        }
        if raft.vote == 0 {
            // It may have voted in this term; a vote for itself blocks a second one.
            raft.vote = self.0.config.raft_id;
        }
        self.end_recovery_if_caught_up(core);
        self.0.work.notify_one();
    }

    /// Ends recovery once the log reaches as far as the others' did.
    pub(super) fn end_recovery_if_caught_up(&self, core: &mut Core) {
        let log = &core.raw.raft.raft_log;
        let end = (log.last_term(), log.last_index());
        let durable = log.persisted >= end.1;
        if durable && core.recovery.as_ref().is_some_and(|recovery| recovery.is_covered_by(end)) {
            self.end_recovery(core);
        }
    }

    fn end_recovery(&self, core: &mut Core) {
        tracing::info!("this replica takes part again");
        core.recovery = None;
        let mut vote_state = self.0.vote_state.get();
        vote_state.recovery = Recovery::None;
        self.0.vote_state.set(vote_state);
        if is_sole_voter(core) && core.raw.raft.leader_id == raft::INVALID_ID {
            // A sole voter need not wait for an election timeout. If Raft refuses, that timeout starts one later.
            let _ = core.raw.campaign();
        }
        self.0.work.notify_one();
    }
}

fn is_sole_voter(core: &Core) -> bool {
    core.raw.raft.promotable() && core.raw.raft.prs().is_singleton()
}
