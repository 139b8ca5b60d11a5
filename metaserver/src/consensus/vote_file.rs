//! Reads the file of the vote state (`proto::disk::vote_state`), and works out from the log and the state what a damaged one said.

use platform::disk::Disk;
use proto::disk::vote_state::{Phase, Recovery, VoteState};

use super::bad_sectors::read_small_file;
use super::local_rows::{decode_incarnation, incarnation_key};
use super::log::{LogError, LogWriter};
use crate::store::FrozenState;

/// The name of the file.
pub(super) const VOTE_STATE: &str = "ballot";

pub(super) enum VoteFile {
    Absent,
    Sound(VoteState),
    /// Says which file it is, and what is wrong.
    Damaged(String),
}

impl VoteFile {
    /// Fails only if the disk fails as a whole.
    pub(super) async fn read(disk: &Disk) -> Result<VoteFile, LogError> {
        let Some(bytes) = read_small_file(disk, VOTE_STATE).await? else { return Ok(VoteFile::Absent) };
        let path = disk.path().join(VOTE_STATE);
        let damaged = |error| VoteFile::Damaged(format!("{} is damaged in its only sector: {error}", path.display()));
        Ok(VoteState::decode(&bytes).map_or_else(damaged, VoteFile::Sound))
    }
}

/// The Raft id of the incarnation that a state belongs to, if it says so. The first one has the id in the directory's identity.
pub(super) fn raft_id_of(state: &dyn FrozenState) -> Option<u64> {
    decode_incarnation(&state.get(&incarnation_key()).ok()??).map(|(raft_id, _)| raft_id)
}

/// A vote state that fits the newest records of the log; `None` if there are none. The log has the term and the vote, which are
/// written there first. But nothing shows any more whether it has lost its end.
pub(super) async fn derive_from_log(disk: &Disk, raft_id: u64) -> Result<Option<VoteState>, LogError> {
    Ok(LogWriter::newest_incarnation(disk).await?.map(|(store, first_segment)| VoteState {
        phase: Phase::Member,
        recovery: Recovery::Forgot,
        raft_id,
        store,
        first_segment,
        replaces: 0,
        term: 0,
        vote: 0,
        sequence: 0,
    }))
}
