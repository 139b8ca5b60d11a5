//! A disk counts as drained only when the commands that moved its shards away are backed up. Until then a recovery
//! would look for those shards on it.

use std::time::Duration;

use platform::injected::InjectedBug;
use proto::keys;
use proto::members::{AskSafety, RemoveDisk, Safety};
use proto::rows::DiskState;
use proto::service::{class, code};
use types::ids::DiskId;

use crate::apply::disks::why_not_drained;
use crate::apply::txn::Txn;
use crate::server::backups::Backups;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::store::FrozenState;

/// How often a request looks whether the backups have caught up, and the pause between.
const POLLS: u32 = 10;
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// Before a disk is removed, waits until the commands that drained it are backed up. It is meant for a disk that holds
/// few shards or none.
pub(super) async fn wait_until_drain_is_backed_up(
    context: &Context,
    backups: &Backups,
    body: &RemoveDisk,
) -> Result<(), MetaServerError> {
    let disk = body.disk;
    let disks = context.disks()?;
    let Some(row) = disks.get(&disk).filter(|row| !body.lost && row.state() == DiskState::In) else { return Ok(()) };
    // The disk must already be drained here. If its last shard moved between this check and the command, apply would
    // accept the removal although that move is not backed up.
    let row = row.clone();
    let read = move |state: &dyn FrozenState| why_not_drained(&Txn::new(state), disk, &row);
    if let Some(why) = context.replica.store().look_up(&context.platform, read).await? {
        return Err(MetaServerError::new(class::GIVE_UP, code::CONFLICT, why));
    }
    if !has_freed_shards(context, disk).await? || context.platform.injected(InjectedBug::DrainedBeforeBackup) {
        return Ok(());
    }
    if context.keeps_shards_ms().await?.is_some() {
        return Err(MetaServerError::new(class::GIVE_UP, code::CONFLICT, kept_for_recovery(disk)));
    }
    if reaches_applied(context, async || backups.backed_up_index().await).await? {
        return Ok(());
    }
    let text = format!("disk {disk} is empty, but the metadata's backup or a replica lacks the moves of its shards");
    Err(MetaServerError::new(class::RETRY, code::OTHER, text))
}

/// Changes a "safe to remove" verdict to unsafe if it covers a draining disk whose drain is not backed up yet.
pub(super) async fn unless_backup_lacks_drain(
    context: &Context,
    backups: &Backups,
    ask: &AskSafety,
    verdict: Safety,
) -> Result<Safety, MetaServerError> {
    let disks = context.disks()?;
    let is_named = |disk: &u64, node: &String| ask.disks.contains(disk) || ask.nodes.contains(node);
    let is_safe = verdict.safe;
    for (disk, _) in disks.iter().filter(|(disk, row)| is_safe && row.draining && is_named(disk, &row.node)) {
        if has_freed_shards(context, *disk).await? {
            if context.keeps_shards_ms().await?.is_some() {
                return Ok(Safety { safe: false, reason: kept_for_recovery(*disk), ..verdict });
            }
            let is_backed_up = reaches_applied(context, async || backups.index_of_backups().await).await?;
            let unsafe_one = || Safety {
                safe: false,
                reason: format!("disk {disk} is drained, but the metadata's backup lacks the moves of its shards"),
                ..verdict.clone()
            };
            return Ok(if is_backed_up { verdict.clone() } else { unsafe_one() });
        }
    }
    Ok(verdict)
}

fn kept_for_recovery(disk: u64) -> String {
    format!("disk {disk} keeps its old shards until `bixi meta recover --finish`")
}

/// Whether shards on the disk are waiting to be deleted. Shards that are already deleted need no check, since deletion
/// waits for the backup.
async fn has_freed_shards(context: &Context, disk: u64) -> Result<bool, MetaServerError> {
    let read = move |state: &dyn FrozenState| Txn::new(state).scan_prefix(&keys::deletes(DiskId(disk)), 1);
    Ok(!context.replica.store().look_up(&context.platform, read).await?.is_empty())
}

/// Whether the log index that `index` reports catches up with the currently applied index within a short wait.
async fn reaches_applied(
    context: &Context,
    index: impl AsyncFn() -> Result<u64, MetaServerError>,
) -> Result<bool, MetaServerError> {
    let applied = context.replica.applied();
    for _ in 0..POLLS {
        if index().await? >= applied {
            return Ok(true);
        }
        context.platform.clock().sleep(POLL_PAUSE).await;
    }
    Ok(false)
}
