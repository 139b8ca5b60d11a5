//! Starting a replica: reads its directory, checks it for consistency, and decides how to continue.
//!
//! ```text
//! vote state, log and state agree               -> `recovery`, since all three may be from an older
//!                                                  copy; waits only briefly for a silent voter
//! the log's tail was cut, or the log is older
//! than the vote state or the state              -> `recovery`: no vote and no acknowledgement
//!                                                  until the other voters have answered
//! rot below a durable mark, a missing log,
//! an unreadable vote state or state             -> a new incarnation: joins under a new Raft id in
//!                                                  place of the old one, and receives a snapshot
//! ```
//!
//! A new incarnation changes nothing on the disk before a leader has admitted it. If the other replicas are gone too,
//! an operator can still inspect what is left here.
//!
//! A sole voter cannot be refilled. It starts if the damage has cost nothing: its vote state follows from its log, and rot does no
//! harm where the state holds the entries.

use std::cell::{Cell, RefCell};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use platform::Platform;
use platform::disk::Disk;
use platform::injected::InjectedBug;
use prost_old::Message as _;
use proto::disk::vote_state::{Phase, Recovery, VoteState};
use raft::prelude::{ConfState, Entry, HardState};
use raft::{Config, RawNode};
use rpc::peers::Peers;
use tokio::sync::Notify;
use types::ids::StoreId;

use super::catch_up::IN_FLIGHT_MAX;
use super::damaged_state::recorded_damage;
use super::local_rows::{applied_key, decode_applied, decode_incarnation, incarnation_key, read_members};
use super::log::prewrite::{PrewriteState, start_prewriting};
use super::log::{LogConfig, LogEntry, LogError, LogWriter, Recovered, Tail, Vote};
use super::membership::PeerDiscovery;
use super::persist::StateFlush;
use super::published::Published;
use super::recovery_state::Recovering;
use super::replica::{Core, Replica, ReplicaConfig, ReplicaShared, StartError};
use super::snapshot_transfers::Transfers;
use super::storage::{SharedEntry, SharedMem};
use super::vote_file::{VOTE_STATE, VoteFile, derive_from_log, raft_id_of};
use crate::store::{StateStore, StoreFault};

/// A start that replays more entries than this is followed by a flush.
const REPLAY_MAX: usize = 1000;
/// Segments smaller than this (tests) are not written ahead.
const WRITE_AHEAD_MIN: u64 = 4 << 20;

/// The state from which a replica resumes.
struct Opened {
    vote_state: VoteState,
    /// The stored vote state; `None` for a new incarnation that has written nothing yet.
    kept: Option<VoteState>,
    writer: LogWriter,
    applied: (u64, u64),
    conf: ConfState,
    /// Index of the last installed snapshot, 0 = none.
    snapshot: u64,
    /// The log was written by a release that did not record snapshots.
    is_old: bool,
    /// This incarnation has run before.
    is_restart: bool,
    hard_state: HardState,
    entries: Vec<Entry>,
}

