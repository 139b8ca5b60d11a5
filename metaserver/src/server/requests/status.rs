//! The cluster's status: its disks, and its chunks counted by health.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use platform::clock::Instant;
use proto::keys;
use proto::members::DiskLoad;
use proto::query::{DiskEntry, StatusView};
use proto::rows::{ChunkRow, ChunkState};
use types::redundancy::Redundancy;

use super::exposure::ExposureCount;
use crate::apply::disks::is_needed;
use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::inventory::InventoryChecker;
use crate::server::parts::Parts;
use crate::server::placement::topology::DomainLevels;

/// How long a status is cached.
const STATUS_AGE: Duration = Duration::from_millis(500);

/// The last status, when it was computed, and the value of `Replica::disk_changes` then.
#[derive(Default)]
pub(crate) struct StatusCache(RefCell<Option<(Instant, u64, StatusView)>>);

impl StatusCache {
    /// Counts chunks by health. The scan is cached for half a second or until a disk changes, so a draining disk is
    /// never reported as empty from an older scan.
    pub(crate) fn get(&self, parts: &Parts) -> Result<StatusView, MetaServerError> {
        let context = &parts.context;
        let (now, changes) = (context.platform.clock().now(), context.replica.disk_changes());
        if let Some((at, as_of, status)) = &*self.0.borrow()
            && now.saturating_since(*at) < STATUS_AGE
            && *as_of == changes
        {
            return Ok(status.clone());
        }
        let status = compute(parts, now)?;
        *self.0.borrow_mut() = Some((now, changes, status.clone()));
        Ok(status)
    }
}

/// Every disk with its latest heartbeat and inventory findings.
pub(super) fn disk_entries(context: &Context, inventory: &InventoryChecker) -> Result<Vec<DiskEntry>, MetaServerError> {
    let now = context.platform.clock().now();
    let liveness = context.liveness.borrow();
    Ok(context
        .disks()?
        .iter()
        .map(|(disk, row)| {
            let (disk, row) = (*disk, row.clone());
            let heard = liveness.disk(disk, now, context.times.disk_silent);
            DiskEntry {
                disk,
                row,
                alive: heard.is_some(),
                total_bytes: heard.map_or(0, |heard| heard.total_bytes),
                available_bytes: heard.map_or(0, |heard| heard.available_bytes),
                failed: heard.is_some_and(|heard| heard.failed),
                scrub: inventory.findings(disk).scrub,
                unknown_shards: inventory.findings(disk).unknown_shards,
                filesystem: heard.map_or(0, |heard| heard.filesystem),
            }
        })
        .collect())
}

/// Scans all chunks.
pub(super) fn compute(parts: &Parts, now: Instant) -> Result<StatusView, MetaServerError> {
    let Parts { context, scheduler, inventory, is_full, .. } = parts;
    let disks = disk_entries(context, inventory)?;
    let domains: BTreeMap<u64, (String, bool)> =
        disks.iter().map(|entry| (entry.disk, (entry.row.domain.clone(), entry.is_working()))).collect();
    let mut exposure = ExposureCount::new(&disks);
    let levels = DomainLevels::of(domains.values().filter(|(_, alive)| *alive).map(|(domain, _)| domain.as_str()));
    let replica = &context.replica;
    let repairs = scheduler.repair_progress()?;
    let mut status = StatusView {
        repair_chunks: repairs.chunks_left,
        repair_bytes: repairs.bytes_left,
        repair_bytes_per_s: repairs.bytes_per_s,
        repair_eta_s: repairs.eta_s,
        leader: replica.leader(),
        term: replica.term(),
        applied: replica.applied(),
        voters: replica.voters(),
        answering: replica.answering(),
        leader_name: context.name.clone(),
        survives: 255,
        is_used: is_used(context)?,
        is_full: is_full.get(),
        ..StatusView::default()
    };
    let mut loads = BTreeMap::new();
    context.for_each_chunk(|_, row| {
        count(&mut status, &row, &domains, &levels);
        add_load(&mut loads, &row);
        exposure.add(&row);
    })?;
    status.exposure = exposure.finish().map(Box::new);
    let draining: BTreeSet<u64> =
        context.disks()?.iter().filter(|(_, row)| row.draining).map(|(disk, _)| *disk).collect();
    let left: u64 = loads.iter().filter(|(disk, _)| draining.contains(disk)).map(|(_, load)| load.1).sum();
    status.loads = loads.into_iter().map(|(disk, (shards, bytes))| DiskLoad { disk, shards, bytes }).collect();
    if left > 0 {
        status.drain_bytes_per_s = scheduler.drain_bytes_per_s(now);
        status.drain_eta_s = left.checked_div(status.drain_bytes_per_s).unwrap_or(0);
    }
    Ok(status)
}

