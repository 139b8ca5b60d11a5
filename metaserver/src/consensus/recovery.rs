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
//! A torn write was never acknowledged if the disk honours flushes. So a replica whose log ends in one asks too, but
//! gives up after a timeout: after a power cut, two replicas of three must not wait for a third that is gone.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use platform::clock::Instant;
use platform::injected::InjectedBug;
use proto::plans::{LogEnd, LogEndRequest};
use proto::service::{Answer, Request};
use proto::vote_state::Recovery;
use raft::StateRole;
use raft::prelude::{Message, MessageType};
use types::ids::StoreId;

use super::replica::{Core, Replica};

/// How long an answer may take.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(100);
/// How long a replica with a torn write waits for the others.
const TORN_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of a recovery in progress.
pub(super) struct Recovering {
    level: Recovery,
    since: Instant,
    /// The newest known set of voters, and the applied index at which it held.
    voters: (u64, Vec<u64>),
    /// Term and index that the log must reach; known once all voters have answered.
    floor: Option<(u64, u64)>,
}

impl Recovering {
    pub(super) fn new(level: Recovery, now: Instant, voters: (u64, Vec<u64>)) -> Recovering {
        tracing::warn!(?level, "this replica may have forgotten something and asks the others");
        Recovering { level, since: now, voters, floor: None }
    }
}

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
        if beyond && core.recovery.is_none() {
            // This replica once acknowledged more than its log holds.
            self.0.platform.cover("log is shorter than was acknowledged");
            self.begin_recovery(core);
        }
        let Some(recovery) = &core.recovery else { return true };
        match kind {
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                let enough = recovery.floor.is_some_and(|floor| (message.log_term, message.index) >= floor);
                self.0.platform.cover(if enough { "vote during recovery" } else { "vote refused during recovery" });
                enough
            }
            MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot => {
                if kind == MessageType::MsgHeartbeat {
                    // A heartbeat's commit index relies on what this replica once acknowledged, but uncommitted entries
                    // may be at those indexes now. An append detects that, because it names the preceding entry.
                    message.commit = 0;
                }
                recovery.floor.is_some()
            }
            _ => false,
        }
    }

    fn begin_recovery(&self, core: &mut Core) {
        let voters = core.raw.raft.prs().conf().to_conf_state().voters;
        core.recovery = Some(Recovering::new(Recovery::Forgot, self.0.platform.clock().now(), (core.applied, voters)));
        let mut vote_state = self.0.vote_state.get();
        vote_state.recovery = Recovery::Forgot;
        self.0.vote_state.set(vote_state);
        self.0.platform.tasks().spawn(self.clone().resolve_recovery());
    }

    /// Asks the others until they have answered.
    pub(super) async fn resolve_recovery(self) {
        loop {
            if self.stopped().is_some() || !self.awaits_log_ends() {
                return;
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
            self.0.platform.clock().sleep(PAUSE).await;
        }
    }

    /// Whether recovery still needs the other replicas' answers. Ends recovery from a torn write after its timeout.
    fn awaits_log_ends(&self) -> bool {
        let core = &mut *self.0.core.borrow_mut();
        let now = self.0.platform.clock().now();
        let torn = |recovery: &Recovering| {
            recovery.level == Recovery::Torn && now.saturating_since(recovery.since) >= TORN_TIMEOUT
        };
        if core.recovery.as_ref().is_some_and(torn) {
            self.0.platform.cover("torn log forgiven");
            self.end_recovery(core, "a torn write is no reason to wait longer");
        }
        core.recovery.as_ref().is_some_and(|recovery| recovery.floor.is_none())
    }

    /// One answer of each other voter, in order; `None` if one is missing or if the set of voters has changed.
    async fn collect_log_ends(&self) -> Option<Vec<LogEnd>> {
        let own = self.0.config.raft_id;
        let ask = LogEndRequest { raft_id: own, last_index: self.durable_index() };
        let addresses = self.members();
        let others = self.other_voters()?;
        // Also ask non-voters: they know the current voters if the former ones are gone.
        let rest = addresses.keys().copied().filter(|id| *id != own && !others.contains(id));
        let peers: Vec<u64> = others.iter().copied().chain(rest).collect();
        let asked = peers.iter().copied().map(async |id| {
            let Some(address) = addresses.get(&id) else {
                tracing::debug!(other = format!("{id:x}"), "address is not known");
                return None;
            };
            let (request, store) = (self.0.peers.new_request(), StoreId(id));
            let call = self.0.peers.call(address, store, request, Request::LogEnd(ask), Bytes::new(), TIMEOUT);
            match call.await.map(|reply| reply.answer) {
                Ok(Answer::LogEnd(end)) => Some(end),
                Ok(_) => None,
                Err(error) => {
                    tracing::debug!(other = format!("{id:x}"), address, %error, "log end not heard");
                    None
                }
            }
        });
        let ends: Vec<Option<LogEnd>> = join_all(asked).await;
        let mut changed = false;
        for end in ends.iter().flatten() {
            changed |= self.note_voters(end);
        }
        let ends: Vec<LogEnd> = ends.into_iter().take(others.len()).collect::<Option<_>>()?;
        let all = ends.iter().zip(&others).all(|(end, id)| end.raft_id == *id);
        tracing::debug!(?others, ?ends, changed, "log ends heard");
        (all && !changed).then_some(ends)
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

    /// Adopts the answer's voters if they are newer. Returns whether the set changed.
    fn note_voters(&self, end: &LogEnd) -> bool {
        let core = &mut *self.0.core.borrow_mut();
        let Some(recovery) = &mut core.recovery else { return false };
        if end.voters.is_empty() || end.applied <= recovery.voters.0 {
            return false;
        }
        let changed = recovery.voters.1.iter().collect::<BTreeSet<_>>() != end.voters.iter().collect();
        recovery.voters = (end.applied, end.voters.clone());
        core.learn_members(end);
        changed
    }

    fn heard(&self, ends: &[LogEnd]) {
        let core = &mut *self.0.core.borrow_mut();
        let Some(recovery) = &mut core.recovery else { return };
        let floor = ends.iter().map(|end| (end.last_term, end.last_index)).max().unwrap_or_default();
        let term = ends.iter().map(|end| end.term).max().unwrap_or_default();
        recovery.floor = Some(floor);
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
        self.0.work.notify_one();
    }

    /// Ends recovery once the log reaches as far as the others' did.
    pub(super) fn end_recovery_if_caught_up(&self, core: &mut Core) {
        let log = &core.raw.raft.raft_log;
        let end = (log.last_term(), log.last_index());
        let durable = log.persisted >= end.1;
        if durable && core.recovery.as_ref().and_then(|recovery| recovery.floor).is_some_and(|floor| end >= floor) {
            self.end_recovery(core, "the log reaches as far as the others' did");
        }
    }

    fn end_recovery(&self, core: &mut Core, why: &str) {
        tracing::info!(why, "this replica takes part again");
        core.recovery = None;
        let mut vote_state = self.0.vote_state.get();
        vote_state.recovery = Recovery::None;
        self.0.vote_state.set(vote_state);
        self.0.work.notify_one();
    }
}
