//! What a replica writes and sends: groups of log records, its vote state, the flush of the state.
//!
//! At most one log write is under way; what becomes ready meanwhile joins the next one. A crash between log and vote
//! state leaves the log ahead, which is harmless; one between log and state costs a replay.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use platform::injected::InjectedBug;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::disk::vote_state::{Phase, VoteState};
use proto::service::Request;
use raft::prelude::{Message, MessageType};
use rpc::peers::Peers;
use types::ids::StoreId;

use super::log::spares::is_room_short;
use super::log::{LogError, LogWriter};
use super::replica::{Core, Input, Replica, ToPersist};
use super::transport;
use super::vote_file::VOTE_STATE;

/// Bytes of entries that are kept for slow followers after a flush.
const KEEP_BYTES: usize = 8 << 20;
/// After this many rounds with fewer than `IDLE_ENTRIES` new entries each, the state is flushed if that would free
/// [`IDLE_BYTES`].
const IDLE_ROUNDS: u32 = 15;
const IDLE_ENTRIES: u64 = 10;
const IDLE_BYTES: usize = 2 << 20;
/// Bytes that are made available on the disk for a flush of the state, at least.
const FLUSH_BYTES: u64 = 16 << 20;
/// Payload by which a caller signals that it accepts Raft's responses in the reply. Earlier releases neither send nor
/// honour it; with them, responses travel as separate calls.
const TAKES_ANSWERS: &[u8] = b"1";
/// How long a call with Raft's messages may take.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two rounds of [`StateFlush`].
const FLUSH_PERIOD: Duration = Duration::from_secs(1);
/// Rounds between two updates of the log sequence in the vote state.
const MARK_ROUNDS: u32 = 5;

impl Replica {
    /// Starts the write of everything queued, unless one is under way.
    pub(super) fn start_write(&self) {
        if self.0.writing.get().is_some() {
            return;
        }
        let mut group = ToPersist::default();
        {
            let mut core = self.0.core.borrow_mut();
            while let Some(next) = core.queue.front() {
                // A truncation or a snapshot starts a new group of log records. In the middle of a group it would void
                // entries of that same group.
                if (next.cut.is_some() || next.has_snapshot) && !group.entries.is_empty() {
                    break;
                }
                let Some(next) = core.queue.pop_front() else { break };
                group.number = group.number.max(next.number);
                group.has_snapshot |= next.has_snapshot;
                group.vote = next.vote.or(group.vote);
                group.cut = next.cut.or(group.cut);
                group.entries.extend(next.entries);
                group.messages.extend(next.messages);
                group.returns.extend(next.returns);
            }
        }
        if self.0.platform.injected(InjectedBug::VoteNotWritten) && !group.has_snapshot {
            group.vote = None;
        }
        let vote_state = self.vote_state_with(&group);
        self.0.vote_state.set(vote_state);
        // An incarnation writes nothing before it is admitted.
        let vote_state_due = self.0.kept.get().is_some_and(|kept| kept != vote_state);
        let nothing = group.vote.is_none() && group.cut.is_none() && group.entries.is_empty();
        if nothing && !vote_state_due {
            self.written(group);
            return;
        }
        let Some(mut writer) = self.0.writer.borrow_mut().take() else { return };
        if !writer.allows_stamps() && self.feature_level() >= proto::level::STAMPED_LOG {
            writer.allow_stamps();
        }
        self.0.writing.set(Some(self.0.platform.clock().now()));
        let this = self.clone();
        self.0.platform.tasks().spawn(async move {
            let outcome = this.write(&mut writer, &group, nothing, vote_state).await;
            *this.0.writer.borrow_mut() = Some(writer);
            this.0.writing.set(None);
            match outcome {
                Ok(()) => {
                    this.written(group);
                    this.0.work.notify_one();
                }
                Err(error) => this.stop(error.to_string()),
            }
        });
    }

    /// The vote state that goes with a group of records.
    fn vote_state_with(&self, group: &ToPersist) -> VoteState {
        let mut vote_state = self.0.vote_state.get();
        if let Some(vote) = group.vote {
            vote_state.term = vote.term;
            vote_state.vote = vote.vote;
        }
        vote_state
    }

    /// Writes records and vote state. A new incarnation writes its vote state first; until then the directory belongs
    /// to the previous one.
    async fn write(
        &self,
        writer: &mut LogWriter,
        group: &ToPersist,
        nothing: bool,
        vote_state: VoteState,
    ) -> Result<(), LogError> {
        if self.0.kept.get().is_none() {
            self.keep(vote_state).await?;
        }
        if !nothing {
            let writing = writer.append(group.vote, group.cut, &group.entries);
            let under_way = async {
                self.0.platform.cover("log write under way");
                if !self.0.core.borrow().deferred.is_empty() {
                    self.0.work.notify_one();
                }
            };
            join(writing, under_way).await.0?;
        }
        if self.0.kept.get() != Some(vote_state) {
            self.keep(vote_state).await?;
        }
        Ok(())
    }

