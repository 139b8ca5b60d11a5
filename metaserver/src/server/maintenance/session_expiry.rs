//! Ends sessions that have stopped sending heartbeats, then releases their chunks.

use std::collections::BTreeSet;

use proto::meta::{EndSession, ReleaseChunks};
use proto::operations::Body;
use proto::rows::{ChunkRow, SessionRow};
use proto::{keys, level};
use types::ids::{ChunkId, Partition, SessionId};

use super::periodic::{CHUNKS_PER_COMMAND, Periodic, RunsOn};
use crate::apply::sessions::{self, SessionState};
use crate::apply::txn::{Row, Txn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::store::StoreFault;

/// Rows of sessions that one round reads for the first time.
const SESSIONS_PER_ROUND: usize = 4096;

#[derive(Default)]
pub(super) struct SessionExpiry {
    /// The sessions up to `last_seen` that are not known to have ended.
    live: BTreeSet<u64>,
    last_seen: u64,
    ended: u64,
}

impl Periodic for SessionExpiry {
    const NAME: &str = "session-expiry";
    const RUNS_ON: RunsOn = RunsOn::ConfirmedLeader;

    fn state(&self) -> String {
        format!("{} sessions ended", self.ended)
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        // Both are taken before the first read, during which this leader may be suspended or deposed.
        let now = context.platform.clock().now();
        let term = context.replica.term();
        let has_all = self.find_new_sessions(context).await?;
        let is_silent = |session: &u64| {
            let silence = context.liveness.borrow().session_silence(*session, now);
            silence.is_some_and(|silence| silence > context.times.session_silent)
        };
        for session in self.live.iter().copied().filter(is_silent).collect::<Vec<u64>>() {
            if !context.read_tables(move |txn| has_ended(txn, SessionId(session))).await? {
                // Its heartbeat may have come while this round waited.
                if context.replica.term() != term || !is_silent(&session) {
                    continue;
                }
                tracing::info!(session, "session is silent and ends");
                context.propose_own(Body::EndSession(EndSession { session })).await?;
                self.ended += 1;
            }
            self.live.remove(&session);
            context.liveness.borrow_mut().forget_session(session);
        }
        if has_all {
            context.space.programs.borrow_mut().note_live(term, &self.live, self.last_seen);
        }
        release_chunks(context).await
    }
}

impl SessionExpiry {
    /// Adds the sessions that were registered since the last round. Session numbers only rise, so each row is read
    /// once. Returns whether it has come to the last one.
    async fn find_new_sessions(&mut self, context: &Context) -> Result<bool, MetaServerError> {
        let prefix = [&[keys::table::SESSION][..], &Partition(0).0.to_be_bytes()].concat();
        let from = keys::session(Partition(0), SessionId(self.last_seen + 1));
        let rows = context.read_tables(move |txn| txn.scan_prefix_from(&prefix, &from, SESSIONS_PER_ROUND)).await?;
        for (key, value) in &rows {
            let Some(session) = keys::last_u64(key) else { continue };
            let row = SessionRow::from_bytes(value)?;
            self.live.extend((!row.ended).then_some(session));
            if !row.ended && row.known_level > 0 {
                context.space.programs.borrow_mut().note_session(session, row.known_level);
            }
            self.last_seen = session;
        }
        Ok(rows.len() < SESSIONS_PER_ROUND)
    }
}

fn has_ended(txn: &Txn<'_>, session: SessionId) -> Result<bool, StoreFault> {
    Ok(sessions::state(txn, session)? == SessionState::Ended)
}

/// Releases the chunks of sessions that have ended.
async fn release_chunks(context: &Context) -> Result<(), MetaServerError> {
    if context.level() < level::PAGES {
        return Ok(());
    }
    let mut from = Vec::new();
    while let Some(page) = context.read_tables(move |txn| UnreleasedChunks::find(txn, from.clone())).await? {
        from = page.next;
        context.propose_own(Body::ReleaseChunks(ReleaseChunks { chunks: page.chunks })).await?;
    }
    Ok(())
}

/// A page of the chunks that an ended session has not released.
struct UnreleasedChunks {
    chunks: Vec<u64>,
    /// The key at which the search goes on.
    next: Vec<u8>,
}

impl UnreleasedChunks {
    /// The first page from this key on. Of a session that has not ended it reads one key.
    fn find(txn: &Txn<'_>, mut from: Vec<u8>) -> Result<Option<UnreleasedChunks>, StoreFault> {
        while let Some((first, _)) = txn.scan_prefix_from(&[keys::table::OPEN_CHUNK], &from, 1)?.pop() {
            let Some(session) = keys::session_of_open_chunk(&first).map(SessionId) else { break };
            from = keys::open_chunks(SessionId(session.0 + 1));
            if !has_ended(txn, session)? {
                continue;
            }
            let mut chunks = Vec::new();
            for (key, _) in txn.scan_prefix_from(&keys::open_chunks(session), &first, CHUNKS_PER_COMMAND)? {
                from = keys::after(&key);
                let Some(chunk) = keys::last_u64(&key) else { continue };
                let row = txn.get::<ChunkRow>(&keys::chunk(ChunkId(chunk)))?;
                chunks.extend(row.filter(|row| !row.released).map(|_| chunk));
            }
            if !chunks.is_empty() {
                return Ok(Some(UnreleasedChunks { chunks, next: from }));
            }
        }
        Ok(None)
    }
}
