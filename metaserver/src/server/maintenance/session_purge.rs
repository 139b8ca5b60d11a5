//! Deletes the rows of ended sessions. Every start of a process and every mount makes a session, so they would grow for ever.

use std::time::Duration;

use proto::meta::PurgeSessions;
use proto::operations::Body;
use proto::rows::CounterRow;
use proto::{keys, level};
use types::ids::SessionId;

use super::periodic::{Periodic, RunsOn, yield_to_clients};
use crate::apply::sessions::can_be_purged;
use crate::apply::txn::{Row, Txn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::times::ServerTimes;
use crate::store::StoreFault;

const PAGE_ROWS: usize = 256;

#[derive(Default)]
pub(super) struct SessionPurge {
    purged: usize,
}

impl Periodic for SessionPurge {
    const NAME: &str = "session-purge";
    const RUNS_ON: RunsOn = RunsOn::Leader;

    fn period(_times: &ServerTimes) -> Duration {
        Duration::from_secs(10)
    }

    fn state(&self) -> String {
        format!("{} ended sessions deleted", self.purged)
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        if context.level() < level::SESSIONS_PURGED {
            return Ok(());
        }
        let clock_ms = context.cluster_clock_ms().await?;
        let mut from = Vec::new();
        loop {
            let began = context.platform.clock().now();
            let page = context.read_tables(move |txn| PurgePage::read(txn, &from, clock_ms)).await?;
            let Some(PurgePage { nonces, next }) = page else { return Ok(()) };
            from = next;
            if !nonces.is_empty() {
                let count = nonces.len();
                context.propose_own(Body::PurgeSessions(PurgeSessions { nonces })).await?;
                self.purged += count;
            }
            yield_to_clients(context, began).await;
        }
    }
}

/// Those registrations of a page whose sessions can be purged.
struct PurgePage {
    nonces: Vec<u64>,
    /// The key at which the next page begins.
    next: Vec<u8>,
}

impl PurgePage {
    /// `None` after the last registration.
    fn read(txn: &Txn<'_>, from: &[u8], clock_ms: u64) -> Result<Option<PurgePage>, StoreFault> {
        let rows = txn.scan_prefix_from(&keys::registrations(), from, PAGE_ROWS)?;
        let mut nonces = Vec::new();
        for (key, value) in &rows {
            if can_be_purged(txn, SessionId(CounterRow::from_bytes(value)?.last), clock_ms)? {
                nonces.extend(keys::last_u64(key));
            }
        }
        Ok(rows.last().map(|(last, _)| PurgePage { nonces, next: keys::after(last) }))
    }
}