    async fn keep(&self, vote_state: VoteState) -> Result<(), LogError> {
        self.0.platform.cover("log written, vote state not");
        self.0.disk.write_file(VOTE_STATE, &vote_state.encode()).await?;
        self.0.platform.cover("vote state written");
        self.0.kept.set(Some(vote_state));
        Ok(())
    }

    /// Sends the messages that waited for a group to be durable, as the reply to a waiting call of their recipient if
    /// there is one. The other waiting calls get an empty reply.
    fn written(&self, mut group: ToPersist) {
        if group.number == 0 {
            return;
        }
        let mut outgoing: BTreeMap<u64, Vec<Message>> = BTreeMap::new();
        for message in group.messages {
            outgoing.entry(message.to).or_default().push(message);
        }
        let core = &mut *self.0.core.borrow_mut();
        core.raw.on_persist_ready(group.number);
        self.publish(core);
        for (to, messages) in outgoing {
            let back = group.returns.iter().position(|back| back.to == to).map(|at| group.returns.swap_remove(at));
            let left = match back {
                Some(back) => back.messages.send(messages).err(),
                None => Some(messages),
            };
            if let Some(messages) = left {
                self.send(core, to, messages);
            }
        }
        if core.raw.has_ready() || core.recovery.is_some() {
            self.0.work.notify_one();
        }
    }

    pub(super) fn send(&self, core: &Core, to: u64, mut messages: Vec<Message>) {
        for offer in messages.extract_if(.., |message| message.msg_type() == MessageType::MsgSnapshot) {
            self.offer(core, offer);
        }
        let Some(address) = core.members.get(&to).filter(|_| !messages.is_empty()).cloned() else { return };
        let this = self.clone();
        // Each member has a helper of its own, as far as there are enough.
        let helper = self.0.helpers.choose(&self.0.peers, core.members.range(..to).count());
        let helper = helper.filter(|_| !self.0.peers.is_local(&address));
        let call = move |peers: Peers| call_replica(peers, address, to, messages);
        self.0.platform.tasks().spawn(async move {
            let answers = match helper {
                Some((helper, waiting)) => {
                    let begin = |peers| {
                        drop(waiting);
                        call(peers)
                    };
                    helper.call(&this.0.platform, begin).await.unwrap_or(None)
                }
                None => call(this.0.peers.clone()).await,
            };
            match answers {
                Some(answers) => _ = this.enqueue(answers, None),
                None => {
                    this.0.core.borrow_mut().inbox.push_back(Input::Unreachable(to));
                    this.0.work.notify_one();
                }
            }
        });
    }

    /// Records the log's sequence in the vote state, so that a log restored from an older copy is detected.
    fn mark(&self) {
        let Some(sequence) = self.0.writer.borrow().as_ref().map(LogWriter::durable_sequence) else { return };
        let mut vote_state = self.0.vote_state.get();
        // An incarnation that has written nothing has nothing to lose.
        if vote_state.sequence != sequence && self.0.kept.get().is_some() {
            vote_state.sequence = sequence;
            self.0.vote_state.set(vote_state);
            self.0.work.notify_one();
        }
    }

    /// Once a joining replica votes, marks it as a member and removes the log of its earlier incarnations.
    async fn finish_joining(&self) -> Result<(), LogError> {
        let mut vote_state = self.0.vote_state.get();
        if vote_state.phase != Phase::Joining || !self.voters().contains(&self.0.config.raft_id) {
            return Ok(());
        }
        let writer = self.0.writer.borrow_mut().take();
        if let Some(writer) = writer {
            self.0.writing.set(Some(self.0.platform.clock().now()));
            let removed = writer.remove_earlier_incarnations(vote_state.first_segment).await;
            *self.0.writer.borrow_mut() = Some(writer);
            self.0.writing.set(None);
            removed?;
            vote_state.phase = Phase::Member;
            self.0.vote_state.set(vote_state);
            self.0.work.notify_one();
            self.0.platform.cover("joined replica votes");
            if vote_state.first_segment > 0 && self.damage().is_none() {
                self.forget_damage().await;
            }
            tracing::info!(replica = format!("{:x}", self.0.config.raft_id), "joined replica votes");
        }
        Ok(())
    }

    async fn flush(&self, applied: u64) -> Result<(), LogError> {
        let log_bytes = self.0.core.borrow().mem.0.borrow().bytes.min(self.0.store.memtable_bytes()) as u64;
        if let Err(error) = self.0.disk.make_room(FLUSH_BYTES.max(log_bytes)).await {
            tracing::debug!(%error, "no room is made for the state");
        }
        if !self.0.platform.injected(InjectedBug::TrimBeforeFlush)
            && let Err(fault) = self.0.store.flush(&self.0.platform).await
        {
            self.stop(fault.to_string());
            return Ok(());
        }
        self.free_entries(&mut self.0.core.borrow_mut(), applied);
        self.0.platform.cover("state flushed");
        Ok(self.trim_log().await?)
    }

