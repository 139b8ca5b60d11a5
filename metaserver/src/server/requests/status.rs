//! The cluster's status: its disks, its chunks by health, and how far repairs and drains are.

use std::time::Duration;

use proto::bucket::UsageRow;
use proto::keys;
use proto::query::{DiskEntry, StatusView};

use crate::apply::account_storage;
use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::inventory::InventoryChecker;
use crate::server::parts::Parts;
use crate::store::StoreFault;

/// Every disk with its latest heartbeat and inventory findings.
pub(super) fn disk_entries(context: &Context, inventory: &InventoryChecker) -> Result<Vec<DiskEntry>, MetaServerError> {
    let with_findings = |entry: DiskEntry| {
        let findings = inventory.findings(entry.disk);
        DiskEntry { scrub: findings.scrub, unknown_shards: findings.unknown_shards, ..entry }
    };
    Ok(context.disk_entries()?.into_iter().map(with_findings).collect())
}

/// Counts of chunks that show no damage may be `quiet_life` old.
pub(crate) async fn status(parts: &Parts, quiet_life: Duration) -> Result<StatusView, MetaServerError> {
    let Parts { context, scan, scheduler, is_full, backups, .. } = parts;
    let repairs = scheduler.repair_progress().await?;
    let backups = backups.progress().await?;
    let keeps_shards_ms = context.keeps_shards_ms().await?;
    // Chunks are counted after all that waits, so that the counts fit the disks' entries of the same answer. A cluster that is
    // not initialised has no chunks.
    let mut counts = if context.level() == 0 { StatusView::default() } else { scan.counts(quiet_life).await? };
    if let Some(space) = &mut counts.space {
        space.older_programs = super::space::older_programs(context, proto::level::COMPRESSION)?;
    }
    let is_used = counts.live_bytes > 0 || context.read_tables(is_used).await?;
    let replica = &context.replica;
    let disks = context.disks()?;
    let draining = counts.loads.iter().filter(|load| disks.get(&load.disk).is_some_and(|row| row.draining));
    let left: u64 = draining.map(|load| load.bytes).sum();
    let drain_bytes_per_s = if left > 0 { scheduler.drain_bytes_per_s(context.platform.clock().now()) } else { 0 };
    Ok(StatusView {
        repair_chunks: repairs.chunks_left,
        repair_bytes: repairs.bytes_left,
        repair_bytes_per_s: repairs.bytes_per_s,
        repair_eta_s: repairs.eta_s,
        rebuild_rate: scheduler.rebuild_rate()?,
        drain_bytes_per_s,
        drain_eta_s: left.checked_div(drain_bytes_per_s).unwrap_or(0),
        leader: replica.leader(),
        term: replica.term(),
        applied: replica.applied(),
        voters: replica.voters(),
        answering: super::removal_checks::answering_voters(context),
        leader_name: context.name.clone(),
        is_used,
        is_counting: counts.is_counting || is_settling(context)?,
        is_full: is_full.get(),
        rows_read: replica.store().rows_read(),
        backups,
        keeps_shards_ms,
        rebuild_delay_s: Some(context.patience()?.rebuild_delay.as_secs()),
        ..counts
    })
}

/// Whether it is not known yet if some disk or voter works.
pub(super) fn is_settling(context: &Context) -> Result<bool, MetaServerError> {
    Ok(context.disk_states()?.has_pending() || !super::removal_checks::awaited_voters(context).is_empty())
}

/// Whether the cluster holds any user data, including objects stored inline in the metadata.
fn is_used(txn: &Txn<'_>) -> Result<bool, StoreFault> {
    // These tables include the contents of the trash.
    let has_rows = |table| txn.scan_prefix(&[table], 1).map(|rows| !rows.is_empty());
    if has_rows(keys::table::TREE_ROW)? || has_rows(keys::table::VOLUME_CHUNK)? {
        return Ok(true);
    }
    if !txn.find(&[keys::table::USAGE], 1, |row: &UsageRow| Ok(row.usage.objects > 0))?.is_empty() {
        return Ok(true);
    }
    // The table of objects may begin with millions of deleted rows, which a scan steps over one by one.
    let has_uncounted = account_storage::of_buckets(txn)?.iter().any(|one| !one.row.is_counted);
    Ok(has_rows(keys::table::PART)? || has_uncounted && has_rows(keys::table::OBJECT)?)
}