impl Replica {
    /// Opens the log and the state, and starts the replica's tasks. Fails on a disk error, or if the data is damaged
    /// and there are no peers to rebuild the replica from.
    #[boxed(?Send)]
    pub async fn start(
        platform: Platform,
        disk: Disk,
        store: StateStore,
        peers: Peers,
        mut config: ReplicaConfig,
    ) -> Result<Replica, StartError> {
        let mut members = config.contacts.clone();
        members.extend(config.founders.clone());
        config.shared_changes.clear();
        config.injected = platform.injected_bugs();
        config.founding |= config.injected.has(InjectedBug::EmptiedVotes);
        let has_peers = members.values().any(|address| *address != config.address);
        // Addresses in the state of an earlier incarnation are still useful. A new one can do without them.
        if let Err(fault) = read_members(&store, &mut members) {
            config.state_damaged.get_or_insert(fault.to_string());
        }
        let mut predecessors_damage = None;
        let opened = match open(&disk, &store, &config).await {
            Err(StartError::Damaged(why)) if has_peers => {
                tracing::error!(
                    replica = format!("{:x}", config.raft_id), %why,
                    "this replica must be rebuilt from its peers"
                );
                platform.cover("replica starts a new incarnation");
                predecessors_damage = Some(why);
                new_incarnation(&platform, &disk, &store, &config).await?
            }
            other => other?,
        };
        let Opened { vote_state, kept, writer, applied, conf, snapshot, is_old, is_restart, hard_state, entries } =
            opened;
        config.raft_id = vote_state.raft_id;
        let ahead = writer.ahead();
        if kept.is_some() {
            store.remove_leftovers(&platform);
        }
        if let Some(why) = recorded_damage(&disk, config.raft_id).await {
            store.damage().note(&why);
        }
        let voters = conf.voters.clone();
        let backlog = entries.len();
        let mem = SharedMem::default();
        {
            let mut mem = mem.0.borrow_mut();
            mem.truncated = applied;
            mem.old.begin_at(applied.0, applied.1, snapshot);
            mem.conf_state = conf;
            mem.append(&SharedEntry::all(entries));
            mem.hard_state = hard_state;
        }
        let raw = raw_node(&platform, &config, applied.0, mem.clone())?;
        let alone = voters == [config.raft_id];
        let recovery = initial_recovery(&platform, &config, vote_state.recovery, is_restart, (applied.0, voters));
        let core = Core {
            raw,
            mem,
            inbox: VecDeque::new(),
            waiting: BTreeMap::new(),
            // Random, because an entry proposed before a restart may be committed after it, and must not complete a new
            // proposal with the same number.
            next_proposal: platform.random().next_u64() >> 1,
            reads: BTreeMap::new(),
            reads_at: VecDeque::new(),
            early_reads: Vec::new(),
            next_read: 1,
            awaited_entries: Vec::new(),
            queue: VecDeque::new(),
            deferred: Vec::new(),
            applied: applied.0,
            applied_term: applied.1,
            flushed: applied.0,
            trimmable: 0,
            snapshot,
            staged: None,
            transfers: Transfers::default(),
            members,
            found: BTreeMap::new(),
            // Record the snapshot in an old log at once; otherwise a lost state could not be detected.
            note_commit: is_old,
            recovery,
            hash_round: 0,
            hashing: None,
            heard: BTreeMap::new(),
            awaited_voters: BTreeSet::new(),
            vote_refused_at: None,
        };
        let replica = Replica(Rc::new(ReplicaShared {
            start_number: platform.random().next_u64(),
            published: Published::new(config.raft_id),
            helpers: Default::default(),
            platform: platform.clone(),
            peers,
            disk: disk.clone(),
            store,
            config,
            core: RefCell::new(core),
            segments: writer.segments(),
            writer: RefCell::new(Some(writer)),
            work: Notify::new(),
            buffer_grew: Notify::new(),
            writing: Cell::new(None),
            stopped: RefCell::new(None),
            fetch: RefCell::default(),
            leader: Cell::new(0),
            term: Cell::new(0),
            read_term: Cell::new(0),
            leader_known_since: Cell::new(platform.clock().now()),
            became_leader: Notify::new(),
            flush_soon: Cell::new(backlog > REPLAY_MAX),
            is_sick: Cell::new(false),
            handles_damage: Cell::new(false),
            predecessors_damage,
            vote_state: Cell::new(vote_state),
            kept: Cell::new(kept),
            installed: Cell::new(0),
            saw_unknown_sender: Cell::new(false),
            disk_changes: Cell::new(0),
            changed_trees: RefCell::default(),
            bad_marks: RefCell::default(),
            observer: RefCell::default(),
            hashed: RefCell::default(),
            ahead: Rc::downgrade(&ahead),
        }));
        replica.begin(alone, ahead)?;
        Ok(replica)
    }