    /// The index up to which entries are dropped once the state is flushed up to `flushed`.
    fn trimmable_after(&self, core: &Core, flushed: u64) -> u64 {
        let keep = self.0.config.keep_entries.max(1);
        flushed.saturating_sub(if core.mem.0.borrow().bytes > KEEP_BYTES { keep.min(100) } else { keep })
    }

    /// Whether a flush would free a segment on a disk that is filling up. `bixi status` counts that room as free.
    fn flush_frees_needed_room(&self, core: &Core) -> bool {
        let freed = core.trimmable + 1..=self.trimmable_after(core, core.applied);
        self.0.segments.has_closed_ending_in(freed) && is_room_short(&self.0.disk, self.0.config.segment_size)
    }

    /// The archive shrinks when a member has caught up, or the disk fills. A closed segment is left over if a flush has ended
    /// just while the log was moving to a new one.
    fn has_log_to_trim(&self) -> bool {
        let trimmable = self.0.core.borrow().trimmable;
        self.0.segments.archived_count() > 0 || self.0.segments.has_closed_ending_in(1..=trimmable)
    }

    /// Drops from memory the entries that the state holds durably, but for the last few.
    fn free_entries(&self, core: &mut Core, flushed: u64) {
        core.flushed = core.flushed.max(flushed);
        core.trimmable = self.trimmable_after(core, flushed);
        core.mem.0.borrow_mut().trim(core.trimmable);
        self.find_old_entries(core);
    }

    /// Makes the state durable now (orderly stop): the next start has nothing to replay.
    pub async fn settle(&self) {
        let applied = self.applied();
        if let Err(error) = self.flush(applied).await {
            tracing::warn!(%error, "flush at the stop failed; the log will be replayed");
        }
    }
}

/// Sends messages to a replica, and returns its responses. `None` if it is unreachable.
async fn call_replica(peers: Peers, address: String, to: u64, messages: Vec<Message>) -> Option<Vec<Message>> {
    let ask = Request::Raft(Bytes::from(transport::join(&messages)));
    drop(messages);
    let payload = Bytes::from_static(TAKES_ANSWERS);
    let reply = peers.call(&address, StoreId(to), peers.new_request(), ask, payload, SEND_TIMEOUT).await.ok()?;
    Some(transport::split(&reply.payload).unwrap_or_default())
}

/// Flushes the state when enough entries are applied, and trims the log up to there.
pub(super) struct StateFlush {
    replica: Replica,
    rounds: u32,
    /// The applied index of the round before, and for how many rounds it has hardly risen.
    applied: u64,
    idle_rounds: u32,
}

impl StateFlush {
    pub(super) fn new(replica: Replica) -> StateFlush {
        StateFlush { replica, rounds: 0, applied: 0, idle_rounds: 0 }
    }
}

impl Worker for StateFlush {
    fn name(&self) -> String {
        "state-flush".to_owned()
    }

    fn state(&self) -> String {
        format!(
            "replica {:x}: flushed up to log index {}",
            self.replica.raft_id(),
            self.replica.0.core.borrow().flushed
        )
    }

    async fn step(&mut self) -> StepResult {
        let replica = &self.replica;
        if replica.stopped().is_some() {
            return Ok(Next::Done);
        }
        self.rounds += 1;
        if self.rounds == 1 {
            // The first round does nothing, so that the log is replayed before the state is flushed.
            return Ok(Next::After(FLUSH_PERIOD));
        }
        if self.rounds.is_multiple_of(MARK_ROUNDS) {
            replica.mark();
        }
        let tidied = replica.0.store.tidy(&replica.0.platform);
        if let Err(error) = replica.finish_joining().await {
            replica.stop(error.to_string());
            return Ok(Next::Done);
        }
        let (applied, due) = {
            let core = replica.0.core.borrow();
            let soon = replica.0.flush_soon.replace(false) && core.applied > core.flushed;
            let many = core.applied >= core.flushed + replica.0.config.flush_entries;
            self.idle_rounds =
                if core.applied < self.applied + IDLE_ENTRIES { self.idle_rounds.saturating_add(1) } else { 0 };
            self.applied = core.applied;
            // Half a memtable, so that the store does not flush by itself just before, which would leave a tiny file.
            let bytes_max =
                if self.idle_rounds == IDLE_ROUNDS { IDLE_BYTES } else { replica.0.store.memtable_bytes() / 2 };
            let large = core.mem.0.borrow().bytes > bytes_max && core.applied > core.flushed;
            (core.applied, soon || many || large || replica.flush_frees_needed_room(&core))
        };
        let done = match due {
            true => replica.flush(applied).await,
            false if replica.has_log_to_trim() => replica.trim_log().await.map_err(LogError::from),
            false => Ok(()),
        };
        if let Err(error) = done {
            replica.stop(error.to_string());
            return Ok(Next::Done);
        }
        tidied
            .map_err(|fault| Problem::new("deleted rows stay in the state", fault, FLUSH_PERIOD).without_backoff())?;
        Ok(Next::After(FLUSH_PERIOD))
    }
}
