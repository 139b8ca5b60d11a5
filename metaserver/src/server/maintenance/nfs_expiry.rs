//! Ends the locks of NFS clients that no gateway reports, and later the clients themselves.

use proto::nfs::{LEASE, LockedFileRow, NamedNfsClient, NfsClientRow, PAGE, REMEMBERED, RecountNfsLocks};
use proto::operations::Body;
use proto::{keys, level};

use super::periodic::{Periodic, RunsOn};
use crate::apply::nfs_clients::live_lock_count;
use crate::apply::txn::{Row, Txn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::store::StoreFault;

/// The row of one file's locks can be large.
const FILES_AT_ONCE: usize = 128;

/// Each round looks at one page of clients and one of locked files.
#[derive(Default)]
pub(super) struct NfsExpiry {
    next_client: Vec<u8>,
    next_file: Vec<u8>,
    expired_count: u64,
}

impl Periodic for NfsExpiry {
    const NAME: &str = "nfs-client-expiry";
    const RUNS_ON: RunsOn = RunsOn::ConfirmedLeader;

    fn state(&self) -> String {
        format!("{} leases expired", self.expired_count)
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        if context.level() < level::NFS4 || context.replica.store().get(&keys::nfs::LAST_HOLDER)?.is_none() {
            return Ok(());
        }
        self.expire_clients(context).await?;
        self.recount_locks(context).await
    }
}

impl NfsExpiry {
    async fn expire_clients(&mut self, context: &Context) -> Result<(), MetaServerError> {
        // The time is taken now, because a leader that is suspended during the round has heard no reports meanwhile.
        let now = context.platform.clock().now();
        let from = self.next_client.clone();
        let (clients, next) =
            context.read_tables(move |txn| page::<NfsClientRow>(txn, &keys::nfs::CLIENTS, &from, PAGE)).await?;
        self.next_client = next;
        for row in clients {
            let silence = context.liveness.borrow_mut().holder_silence(row.holder, now);
            if silence >= REMEMBERED {
                context.propose_own(Body::EndNfsClient(NamedNfsClient { id: row.id })).await?;
            } else if silence >= LEASE && row.may_hold_locks {
                tracing::info!(client = row.owner.origin.address, "an NFS client is silent, and its locks end");
                context.propose_own(Body::ExpireNfsLocks(NamedNfsClient { id: row.id })).await?;
                self.expired_count += 1;
            }
        }
        context.liveness.borrow_mut().forget_holders(2 * REMEMBERED, now);
        Ok(())
    }

    async fn recount_locks(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let from = self.next_file.clone();
        let find_ended = move |txn: &Txn<'_>| {
            let (rows, next) = page::<LockedFileRow>(txn, &keys::nfs::LOCKED_FILES, &from, FILES_AT_ONCE)?;
            let mut files = Vec::new();
            for row in rows {
                files.extend((live_lock_count(txn, row.file)? != row.range_count).then_some(row.file));
            }
            Ok((files, next))
        };
        let (files, next) = context.read_tables(find_ended).await?;
        self.next_file = next;
        if !files.is_empty() {
            context.propose_own(Body::RecountNfsLocks(RecountNfsLocks { files })).await?;
        }
        Ok(())
    }
}

/// Also returns where the next page begins, which is the beginning after the last one.
fn page<R: Row>(txn: &Txn<'_>, prefix: &[u8], from: &[u8], max: usize) -> Result<(Vec<R>, Vec<u8>), StoreFault> {
    let found = txn.scan_prefix_from(prefix, from.max(prefix), max)?;
    let rows = found.iter().map(|(_, value)| R::from_bytes(value)).collect::<Result<_, _>>()?;
    Ok((rows, found.get(max - 1).map(|(key, _)| keys::after(key)).unwrap_or_default()))
}