    fn begin(&self, alone: bool, ahead: Rc<PrewriteState>) -> Result<(), StartError> {
        let inner = &self.0;
        if alone && !self.is_recovering() {
            // No reason to wait for an election timeout.
            inner.core.borrow_mut().raw.campaign().map_err(|error| StartError::Raft(error.to_string()))?;
        }
        inner.work.notify_one();
        let tasks = inner.platform.tasks();
        tasks.spawn(self.clone().drive());
        tasks.spawn(self.clone().tick());
        tasks.spawn(self.clone().store_write_buffer());
        inner.platform.spawn_worker(StateFlush::new(self.clone()));
        inner.platform.spawn_worker(PeerDiscovery::new(self.clone()));
        if self.is_recovering() {
            tasks.spawn(self.clone().resolve_recovery());
        }
        if inner.config.segment_size >= WRITE_AHEAD_MIN && inner.disk.gains_from_prewriting() {
            start_prewriting(&inner.platform, inner.disk.clone(), ahead, inner.config.segment_size);
        }
        Ok(())
    }
}

/// The recovery with which a replica starts. `voters` are those of its state, with the applied index.
fn initial_recovery(
    platform: &Platform,
    config: &ReplicaConfig,
    level: Recovery,
    is_restart: bool,
    voters: (u64, Vec<u64>),
) -> Option<Recovering> {
    let has_nobody_to_ask = voters.1 == [config.raft_id] && config.other_contacts().next().is_none();
    let is_injected = |bug| config.injected.has(bug);
    if has_nobody_to_ask || is_injected(InjectedBug::DoubtIgnored) || is_injected(InjectedBug::LogCutAtRot) {
        return None;
    }
    match level {
        // Recovery would hide the injected bug, because it uses up the vote.
        Recovery::None if !is_restart || is_injected(InjectedBug::VoteNotWritten) => return None,
        Recovery::None => {}
        Recovery::Torn => platform.cover("log ended in a torn write"),
        Recovery::Forgot => platform.cover("log has lost its end"),
    }
    Some(Recovering::new(level, voters))
}

fn raw_node(
    platform: &Platform,
    config: &ReplicaConfig,
    applied: u64,
    mem: SharedMem,
) -> Result<RawNode<SharedMem>, StartError> {
    let spread = (config.election_ticks * 6 / 10).max(1) as u64;
    let election_tick = config.election_ticks + platform.random().below(spread) as usize;
    let raft_config = Config {
        id: config.raft_id,
        election_tick,
        heartbeat_tick: 2,
        applied,
        max_size_per_msg: 1 << 20,
        max_inflight_msgs: IN_FLIGHT_MAX,
        check_quorum: true,
        pre_vote: true,
        min_election_tick: election_tick,
        max_election_tick: election_tick + 1,
        max_committed_size_per_ready: 4 << 20,
        // Followers serve no reads, so they can learn the commit index from the next append or heartbeat.
        skip_bcast_commit: true,
        ..Config::default()
    };
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    RawNode::new(&raft_config, mem, &logger).map_err(|error| StartError::Raft(error.to_string()))
}

