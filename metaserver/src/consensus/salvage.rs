//! Reads what a stopped replica has left, and makes a state the first of a new group.
//!
//! The whole log counts, not only what the replica knew to be committed: the commit index is learned late, and the last
//! entries may have been acknowledged.

use platform::disk::Disk;
use prost_old::Message as _;
use proto::backup::LogBatch;
use proto::disk::vote_state::VoteState;
use proto::keys;
use proto::operations::Command;
use raft::prelude::{ConfState, Entry, EntryType};

use super::backup_feed::batch_of;
use super::local_rows::{
    applied_key, decode_applied, decode_incarnation, encode_applied, encode_incarnation, incarnation_key, member_key,
};
use super::log::{LogEntry, LogError, LogWriter};
use super::vote_file::{VoteFile, derive_from_log};
use crate::apply::txn::Txn;
use crate::store::{FrozenState, StoreFault};

/// A place in the log. Of two, the greater one is further.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct LogPosition {
    pub term: u64,
    pub index: u64,
}

/// The log position at which the founders of a group begin; see `start`.
const FOUNDED: LogPosition = LogPosition { term: 1, index: 1 };

/// The last entry that a state holds; `None` if it is empty.
pub(crate) fn applied_position(state: &dyn FrozenState) -> Result<Option<LogPosition>, StoreFault> {
    let row = state.get(&applied_key())?.map(|bytes| decode_applied(&bytes)).transpose()?;
    Ok(row.map(|(index, term, _)| LogPosition { term, index }))
}

/// The entries of a log that follow its state.
#[derive(Default)]
pub(crate) struct LogTail {
    pub batches: Vec<LogBatch>,
    /// Why later entries cannot be read.
    pub damage: Option<String>,
    /// The wall clock of the last command that the state holds, if the log still has it.
    pub state_changed_ms: Option<u64>,
}

/// Reads the log in `disk` up to its first damage. A log that does not fit `state` has no tail. The entry
/// `split_at` begins a batch, so that the term of the entry before it is known.
pub(crate) async fn log_tail(
    disk: &Disk,
    state: &dyn FrozenState,
    split_at: Option<u64>,
) -> Result<LogTail, StoreFault> {
    let applied = applied_position(state)?.unwrap_or(FOUNDED);
    let snapshot = state.get(&incarnation_key())?.as_deref().and_then(decode_incarnation).map_or(0, |(_, index)| index);
    let read = read_log(disk, snapshot, applied.index).await;
    let (entries, damage) = read.unwrap_or_else(|error| (Vec::new(), Some(error.to_string())));
    let damage = damage.map(|why| format!("the log in {} is damaged: {why}", disk.path().display()));
    let contradicts = |entry: &LogEntry| entry.index == applied.index && entry.term != applied.term;
    let follows = |entry: &LogEntry| entry.index == applied.index + 1 && entry.term >= applied.term;
    let state_changed_ms = last_command_ms(&entries, applied);
    let (Some(first), false) = (entries.iter().position(follows), entries.iter().any(contradicts)) else {
        return Ok(LogTail { batches: Vec::new(), damage, state_changed_ms });
    };
    let mut later = entries[first..].iter().map_while(|entry| Entry::decode(entry.data.as_slice()).ok()).peekable();
    let mut batches: Vec<LogBatch> = Vec::new();
    while later.peek().is_some() {
        let after_index = batches.last().map_or(applied.index, |last| last.last_index);
        let until_split = split_at.and_then(|index| index.checked_sub(after_index + 1)).filter(|count| *count > 0);
        let count_max = until_split.and_then(|count| usize::try_from(count).ok()).unwrap_or(usize::MAX);
        batches.push(batch_of(after_index, later.by_ref().take(count_max)));
    }
    Ok(LogTail { batches, damage, state_changed_ms })
}

/// The wall clock of the last command up to `end`; `None` if the entries do not lead there.
fn last_command_ms(entries: &[LogEntry], end: LogPosition) -> Option<u64> {
    let last = entries.iter().position(|entry| (entry.term, entry.index) == (end.term, end.index))?;
    let mut newest_first = entries[..=last].iter().rev().map_while(|entry| Entry::decode(entry.data.as_slice()).ok());
    let entry = newest_first.find(|entry| entry.entry_type() == EntryType::EntryNormal && !entry.data.is_empty())?;
    proto::decode::<Command>(&entry.data).ok().map(|command| command.now_ms)
}

/// Returns the entries, and why there are no more.
async fn read_log(disk: &Disk, snapshot: u64, applied: u64) -> Result<(Vec<LogEntry>, Option<String>), LogError> {
    let vote_state = match VoteFile::read(disk).await? {
        VoteFile::Sound(vote_state) => Some(vote_state),
        VoteFile::Absent | VoteFile::Damaged(_) => derive_from_log(disk, 0).await?,
    };
    // The state of an unfinished recovery has no log.
    let Some(VoteState { store, first_segment, sequence, .. }) = vote_state else { return Ok((Vec::new(), None)) };
    let (mut log, mut rot) = LogWriter::read_prefix(disk, store, first_segment).await?;
    if rot.is_some() {
        let behind = LogWriter::read_suffix(disk, store, first_segment).await?;
        // Rot costs nothing where the state holds the entries.
        if behind.entries.first().is_some_and(|first| first.index <= applied + 1) {
            log = behind;
            rot = None;
        }
    }
    if log.vote.snapshot.is_some_and(|followed| followed != snapshot) {
        return Ok((Vec::new(), None));
    }
    let lost_start = log.entries.first().filter(|first| first.index > applied + 1);
    let lost_start =
        lost_start.map(|first| format!("it begins with entry {}, but the state ends with {applied}", first.index));
    let damage = rot.map(|rot| rot.to_string()).or(lost_start).or_else(|| log.lost_end(sequence, applied));
    Ok((log.entries, damage))
}

/// Records that the state holds the entries up to `position`.
pub(crate) fn note_applied(txn: &mut Txn<'_>, position: LogPosition) {
    txn.put_bytes(applied_key(), encode_applied(position.index, position.term, &ConfState::default()));
}

/// Makes the state that of a group whose only voter has just installed it as a snapshot.
pub(crate) fn found_group(txn: &mut Txn<'_>, at: LogPosition, raft_id: u64, address: &str) -> Result<(), StoreFault> {
    for (key, _) in txn.scan_prefix(&[keys::table::APPLIED], usize::MAX)? {
        txn.delete(key);
    }
    let conf = ConfState { voters: vec![raft_id], ..ConfState::default() };
    txn.put_bytes(applied_key(), encode_applied(at.index, at.term, &conf));
    txn.put_bytes(incarnation_key(), encode_incarnation(raft_id, at.index));
    txn.put_bytes(member_key(raft_id), address.as_bytes().to_vec());
    Ok(())
}
