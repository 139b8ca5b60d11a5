//! One Raft replica: its interface and its state. `start` opens it, `event_loop`, `timers` and `persist` drive it, and
//! `recovery` handles a log that may have lost entries.

use std::cell::{Cell, Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::{Rc, Weak};
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use platform::Platform;
use platform::clock::Instant;
use platform::disk::Disk;
use platform::injected::{InjectedBug, InjectedBugs};
use platform::work::Work;
use proto::disk::log_record::DATA_MAX;
use proto::disk::vote_state::VoteState;
use proto::operations::Command;
use proto::outcome::Outcome;
use proto::plans::{LogEnd, LogEndRequest};
use proto::query::FollowerTerm;
use proto::read_index::ReadIndex;
use proto::service::{Failure, class, code};
use raft::eraftpb::ConfChangeV2;
use raft::prelude::{Message, MessageType};
use raft::{ProgressState, RawNode, StateRole};
use rpc::peers::Peers;
use thiserror::Error;
use tokio::sync::{Notify, oneshot};
use types::ids::{BucketId, StoreId};

use super::bad_marks::BadMarks;
use super::failed_entry::REMEDY_FOR_DAMAGE;
use super::helpers::Helpers;
use super::log::prewrite::PrewriteState;
use super::log::segments::Segments;
use super::log::{LogEntry, LogError, LogWriter, Vote};
use super::published::{Progress, Published, Role};
use super::recovery_state::Recovering;
use super::shared_changes::SharedChanges;
use super::snapshot_transfers::{Fetch, Transfers};
use super::storage::{SharedEntry, SharedMem};
use super::transport;
use crate::store::staged::StagedState;
use crate::store::{StateStore, StoreFault};

/// The bytes of the largest command. The rest of a log record is for the entry around it.
pub(super) const COMMAND_BYTES_MAX: usize = DATA_MAX - 1024;
/// How long an incoming call waits for Raft's responses; shorter than the caller's timeout.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// A member that sent nothing for this long counts as not answering.
const SILENT: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub struct ReplicaConfig {
    /// Its Raft id: random, never reused, not 0.
    pub raft_id: u64,
    pub address: String,
    /// The voters a new cluster begins with (id to address); empty for a replica that joins.
    pub founders: BTreeMap<u64, String>,
    /// Replicas to contact before the state lists any, as when joining.
    pub contacts: BTreeMap<u64, String>,
    /// Machines (`HOST:PORT`) to probe for the other replicas while there is no leader: all addresses may have changed
    /// at once, without the state recording it.
    pub machines: Vec<String>,
    /// The founder in whose place a replica joins, 0 = none.
    pub replaces: u64,
    /// The replica has never been started, so an empty directory is expected. Otherwise an empty directory means that
    /// votes and acknowledged entries were lost.
    pub founding: bool,
    /// Why the applied state cannot be used, if it cannot.
    pub state_damaged: Option<String>,
    /// Bugs that the simulator injects; set by `Replica::start`.
    pub injected: InjectedBugs,
    /// The store id written into its log records.
    pub store: StoreId,
    /// The highest feature level that the program knows.
    pub level: u64,
    pub tick: Duration,
    /// Ticks without a leader before an election, at least; up to 60 % more at random.
    pub election_ticks: usize,
    pub segment_size: u64,
    /// The state is flushed and the log trimmed after this many applied entries.
    pub flush_entries: u64,
    /// Entries before the flushed index that stay in memory, for slow followers.
    pub keep_entries: u64,
    pub catch_up: CatchUpConfig,
    /// How often the state is hashed and compared with that of the other replicas.
    pub hash_every: Duration,
    pub shared_changes: SharedChanges,
}

/// How members that are far behind are served.
#[derive(Clone, Copy, Debug)]
pub struct CatchUpConfig {
    /// Bytes of a page of a snapshot.
    pub page_bytes: usize,
    /// Bytes of log that a leader keeps for an absent member, even if the state is smaller.
    pub log_bytes_min: u64,
}

impl Default for CatchUpConfig {
    fn default() -> CatchUpConfig {
        CatchUpConfig { page_bytes: 512 << 10, log_bytes_min: 256 << 20 }
    }
}

impl ReplicaConfig {
    /// Raft ids of the contacts at other addresses.
    pub(super) fn other_contacts(&self) -> impl Iterator<Item = u64> {
        self.contacts.iter().filter(|(_, address)| **address != self.address).map(|(id, _)| *id)
    }
}

/// Why a proposal or a read got no answer.
#[derive(Debug, Error, Clone)]
pub enum ReplicaError {
    /// Another replica leads (0 = unknown).
    #[error("not the leader; it may be {0:x}")]
    NotLeader(u64),
    /// The leadership moved before the outcome was known; it may still happen.
    #[error("leadership moved before the outcome was known")]
    Dropped,
    #[error("replica has stopped: {0}")]
    Stopped(String),
    /// No replica takes it: split it.
    #[error("the command has {len_bytes} bytes, and the metadata's log takes {COMMAND_BYTES_MAX} at most")]
    TooLarge { len_bytes: usize },
}

#[derive(Debug, Error)]
pub enum StartError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    AppliedState(#[from] StoreFault),
    /// Raft refuses what was found.
    #[error("raft: {0}")]
    Raft(String),
    /// The replica's stored data cannot be trusted, and there are no peers to rebuild it from.
    #[error("replica is damaged: {0}. {REMEDY_FOR_DAMAGE}")]
    Damaged(String),
}

/// Takes the log index, the command and its outcome. It must not call the replica.
pub type ApplyObserver = Box<dyn Fn(u64, &Command, &Outcome)>;

pub(super) type Waiter = oneshot::Sender<Result<Box<Outcome>, ReplicaError>>;
pub(super) type ReadWaiter = oneshot::Sender<Result<(), ReplicaError>>;

/// An incoming call that waits for Raft's responses to its messages.
pub(super) struct PendingReply {
    /// The caller's Raft id.
    pub(super) to: u64,
    pub(super) messages: oneshot::Sender<Vec<Message>>,
}

pub(super) enum Input {
    Messages(Vec<Message>, Option<PendingReply>),
    Propose(Vec<u8>, Waiter),
    Read(ReadWaiter),
    Change(ConfChangeV2),
    Unreachable(u64),
    /// The message of a snapshot whose rows are fetched and durable.
    Snapshot(Box<Message>, StagedState),
    SnapshotSent(u64, bool),
}

#[derive(Default)]
pub(super) struct ToPersist {
    pub(super) number: u64,
    pub(super) vote: Option<Vote>,
    /// Voids all entries before it.
    pub(super) has_snapshot: bool,
    pub(super) cut: Option<u64>,
    pub(super) entries: Vec<LogEntry<SharedEntry>>,
    pub(super) messages: Vec<Message>,
    /// Calls that are answered when this is written.
    pub(super) returns: Vec<PendingReply>,
}

pub(super) struct Core {
    pub(super) raw: RawNode<SharedMem>,
    pub(super) mem: SharedMem,
    pub(super) inbox: VecDeque<Input>,
    pub(super) waiting: BTreeMap<u64, Waiter>,
    pub(super) next_proposal: u64,
    pub(super) reads: BTreeMap<u64, Vec<ReadWaiter>>,
    pub(super) reads_at: VecDeque<(u64, Vec<ReadWaiter>)>,
    pub(super) early_reads: Vec<ReadWaiter>,
    pub(super) next_read: u64,
    /// The committed entries for which queries wait. Dropping a sender ends that wait.
    pub(super) awaited_entries: Vec<(ReadIndex, oneshot::Sender<()>)>,
    pub(super) queue: VecDeque<ToPersist>,
    /// Committed entries that are applied before Raft gets anything new: by the next turn, or as a backlog before it.
    pub(super) deferred: Vec<SharedEntry>,
    pub(super) applied: u64,
    pub(super) applied_term: u64,
    pub(super) flushed: u64,
    /// This replica no longer needs the segments that end at or before this index. They are kept only if other members
    /// need them.
    pub(super) trimmable: u64,
    /// Index of the last installed snapshot, 0 = none.
    pub(super) snapshot: u64,
    /// The rows of the snapshot that Raft has accepted in this turn.
    pub(super) staged: Option<StagedState>,
    pub(super) transfers: Transfers,
    pub(super) members: BTreeMap<u64, String>,
    /// New addresses of members, found by probing and not yet committed.
    pub(super) found: BTreeMap<u64, String>,
    /// A membership change was applied: the log must say that it is committed, or a restart would use the old members,
    /// which may be gone.
    pub(super) note_commit: bool,
    /// Set while the replica is recovering.
    pub(super) recovery: Option<Recovering>,
    /// The latest hash interval in which a command was applied, 0 = none yet.
    pub(super) hash_round: u64,
    pub(super) hashing: Option<Hashing>,
    /// When each member last sent a message.
    pub(super) heard: BTreeMap<u64, Instant>,
    /// The voters that have encouraged this replica's campaign, and have yet to answer its request for their votes.
    pub(super) awaited_voters: BTreeSet<u64>,
    /// When a voter last refused this replica its vote.
    pub(super) vote_refused_at: Option<Instant>,
}

impl Core {
    /// The current hard state, as the log records it.
    pub(super) fn vote(&self) -> Vote {
        let hs = self.raw.raft.hard_state();
        Vote { term: hs.term, vote: hs.vote, commit: hs.commit, snapshot: Some(self.snapshot) }
    }

    /// Adopts the addresses that another replica knows. Those found by probing take precedence.
    pub(super) fn learn_members(&mut self, end: &LogEnd) {
        self.members.extend(end.member_ids.iter().copied().zip(end.members.iter().cloned()));
        self.members.extend(self.found.iter().map(|(id, address)| (*id, address.clone())));
    }
}

pub(super) struct ReplicaShared {
    pub(super) platform: Platform,
    pub(super) peers: Peers,
    pub(super) disk: Disk,
    pub(super) store: StateStore,
    pub(super) config: ReplicaConfig,
    pub(super) core: RefCell<Core>,
    pub(super) writer: RefCell<Option<LogWriter>>,
    pub(super) segments: Rc<Segments>,
    pub(super) work: Notify,
    /// The state's write buffer has got its first changes, or is full.
    pub(super) buffer_grew: Notify,
    /// When the log write that is under way began.
    pub(super) writing: Cell<Option<Instant>>,
    pub(super) stopped: RefCell<Option<String>>,
    /// The latest fetch of a snapshot; one runs at a time.
    pub(super) fetch: RefCell<Option<Rc<Fetch>>>,
    pub(super) leader: Cell<u64>,
    pub(super) term: Cell<u64>,
    /// When `leader` or `term` last changed.
    pub(super) leader_known_since: Cell<Instant>,
    /// The last term in which it answered a read as the leader.
    pub(super) read_term: Cell<u64>,
    pub(super) became_leader: Notify,
    pub(super) published: Published,
    pub(super) helpers: Helpers,
    /// The start replayed many entries: flush soon, so that the next start need not.
    pub(super) flush_soon: Cell<bool>,
    /// See [`Replica::set_sick`].
    pub(super) is_sick: Cell<bool>,
    /// Set while `damaged_state` deals with damage.
    pub(super) handles_damage: Cell<bool>,
    /// Why this start has begun a new incarnation, if it has.
    pub(super) predecessors_damage: Option<String>,
    /// The current vote state; `kept` is the one last written to its file.
    pub(super) vote_state: Cell<VoteState>,
    pub(super) kept: Cell<Option<VoteState>>,
    /// Random number of this start.
    pub(super) start_number: u64,
    /// Snapshots installed since the start.
    pub(super) installed: Cell<u64>,
    /// A message came from a replica whose address is unknown.
    pub(super) saw_unknown_sender: Cell<bool>,
    /// Rises whenever rows of disks may have changed in the state.
    pub(super) disk_changes: Cell<u64>,
    /// See [`Replica::take_changed_trees`].
    pub(super) changed_trees: RefCell<BTreeSet<BucketId>>,
    pub(super) bad_marks: RefCell<BadMarks>,
    /// See [`Replica::observe_applied`].
    pub(super) observer: RefCell<Option<ApplyObserver>>,
    /// See [`Replica::hashed`].
    pub(super) hashed: RefCell<Option<Hashed>>,
    /// Alive while the log's writer or its segment prewriter is.
    pub(super) ahead: Weak<PrewriteState>,
}

/// A replica. Cheap to clone.
#[derive(Clone)]
pub struct Replica(pub(super) Rc<ReplicaShared>);

impl Replica {
    /// Starts an election now: a new cluster need not wait for a timeout.
    pub fn campaign(&self) {
        let mut core = self.0.core.borrow_mut();
        // A replica that is not admitted yet must not ask for votes (raft-rs would panic), nor one that is recovering.
        if core.raw.raft.promotable() && core.recovery.is_none() {
            // If Raft refuses, the election timeout starts one later.
            let _ = core.raw.campaign();
        }
        drop(core);
        self.0.work.notify_one();
    }

    /// Shows `observer` each command that this replica applies from now on, before its proposer learns the outcome.
    pub fn observe_applied(&self, observer: ApplyObserver) {
        self.0.observer.replace(Some(observer));
    }

    /// Proposes a command and waits until it is applied on this replica. If it fails with [`ReplicaError`]'s `Dropped`,
    /// the same command (session, sequence) may be proposed again to any replica.
    #[boxed(?Send)]
    pub async fn propose(&self, command: &Command) -> Result<Box<Outcome>, ReplicaError> {
        self.check()?;
        self.0.platform.charge(Work::Proposal, 1);
        let data = proto::encode(command);
        if data.len() > COMMAND_BYTES_MAX {
            return Err(ReplicaError::TooLarge { len_bytes: data.len() });
        }
        let _timer = self.0.platform.meters().proposals.start(self.0.platform.clock());
        let (sender, receiver) = oneshot::channel();
        self.0.core.borrow_mut().inbox.push_back(Input::Propose(data, sender));
        self.0.work.notify_one();
        receiver.await.map_err(|_| ReplicaError::Dropped)?
    }

    /// Waits until everything committed before this call is applied here, and this replica was
    /// the leader after the call: then a read of the state is linearizable.
    #[boxed(?Send)]
    pub async fn read_barrier(&self) -> Result<(), ReplicaError> {
        self.check()?;
        if self.0.platform.injected(InjectedBug::StaleRead) && self.is_leader() {
            self.0.read_term.set(self.0.term.get());
            return Ok(());
        }
        let (sender, receiver) = oneshot::channel();
        self.0.core.borrow_mut().inbox.push_back(Input::Read(sender));
        self.0.work.notify_one();
        receiver.await.map_err(|_| ReplicaError::Dropped)?
    }

    /// Whether this replica leads, as far as it knows, and has answered a read in this term: its state then holds
    /// all that earlier leaders committed.
    pub fn has_read(&self) -> bool {
        self.is_leader() && self.0.read_term.get() == self.0.term.get()
    }

    /// Whether a query needs no read barrier, because `followers` confirm that this replica led when the query began. The leader must
    /// also have applied all that is committed, since a follower may have shown that to another query.
    pub fn is_confirmed_by(&self, followers: &[FollowerTerm]) -> bool {
        let core = self.0.core.borrow();
        self.has_read()
            && core.applied >= core.raw.raft.raft_log.committed
            && self.0.published.look(|status| status.is_confirmed_by(followers))
    }

    /// See [`published`](super::published) for when this must be called.
    pub(super) fn publish(&self, core: &Core) {
        let raft = &core.raw.raft;
        if self.0.stopped.borrow().is_none() {
            let role = if core.recovery.is_none() { Role::of(raft) } else { Role::Undecided };
            let progress =
                Progress { role, term: raft.term, committed: raft.raft_log.committed, applied: core.applied };
            self.0.published.set(progress, &core.mem.0.borrow().conf_state, &core.members, &self.0.store);
        }
    }

    /// Receives messages from another replica, which the connection has authenticated. If the caller `takes_answers`,
    /// Raft's responses are returned once what they acknowledge is durable. Otherwise the result is empty. Fails if the
    /// messages are malformed, if the replica has stopped, or if it has not yet fetched the snapshot that they offer.
    #[boxed(?Send)]
    pub async fn receive(&self, bytes: &Bytes, takes_answers: bool) -> Result<Bytes, Failure> {
        self.check_running()?;
        let (sender, receiver) = oneshot::channel();
        let malformed = || Failure::new(class::GIVE_UP, code::BAD_REQUEST, "not a raft message");
        for offer in self.enqueue(transport::split(bytes).ok_or_else(malformed)?, takes_answers.then_some(sender)) {
            Box::pin(self.take_offer(offer)).await?;
        }
        // The sender is dropped if there is no response. Responses after the timeout travel as a separate call.
        let answers = self.0.platform.clock().timeout(ANSWER_MAX, receiver).await;
        let answers = answers.unwrap_or(Ok(Vec::new())).unwrap_or_default();
        Ok(Bytes::from(transport::join(&answers)))
    }

    /// Queues messages for the next turn, except snapshots, which are returned.
    pub(super) fn enqueue(
        &self,
        mut messages: Vec<Message>,
        answers: Option<oneshot::Sender<Vec<Message>>>,
    ) -> Vec<Message> {
        if self.stopped().is_some() {
            return Vec::new();
        }
        // A replica that lost its directory joins under a new id at the same address; what was
        // meant for the old one must not be taken for its own.
        messages.retain(|message| message.to == self.0.config.raft_id);
        let known = |message: &Message| self.0.core.borrow().members.contains_key(&message.from);
        if !messages.iter().all(known) {
            self.0.saw_unknown_sender.set(true);
        }
        let snapshots = messages.extract_if(.., |message| message.msg_type() == MessageType::MsgSnapshot).collect();
        let asking = messages.iter().find(|message| transport::is_answered(message.msg_type()));
        let back = asking.zip(answers).map(|(message, messages)| PendingReply { to: message.from, messages });
        self.0.core.borrow_mut().inbox.push_back(Input::Messages(messages, back));
        self.0.work.notify_one();
        snapshots
    }

    pub fn store(&self) -> &StateStore {
        &self.0.store
    }

    /// Whether this replica leads, as far as it knows.
    pub fn is_leader(&self) -> bool {
        self.0.leader.get() == self.0.config.raft_id
    }

    /// The leader's Raft id, 0 = unknown.
    pub fn leader(&self) -> u64 {
        self.0.leader.get()
    }

    pub fn leader_address(&self) -> Option<String> {
        self.0.core.borrow().members.get(&self.0.leader.get()).cloned()
    }

    pub fn term(&self) -> u64 {
        self.0.term.get()
    }

    /// If this replica leads: when it learnt of its election. No earlier leader can pass a read barrier that it began
    /// after this moment.
    pub fn elected_at(&self) -> Instant {
        self.0.leader_known_since.get()
    }

    /// The highest applied index.
    pub fn applied(&self) -> u64 {
        self.0.core.borrow().applied
    }

    /// Raft ids that vote, in order.
    pub fn voters(&self) -> Vec<u64> {
        let mut voters = self.0.core.borrow().raw.raft.prs().conf().to_conf_state().voters;
        voters.sort_unstable();
        voters
    }

    /// This replica and the voters that sent a message recently, sorted.
    pub fn answering(&self) -> Vec<u64> {
        let now = self.0.platform.clock().now();
        let core = self.0.core.borrow();
        let is_near = |id: &u64| {
            let heard = core.heard.get(id).is_some_and(|heard| now.saturating_since(*heard) < SILENT);
            *id == self.0.config.raft_id || heard
        };
        let mut voters = core.raw.raft.prs().conf().to_conf_state().voters;
        voters.retain(is_near);
        voters.sort_unstable();
        voters
    }

    /// The last entry that the leader knows a member to have.
    pub fn matched(&self, raft_id: u64) -> u64 {
        self.0.core.borrow().raw.raft.prs().get(raft_id).map_or(0, |progress| progress.matched)
    }

    /// Addresses of all members by Raft id.
    pub fn members(&self) -> BTreeMap<u64, String> {
        self.0.core.borrow().members.clone()
    }

    /// Addresses of voters and learners, by Raft id. `members` may know more replicas.
    pub fn group(&self) -> BTreeMap<u64, String> {
        let core = self.0.core.borrow();
        let conf = core.raw.raft.prs().conf().to_conf_state();
        let belongs = |id: &u64| conf.voters.contains(id) || conf.learners.contains(id);
        core.members.iter().filter(|(id, _)| belongs(id)).map(|(id, address)| (*id, address.clone())).collect()
    }

    /// Adopts peer addresses that the node has found, unless a leader is known. If all addresses changed at once, the
    /// node may have found them where the replica did not probe.
    pub fn hear_of_members(&self, end: &LogEnd) {
        if self.leader() == 0 {
            self.0.core.borrow_mut().learn_members(end);
        }
    }

    pub fn address(&self) -> &str {
        &self.0.config.address
    }

    pub fn raft_id(&self) -> u64 {
        self.0.config.raft_id
    }

    /// Why it stopped, if it did.
    pub fn stopped(&self) -> Option<String> {
        self.0.stopped.borrow().clone()
    }

    /// Returns when this replica becomes the leader next.
    pub async fn leadership(&self) {
        self.0.became_leader.notified().await;
    }

    /// Reports the end of the log to a recovering replica. A leader also resets that replica's replication progress.
    pub fn log_end(&self, ask: LogEndRequest) -> LogEnd {
        let core = &mut *self.0.core.borrow_mut();
        let leads = core.raw.raft.state == StateRole::Leader;
        let last_index = core.raw.raft.raft_log.last_index();
        let oldest_index = core.mem.0.borrow().oldest_index();
        if let Some(progress) = core.raw.raft.mut_prs().get_mut(ask.raft_id).filter(|_| leads) {
            // The caller may have lost entries or hold stale ones, so its last index does not prove a match.
            progress.matched = 0;
            if progress.state != ProgressState::Snapshot {
                progress.become_probe();
                // The next index is clamped to the leader's log. Beyond its end, raft-rs takes the term for 0, so a
                // probe would match any shorter log. Before its start, raft-rs sends a snapshot, although the caller
                // may hold much more than it knows to be committed.
                progress.next_idx = ask.last_index.max(oldest_index).min(last_index) + 1;
            }
        }
        let log = &core.raw.raft.raft_log;
        let mut conf = core.raw.raft.prs().conf().to_conf_state();
        conf.voters.sort_unstable();
        // `members` may also hold replicas outside the group.
        let belongs = |id: &u64| conf.voters.contains(id) || conf.learners.contains(id);
        let (member_ids, members) =
            core.members.iter().filter(|(id, _)| belongs(id)).map(|(id, address)| (*id, address.clone())).unzip();
        LogEnd {
            raft_id: self.0.config.raft_id,
            start: self.0.start_number,
            term: core.raw.raft.term,
            last_term: log.last_term(),
            last_index: log.last_index(),
            applied: core.applied,
            members,
            member_ids,
            voters: conf.voters,
        }
    }

    /// Index of the last committed entry that is durable here. Unlike later ones, it is in the leader's log too.
    pub(super) fn matching_index(&self) -> u64 {
        let core = self.0.core.borrow();
        let log = &core.raw.raft.raft_log;
        log.persisted.min(log.committed)
    }

    /// Whether the replica may have lost entries or its vote, and so cannot be counted on for a quorum.
    pub fn is_recovering(&self) -> bool {
        self.0.core.borrow().recovery.is_some()
    }

    /// A number that rises whenever rows of disks may have changed in the state: by an applied
    /// command, or by a snapshot. What was read of them at the same number still holds.
    pub fn disk_changes(&self) -> u64 {
        self.0.disk_changes.get()
    }

    pub(super) fn disks_changed(&self) {
        self.0.disk_changes.set(self.0.disk_changes.get() + 1);
    }

    /// The buckets whose trees or snapshots this replica has changed as the leader, since the last call.
    pub(crate) fn take_changed_trees(&self) -> BTreeSet<BucketId> {
        self.0.changed_trees.take()
    }

    pub(crate) fn bad_marks(&self) -> Ref<'_, BadMarks> {
        self.0.bad_marks.borrow()
    }

    /// Snapshots installed since the start.
    pub fn snapshots_installed(&self) -> u64 {
        self.0.installed.get()
    }

    /// Stops a replica that is no longer needed.
    pub fn retire(&self, why: &str) {
        self.halt(why.to_owned());
    }

    fn check(&self) -> Result<(), ReplicaError> {
        match &*self.0.stopped.borrow() {
            Some(why) => Err(ReplicaError::Stopped(why.clone())),
            None => Ok(()),
        }
    }

    /// [`Replica::check`] for the calls of other replicas.
    pub(super) fn check_running(&self) -> Result<(), Failure> {
        self.check().map_err(|error| Failure::new(class::RETRY, code::OTHER, error.to_string()))
    }

    pub(super) fn stop(&self, why: String) {
        tracing::error!(replica = format!("{:x}", self.0.config.raft_id), %why, "metaserver replica stops");
        self.halt(why);
    }

    fn halt(&self, why: String) {
        *self.0.stopped.borrow_mut() = Some(why);
        self.0.leader.set(0);
        self.0.buffer_grew.notify_one();
        self.0.config.shared_changes.clear();
        self.0.peers.follower_terms().set(self.0.config.raft_id, None);
        self.0.published.withdraw();
        let mut core = self.0.core.borrow_mut();
        core.awaited_entries.clear();
        core.waiting.clear();
        core.reads.clear();
        core.reads_at.clear();
        core.early_reads.clear();
        core.inbox.clear();
        core.queue.clear();
        core.staged = None;
        core.hashing = None;
        core.transfers = Transfers::default();
    }
}

/// The index of the entry after which the state was hashed, and the hash or the read error.
pub type Hashed = (u64, Result<u64, String>);

/// The latest hash that was begun. Dropping it ends the hash, and frees its view of the state.
pub(super) struct Hashing {
    pub(super) round: u64,
    /// Closed once the hash has ended.
    pub(super) running: oneshot::Sender<()>,
}