/// Whether the cluster holds any user data, including objects stored inline in the metadata.
pub(super) fn is_used(context: &Context) -> Result<bool, MetaServerError> {
    let txn = Txn::new(context.replica.store());
    // These tables include the contents of the trash.
    let tables = [keys::table::OBJECT, keys::table::PART, keys::table::VOLUME_CHUNK, keys::table::TREE_ROW];
    for table in tables {
        if !txn.scan_prefix(&[table], 1)?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

fn count(status: &mut StatusView, row: &ChunkRow, domains: &BTreeMap<u64, (String, bool)>, levels: &DomainLevels) {
    let Some(policy) = row.redundancy.policy() else { return };
    // An empty chunk is not counted; it may have been sealed before its first byte.
    let len = if row.state() == ChunkState::Open { row.committed_len } else { row.sealed_len };
    if len == 0 {
        return;
    }
    status.bad_shards += row.shards.iter().filter(|shard| shard.bad).count() as u64;
    let alive: Vec<&String> = row
        .shards
        .iter()
        .filter(|shard| !shard.bad)
        .filter_map(|shard| domains.get(&shard.disk).filter(|(_, alive)| *alive).map(|(domain, _)| domain))
        .collect();
    let mut used: BTreeMap<String, usize> = BTreeMap::new();
    for domain in &alive {
        *used.entry((*domain).clone()).or_insert(0) += 1;
    }
    let survives = alive.len().saturating_sub(policy.needed()) as u32;
    status.live_bytes += row.live_bytes;
    status.survives = status.survives.min(survives);
    if alive.len() < policy.needed() {
        status.lost += 1;
    } else if alive.len() < policy.shards() {
        status.degraded += 1;
    } else if used.len() < alive.len() || too_wide(policy, levels, &used) {
        status.crowded += 1;
    } else {
        status.healthy += 1;
    }
}

/// Whether a rack or zone holds more of a chunk than it needs to.
fn too_wide(policy: Redundancy, levels: &DomainLevels, used: &BTreeMap<String, usize>) -> bool {
    let free_capacity = levels.free_capacity(policy, used);
    used.keys().any(|domain| free_capacity.is_exceeded(domain))
}

/// Adds a chunk's needed shards to the (shards, bytes) totals of their disks.
fn add_load(loads: &mut BTreeMap<u64, (u64, u64)>, row: &ChunkRow) {
    let pending = row.pending_move.iter().flat_map(|pending| &pending.shards);
    let policy = row.redundancy.policy().map_or(1, |policy| policy.needed() as u64);
    let bytes = row.sealed_len.max(row.committed_len / policy);
    for shard in row.shards.iter().chain(pending).filter(|shard| is_needed(row, shard.disk)) {
        let load = loads.entry(shard.disk).or_default();
        *load = (load.0 + 1, load.1 + bytes);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proto::query::StatusView;
    use proto::rows::{ChunkRow, ChunkState, RedundancyRow, ShardRow};
    use types::redundancy::Redundancy;

    use super::{DomainLevels, count};

    #[test]
    fn chunk_without_a_byte_lacks_nothing() {
        let domains: BTreeMap<u64, (String, bool)> =
            (1..=3).map(|disk| (disk, (format!("d{disk}"), disk < 3))).collect();
        let levels = DomainLevels::of(domains.values().map(|(domain, _)| domain.as_str()));
        let shard = |disk| ShardRow { index: disk as u32, placement: disk, disk, bad: false };
        let of = |state, committed_len, sealed_len, disks: &[u64]| {
            let redundancy = RedundancyRow::from(Redundancy::Copies(2));
            let shards = disks.iter().map(|disk| shard(*disk)).collect();
            let row = ChunkRow { redundancy, state, committed_len, sealed_len, shards, ..ChunkRow::default() };
            let mut status = StatusView { survives: u32::MAX, ..StatusView::default() };
            count(&mut status, &row, &domains, &levels);
            (status.healthy, status.degraded, status.lost, status.survives)
        };
        let (open, sealed) = (ChunkState::Open.into(), ChunkState::Sealed.into());
        for disks in [&[1, 2][..], &[1, 3], &[1], &[3], &[]] {
            assert_eq!(of(sealed, 0, 0, disks), (0, 0, 0, u32::MAX), "{disks:?}");
            assert_eq!(of(open, 0, 0, disks), (0, 0, 0, u32::MAX), "{disks:?}");
        }
        assert_eq!(of(sealed, 9, 9, &[1, 2]), (1, 0, 0, 1));
        assert_eq!(of(open, 9, 0, &[1, 3]), (0, 1, 0, 0));
        assert_eq!(of(sealed, 0, 9, &[1]), (0, 1, 0, 0));
        assert_eq!(of(sealed, 9, 9, &[3]), (0, 0, 1, 0));
    }
}
