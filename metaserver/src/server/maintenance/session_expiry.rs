//! Ends sessions that have stopped sending heartbeats, then releases their chunks.

use std::collections::BTreeMap;

use proto::meta::{EndSession, ReleaseChunks};
use proto::operations::Body;
use proto::rows::SessionRow;
use proto::{keys, level};
use types::ids::{Partition, SessionId};

use super::periodic::{CHUNKS_PER_COMMAND, Periodic, RunsOn};
use crate::apply::txn::{Row, Txn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;

#[derive(Default)]
pub(super) struct SessionExpiry {
    ended: u64,
}

impl Periodic for SessionExpiry {
    const NAME: &str = "session-expiry";
    const RUNS_ON: RunsOn = RunsOn::ConfirmedLeader;

    fn state(&self) -> String {
        format!("{} sessions ended", self.ended)
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let now = context.platform.clock().now();
        let mut silent = Vec::new();
        let txn = Txn::new(context.replica.store());
        let prefix = [&[keys::table::SESSION][..], &Partition(0).0.to_be_bytes()].concat();
        for (key, value) in txn.scan_prefix(&prefix, usize::MAX)? {
            let row = SessionRow::from_bytes(&value)?;
            let Some(session) = keys::last_u64(&key) else { continue };
            let silence = context.liveness.borrow().session_silence(session, now);
            if !row.ended && silence.is_some_and(|silence| silence > context.times.session_silent) {
                silent.push(session);
            }
        }
        for session in silent {
            tracing::info!(session, "session is silent and ends");
            context.propose_own(Body::EndSession(EndSession { session })).await?;
            self.ended += 1;
        }
        release_chunks(context).await
    }
}

/// Releases the chunks of sessions that have ended.
async fn release_chunks(context: &Context) -> Result<(), MetaServerError> {
    if context.level() < level::PAGES {
        return Ok(());
    }
    let (txn, mut ended) = (Txn::new(context.replica.store()), BTreeMap::new());
    let mut due = Vec::new();
    for (key, _) in txn.scan_prefix(&[keys::table::OPEN_CHUNK], usize::MAX)? {
        let Some(chunk) = keys::last_u64(&key) else { continue };
        let Some(row) = context.chunk(chunk)?.filter(|row| !row.released) else { continue };
        let has_ended = match ended.get(&row.session) {
            Some(known) => *known,
            None => {
                let session = txn.get::<SessionRow>(&keys::session(Partition(0), SessionId(row.session)))?;
                *ended.entry(row.session).or_insert(session.is_some_and(|session| session.ended))
            }
        };
        if has_ended {
            due.push(chunk);
        }
    }
    for chunks in due.chunks(CHUNKS_PER_COMMAND) {
        context.propose_own(Body::ReleaseChunks(ReleaseChunks { chunks: chunks.to_vec() })).await?;
    }
    Ok(())
}