/// Reads vote state, log and state, and checks them against each other.
async fn open(disk: &Disk, store: &StateStore, config: &ReplicaConfig) -> Result<Opened, StartError> {
    let damaged = |why: String| StartError::Damaged(why);
    let file = VoteFile::read(disk).await?;
    let kept = if let VoteFile::Sound(kept) = file { Some(kept) } else { None };
    let mut vote_state = match &file {
        VoteFile::Damaged(why) => vote_state_of_sole_voter(disk, store, config, why).await?,
        _ => identify(kept, LogWriter::exists(disk).await?, config)?,
    };
    if let Some(why) = &config.state_damaged {
        return Err(damaged(why.clone()));
    }
    let state = state_of(store, &vote_state, config)?;
    let (mut writer, mut recovered) = open_log(disk, &vote_state, &state, config).await?;
    let AppliedState { applied, conf, snapshot } = state;
    match recovered.vote.snapshot.map(|said| (said, said.cmp(&snapshot))) {
        Some((said, Ordering::Greater)) => {
            return Err(damaged(format!("its log follows a snapshot at {said} that its state does not hold")));
        }
        // The process died after installing a snapshot and before logging it, so the whole log predates the snapshot.
        Some((_, Ordering::Less)) => {
            recovered.entries.clear();
            // An older copy of the log looks the same, and may reach beyond the snapshot.
            writer.void_entries();
        }
        Some((_, Ordering::Equal)) | None => {}
    }
    // A founder's log begins after index 1 (see `state_of`); logs made before that rule, at 1.
    let old_log = recovered.entries.first().is_some_and(|first| first.index == 1);
    let applied = if applied == (1, 1) && old_log { (0, 0) } else { applied };
    let is_old = recovered.sequence > 0 && recovered.vote.snapshot.is_none();
    // An older copy of the log may hold, in place of the state's last entry, one that was never committed.
    let is_other = |entry: &LogEntry| entry.index == applied.0 && entry.term != applied.1;
    let contradicts_state = !is_old && recovered.entries.iter().any(is_other);
    if contradicts_state || recovered.entries.last().is_some_and(|last| last.index < applied.0) {
        recovered.entries.clear();
        writer.void_entries();
    }
    vote_state.recovery = vote_state.recovery.max(recovery_needed(&vote_state, &recovered, applied.0, snapshot));
    vote_state.sequence = recovered.sequence;
    if conf.voters == [vote_state.raft_id] {
        // A sole voter has no peer to recover from.
        vote_state.recovery = Recovery::None;
    }
    let said = &recovered.vote;
    match said.term.cmp(&vote_state.term) {
        Ordering::Less => {}
        Ordering::Equal if said.vote == 0 => {}
        Ordering::Equal | Ordering::Greater => (vote_state.term, vote_state.vote) = (said.term, said.vote),
    }
    let (hard_state, entries) = resume(disk, &vote_state, &recovered, applied)?;
    let HardState { term, vote, commit, .. } = hard_state;
    writer.begin_with(Vote { term, vote, commit, snapshot: Some(snapshot) });
    if kept != Some(vote_state) {
        disk.write_file(VOTE_STATE, &vote_state.encode()).await.map_err(LogError::from)?;
    }
    // Only now, since the vote state says what the log may have lost.
    writer.overwrite_unreadable().await?;
    let is_restart = !matches!(file, VoteFile::Absent);
    let kept = Some(vote_state);
    Ok(Opened { vote_state, kept, writer, applied, conf, snapshot, is_old, is_restart, hard_state, entries })
}

/// Replaces a vote state that is damaged as `why` says, if the replica is the only one.
async fn vote_state_of_sole_voter(
    disk: &Disk,
    store: &StateStore,
    config: &ReplicaConfig,
    why: &str,
) -> Result<VoteState, StartError> {
    let derived = derive_from_log(disk, raft_id_of(store).unwrap_or(config.raft_id)).await?;
    let is_sole =
        |derived: &VoteState| state_of(store, derived, config).is_ok_and(|state| state.is_of_sole(derived, config));
    let derived = derived.filter(is_sole).ok_or_else(|| StartError::Damaged(why.to_owned()))?;
    tracing::warn!(why, "the vote state is written again from the log");
    Ok(derived)
}

