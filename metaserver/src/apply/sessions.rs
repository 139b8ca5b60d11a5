//! Sessions: registered, ended, and at last deleted. Their numbers are never reused, so a session without a row whose
//! number was given out has ended.

use proto::keys::{self, Counter};
use proto::level;
use proto::meta::{EndSession, PurgeSessions, RegisterSession};
use proto::outcome::Registered;
use proto::refusal::Refusal;
use proto::rows::{ClusterRow, CounterRow, SessionRow};
use types::ids::{ChunkId, Partition, SessionId};

use super::chunks::{chunk_row, settle};
use super::context::{Applied, Env, refuse};
use super::txn::Txn;
use crate::store::StoreFault;

const ROOT: Partition = Partition(0);

pub(super) fn register(txn: &mut Txn<'_>, env: &Env, body: &RegisterSession) -> Applied<Registered> {
    // A retry finds the session that its nonce made.
    let nonce_key = keys::registration(body.nonce);
    if let Some(row) = txn.get::<CounterRow>(&nonce_key)? {
        return Ok(Registered { id: row.last });
    }
    let number = txn.next(ROOT, Counter::Session)?;
    let known_level = if env.level >= level::COMPRESSION { body.known_level } else { 0 };
    txn.put(
        keys::session(ROOT, SessionId(number)),
        &SessionRow { name: body.name.clone(), known_level, ..SessionRow::default() },
    );
    txn.put(nonce_key, &CounterRow { last: number });
    skip_blob_numbers(txn, env)?;
    Ok(Registered { id: number })
}

/// Raises the blob numbers to a value that follows from the wall clock. Another site or a remote knows blobs by their
/// numbers, and a cluster that is restored from an image would give the same numbers to other bytes. Every process of such
/// a cluster registers a session before it writes.
fn skip_blob_numbers(txn: &mut Txn<'_>, env: &Env) -> Applied {
    const NUMBERS_PER_MS: u64 = 1 << 16;
    const LAST_MAX: u64 = 1 << 62;
    let cluster: ClusterRow = txn.get(&keys::cluster())?.unwrap_or_default();
    if env.level < level::PROVEN_MIRROR || !cluster.has_datasets && cluster.remote_classes.is_empty() {
        return Ok(());
    }
    let last = env.now_ms.saturating_mul(NUMBERS_PER_MS).min(LAST_MAX);
    for partition in 0..cluster.partitions {
        let key = keys::counter(Partition(partition as u16), Counter::Blob);
        if txn.get::<CounterRow>(&key)?.is_none_or(|row| row.last < last) {
            txn.put(key, &CounterRow { last });
        }
    }
    Ok(())
}

pub(super) fn end(txn: &mut Txn<'_>, env: &Env, body: &EndSession) -> Applied {
    let session = SessionId(body.session);
    let key = keys::session(ROOT, session);
    let Some(mut row) = txn.get::<SessionRow>(&key)? else { return refuse(Refusal::NoSession, "no such session") };
    if row.ended {
        return Ok(());
    }
    row.ended = true;
    if row.keeps_outcomes {
        row.kept_until_clock_ms = env.clock_ms.saturating_add(tree::mounts::SILENT_REMEMBERED_MS);
    } else {
        delete_outcomes(txn, session, &row)?;
    }
    txn.put(key, &row);
    // Its open chunks stay listed, so that the leader fences and seals them; no command of the session can name them
    // any more. From `level::PAGES` on, later commands release them page by page.
    if env.level >= level::PAGES {
        return Ok(());
    }
    for (key, _) in txn.scan_prefix(&keys::open_chunks(session), usize::MAX)? {
        let Some(chunk) = keys::last_u64(&key) else { continue };
        let mut row = chunk_row(txn, chunk)?;
        row.released = true;
        settle(txn, ChunkId(chunk), row)?;
    }
    Ok(())
}

fn delete_outcomes(txn: &mut Txn<'_>, session: SessionId, row: &SessionRow) -> Applied {
    // The scan starts above the floor. The outcomes below it are already deleted, and skipping millions of deleted rows
    // would take seconds.
    let first_outcome = keys::outcome(ROOT, session, row.floor + 1);
    for (key, _) in txn.scan_prefix_from(&keys::outcomes(ROOT, session), &first_outcome, usize::MAX)? {
        txn.delete(key);
    }
    Ok(())
}

pub(super) fn purge(txn: &mut Txn<'_>, env: &Env, body: &PurgeSessions) -> Applied {
    for key in body.nonces.iter().map(|nonce| keys::registration(*nonce)) {
        let Some(session) = txn.get::<CounterRow>(&key)?.map(|row| SessionId(row.last)) else { continue };
        if can_be_purged(txn, session, env.clock_ms)? {
            if let Some(row) = txn.get::<SessionRow>(&keys::session(ROOT, session))?.filter(|row| row.keeps_outcomes) {
                delete_outcomes(txn, session, &row)?;
            }
            txn.delete(keys::session(ROOT, session));
            txn.delete(key);
        }
    }
    Ok(())
}

/// Whether a session has ended, all its chunks are sealed and released, and its outcomes need not be kept any longer.
pub(crate) fn can_be_purged(txn: &Txn<'_>, session: SessionId, clock_ms: u64) -> Result<bool, StoreFault> {
    if txn.get::<SessionRow>(&keys::session(ROOT, session))?.is_some_and(|row| clock_ms < row.kept_until_clock_ms) {
        return Ok(false);
    }
    Ok(state(txn, session)? == SessionState::Ended && txn.scan_prefix(&keys::open_chunks(session), 1)?.is_empty())
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SessionState {
    /// A replica that is behind may not have applied the registration yet.
    NotRegistered,
    Live,
    Ended,
}

pub(crate) fn state(txn: &Txn<'_>, session: SessionId) -> Result<SessionState, StoreFault> {
    if let Some(row) = txn.get::<SessionRow>(&keys::session(ROOT, session))? {
        return Ok(if row.ended { SessionState::Ended } else { SessionState::Live });
    }
    let last = txn.get::<CounterRow>(&keys::counter(ROOT, Counter::Session))?.map_or(0, |row| row.last);
    Ok(if session.0 <= last { SessionState::Ended } else { SessionState::NotRegistered })
}
