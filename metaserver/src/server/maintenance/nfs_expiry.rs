//! Ends the locks and opens of NFS clients that no gateway reports, and later the clients themselves. It also settles clients that have
//! changed their gateway.

use std::collections::BTreeMap;

use platform::clock::Instant;
use proto::nfs::{LEASE, LockedFileRow, NamedNfsClient, NfsCaller, NfsClientRow, PAGE, REMEMBERED, RecountNfsLocks};
use proto::nfs_opens::{ForgetNfsOpens, KeptFileRow, NfsOpenRow, SETTLING};
use proto::operations::Body;
use proto::{keys, level};

use super::periodic::{Periodic, RunsOn};
use crate::apply::nfs_clients::live_lock_count;
use crate::apply::nfs_opens;
use crate::apply::txn::{Row, Txn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::store::StoreFault;

/// The row of one file's locks can be large.
const FILES_AT_ONCE: usize = 128;

/// Each round looks at one page of each table.
#[derive(Default)]
pub(super) struct NfsExpiry {
    next_client: Vec<u8>,
    next_file: Vec<u8>,
    next_open: Vec<u8>,
    next_kept_file: Vec<u8>,
    /// By client: a session generation in which it is not settled, and since when that is known.
    unsettled: BTreeMap<u64, Unsettled>,
    expired_count: u64,
}

struct Unsettled {
    generation: u64,
    since: Instant,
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
        self.recount_locks(context).await?;
        self.forget_opens(context).await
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
            } else if !row.is_settled() && context.level() >= level::NFS_OPENS {
                self.unsettled.entry(row.id).or_insert(Unsettled { generation: row.session_generation, since: now });
            }
        }
        let due = self.unsettled.extract_if(.., |_, unsettled| now >= unsettled.since + SETTLING);
        for (client, Unsettled { generation, .. }) in Vec::from_iter(due) {
            context.propose_own(Body::SettleNfsClient(NfsCaller { client, generation })).await?;
        }
        context.liveness.borrow_mut().forget_holders(2 * REMEMBERED, now);
        Ok(())
    }

    async fn forget_opens(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let from_open = self.next_open.clone();
        let from_file = self.next_kept_file.clone();
        let find_ended = move |txn: &Txn<'_>| {
            let (opens, next_open) = page::<NfsOpenRow>(txn, &keys::nfs::OPENS, &from_open, PAGE)?;
            let (files, next_file) = page::<KeptFileRow>(txn, &keys::nfs::KEPT_FILES, &from_file, PAGE)?;
            let mut ended = ForgetNfsOpens::default();
            for row in opens {
                ended.opens.extend(nfs_opens::has_ended(txn, &row)?.then_some(row.open.key));
            }
            for file in files {
                ended.kept_files.extend(nfs_opens::is_purged(txn, &file)?.then_some(file));
            }
            Ok((ended, next_open, next_file))
        };
        let ended;
        (ended, self.next_open, self.next_kept_file) = context.read_tables(find_ended).await?;
        if ended != ForgetNfsOpens::default() {
            context.propose_own(Body::ForgetNfsOpens(ended)).await?;
        }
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