async fn open_log(
    disk: &Disk,
    vote_state: &VoteState,
    state: &AppliedState,
    config: &ReplicaConfig,
) -> Result<(LogWriter, Recovered), StartError> {
    let log_config = log_config(vote_state, config);
    let is_sole = state.is_of_sole(vote_state, config);
    let applied = state.applied.0;
    let (writer, recovered) = match LogWriter::open(disk.clone(), log_config).await {
        Err(rot @ LogError::Rot { .. }) if is_sole => {
            let behind = LogWriter::read_suffix(disk, log_config.store, log_config.first_segment).await?;
            if behind.entries.first().is_none_or(|first| first.index > applied + 1) {
                return Err(StartError::Damaged(rot.to_string()));
            }
            tracing::warn!(%rot, "the state holds the entries that the log has lost");
            LogWriter::open_behind_rot(disk.clone(), log_config).await?
        }
        Err(error @ (LogError::Rot { .. } | LogError::Foreign { .. })) => {
            return Err(StartError::Damaged(error.to_string()));
        }
        other => other?,
    };
    // No other replica can make up for the loss, and the lost entries have used numbers that are on the disks.
    match recovered.lost_end(vote_state.sequence, applied).filter(|_| is_sole) {
        Some(why) => Err(StartError::Damaged(why)),
        None => Ok((writer, recovered)),
    }
}

fn log_config(vote_state: &VoteState, config: &ReplicaConfig) -> LogConfig {
    LogConfig {
        store: vote_state.store,
        first_segment: vote_state.first_segment,
        segment_size: config.segment_size,
        injected: config.injected,
    }
}

/// The replica's identity: from its vote state, or from the configuration if there is none.
fn identify(kept: Option<VoteState>, has_log: bool, config: &ReplicaConfig) -> Result<VoteState, StartError> {
    let initial = VoteState {
        phase: if config.founders.is_empty() { Phase::Joining } else { Phase::Member },
        recovery: Recovery::None,
        raft_id: config.raft_id,
        store: config.store,
        first_segment: 0,
        replaces: config.replaces,
        term: 0,
        vote: 0,
        sequence: 0,
    };
    match kept {
        Some(vote_state) if !has_log && (vote_state.sequence > 0 || vote_state.term > 0) => {
            Err(StartError::Damaged("its log is gone".into()))
        }
        Some(vote_state) => Ok(vote_state),
        // The vote state file was removed, or the log is from a release without one.
        None if has_log => Ok(VoteState { recovery: Recovery::Forgot, ..initial }),
        None if config.founding => Ok(initial),
        None => Err(StartError::Damaged("its directory was emptied".into())),
    }
}

/// The Raft position recorded in the state store.
struct AppliedState {
    /// Index and term that it holds.
    applied: (u64, u64),
    /// The membership at that index.
    conf: ConfState,
    /// Index of the last installed snapshot, 0 = none.
    snapshot: u64,
}

impl AppliedState {
    /// Whether the replica is the only voter, and knows of no other.
    fn is_of_sole(&self, vote_state: &VoteState, config: &ReplicaConfig) -> bool {
        self.conf.voters == [vote_state.raft_id] && config.other_contacts().next().is_none()
    }
}

fn state_of(store: &StateStore, vote_state: &VoteState, config: &ReplicaConfig) -> Result<AppliedState, StartError> {
    let damaged = |fault: StoreFault| StartError::Damaged(fault.to_string());
    let incarnation = store.get(&incarnation_key()).map_err(damaged)?.as_deref().and_then(decode_incarnation);
    let (ours, snapshot) = match incarnation {
        Some((incarnation, index)) => (incarnation == vote_state.raft_id, index),
        None => (vote_state.first_segment == 0, 0),
    };
    if !ours && vote_state.phase == Phase::Member {
        return Err(StartError::Damaged("its state belongs to another incarnation".into()));
    }
    if let Some(bytes) = store.get(&applied_key()).map_err(damaged)?.filter(|_| ours) {
        let (index, term, conf) = decode_applied(&bytes).map_err(damaged)?;
        return Ok(AppliedState { applied: (index, term), conf, snapshot });
    }
    if vote_state.first_segment > 0 || config.founders.is_empty() {
        return Ok(AppliedState { applied: (0, 0), conf: ConfState::default(), snapshot: 0 });
    }
    // Founders begin as if they had installed a snapshot at index 1: their membership is in no log
    // entry, so a replica that joins later must be given a snapshot, never a log that begins at nothing.
    let conf = ConfState { voters: config.founders.keys().copied().collect(), ..ConfState::default() };
    Ok(AppliedState { applied: (1, 1), conf, snapshot: 0 })
}

/// Which recovery is needed, found by comparing the log with the vote state and the applied state.
fn recovery_needed(vote_state: &VoteState, recovered: &Recovered, applied: u64, snapshot: u64) -> Recovery {
    let Vote { term, vote, commit, .. } = recovered.vote;
    let newer_vote_state = vote_state.term > term || vote_state.term == term && vote_state.vote != 0 && vote == 0;
    let end = recovered.entries.last().map_or(0, |last| last.index);
    // An installed snapshot may not be logged yet. A founder's index 1 counts as a snapshot.
    let newer_state = applied > end.max(commit) && applied > snapshot.max(1);
    match recovered.tail {
        _ if newer_vote_state || newer_state || vote_state.sequence > recovered.sequence => Recovery::Forgot,
        Tail::Bad => Recovery::Forgot,
        Tail::Torn => Recovery::Torn,
        Tail::Whole => Recovery::None,
    }
}

/// The hard state and entries from which Raft resumes.
fn resume(
    disk: &Disk,
    vote_state: &VoteState,
    recovered: &Recovered,
    applied: (u64, u64),
) -> Result<(HardState, Vec<Entry>), StartError> {
    let (applied, applied_term) = applied;
    let mut entries: Vec<Entry> =
        recovered.entries.iter().filter(|entry| entry.index > applied).map(raft_entry).collect();
    if entries.first().is_some_and(|first| first.term < applied_term) {
        // A snapshot was installed over entries of an older term that were never committed.
        entries.clear();
    }
    if let Some(first) = entries.first().filter(|first| first.index != applied + 1) {
        let dir = disk.path().display();
        let why = format!("the log in {dir} begins with entry {}, but the state ends with {applied}", first.index);
        return Err(StartError::Damaged(why));
    }
    // The commit index is clamped to the last entry. It is written together with the entries that it covers, so a torn
    // write may keep it and lose them. This replica has then acknowledged none of them.
    let last = entries.last().map_or(applied, |entry| entry.index);
    let hard_state = HardState {
        term: vote_state.term.max(applied_term),
        vote: if vote_state.term >= applied_term { vote_state.vote } else { 0 },
        commit: recovered.vote.commit.max(applied).min(last),
    };
    Ok((hard_state, entries))
}

/// Starts an empty incarnation, which joins under a new Raft id that has never voted.
async fn new_incarnation(
    platform: &Platform,
    disk: &Disk,
    store: &StateStore,
    config: &ReplicaConfig,
) -> Result<Opened, StartError> {
    let earlier = match VoteFile::read(disk).await? {
        VoteFile::Sound(vote_state) => vote_state.raft_id,
        VoteFile::Absent | VoteFile::Damaged(_) => raft_id_of(store).unwrap_or(config.raft_id),
    };
    let vote_state = VoteState {
        phase: Phase::Joining,
        recovery: Recovery::None,
        raft_id: platform.random().next_u64() | 1,
        store: StoreId(platform.random().next_u64() | 1),
        first_segment: LogWriter::next_segment(disk).await?,
        replaces: earlier,
        term: 0,
        vote: 0,
        sequence: 0,
    };
    let opened = LogWriter::open(disk.clone(), log_config(&vote_state, config)).await;
    let (writer, _) = opened?;
    Ok(Opened {
        vote_state,
        kept: None,
        writer,
        applied: (0, 0),
        conf: ConfState::default(),
        snapshot: 0,
        is_old: false,
        is_restart: false,
        hard_state: HardState::default(),
        entries: Vec::new(),
    })
}

fn raft_entry(entry: &LogEntry) -> Entry {
    // Bytes that passed the record's checksum were written by this code.
    Entry::decode(entry.data.as_slice()).unwrap_or_default()
}
