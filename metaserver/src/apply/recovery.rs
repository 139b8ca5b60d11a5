//! The rows about backups, and what a recovery changes in the state.
//!
//! A recovered state may lack the last commands. Their numbers are still on disks and in clients' hands, so every counter
//! jumps beyond what that lost history can have reached. Jumping twice does no harm.

use platform::injected::{InjectedBug, InjectedBugs};
use proto::backup::{BackupRow, ForgetBackup};
use proto::keys::{self, Counter, table};
use proto::meta::EndSession;
use proto::nfs::NamedNfsClient;
use proto::refusal::Refusal;
use proto::rows::{BucketKind, ChunkRow, ChunkState, ClockRow, ClusterRow, CounterRow, DiskRow, SessionRow, TrashRow};
use proto::trash::TrashedVolumeRow;
use proto::volume::VolumeRow;
use proto::{incarnation, level};
use types::checksum::crc64;
use types::ids::{BucketId, ChunkId, Partition, SessionId};

use super::context::{Applied, Env, Stop, refuse};
use super::txn::{Row, Txn};
use super::{nfs_clients, sessions, trees};
use crate::store::{StateStore, StoreFault};

/// Each recovery skips this many numbers. The step for disks is small, because operators have to type disk numbers.
const NUMBER_STEP: u64 = 1 << 40;
const DISK_STEP: u64 = 100_000;
const INODE_STEP: u64 = 1 << 32;
const EPOCH_STEP: u64 = 1 << 32;
/// For how long no shard is deleted, so that a better source can still be used.
const KEEP_SHARDS_MS: u64 = 7 * 24 * 3600 * 1000;
const PAGE_ROWS: usize = 4096;

pub(super) fn note_backup(txn: &mut Txn<'_>, row: &BackupRow) -> Applied {
    txn.put(keys::backup(row.name.backup), row);
    Ok(())
}

pub(super) fn forget_backup(txn: &mut Txn<'_>, body: &ForgetBackup) -> Applied {
    if txn.get_bytes(&keys::backup(body.backup))?.is_none() {
        return refuse(Refusal::NoBackup, format!("there is no backup {:016x}", body.backup));
    }
    txn.delete(keys::backup(body.backup));
    Ok(())
}

pub(super) fn finish(txn: &mut Txn<'_>, cluster: ClusterRow) -> Applied {
    txn.put(keys::cluster(), &ClusterRow { keeps_shards_until_clock_ms: None, ..cluster });
    Ok(())
}

/// Turns a salvaged state into the first one of an incarnation. No replica may run on it.
pub(crate) struct NewIncarnation<'a> {
    pub store: &'a StateStore,
    pub number: u64,
    pub now_ms: u64,
    pub injected: InjectedBugs,
}

impl NewIncarnation<'_> {
    pub(crate) fn begin(&self) -> Result<(), StoreFault> {
        self.change_each(table::CLUSTER, |txn, _, value| self.begin_cluster(txn, ClusterRow::from_bytes(value)?))?;
        self.change_each(table::BACKUP, |txn, key, _| {
            txn.delete(key.to_vec());
            Ok(())
        })?;
        // Nodes say again which of their directories hold replicas.
        self.change_each(table::DISK, |txn, key, value| {
            txn.put(key.to_vec(), &DiskRow { replica: String::new(), ..DiskRow::from_bytes(value)? });
            Ok(())
        })?;
        self.change_each(table::SESSION, |txn, key, value| match SessionRow::from_bytes(value)?.ended {
            true => Ok(()),
            false => sessions::end(txn, &self.env(BucketId(0)), &EndSession { session: number_in(key) }),
        })?;
        self.change_each(table::NFS, |txn, key, _| match key.starts_with(&keys::nfs::CLIENTS) {
            true => nfs_clients::end(txn, &NamedNfsClient { id: number_in(key) }),
            false => Ok(()),
        })?;
        self.change_each(table::OPEN_CHUNK, |txn, key, _| self.raise_chunk_epoch(txn, ChunkId(number_in(key))))?;
        self.change_each(table::VOLUME, |txn, key, value| {
            txn.put(key.to_vec(), &self.recovered_volume(VolumeRow::from_bytes(value)?));
            Ok(())
        })?;
        self.change_each(table::TRASHED_VOLUME, |txn, key, value| {
            let row = TrashedVolumeRow::from_bytes(value)?;
            let volume = VolumeRow { epoch: self.jumped(row.volume.epoch, EPOCH_STEP), ..row.volume };
            txn.put(key.to_vec(), &TrashedVolumeRow { volume, ..row });
            Ok(())
        })?;
        self.change_each(table::TREE_BUCKET, |txn, key, _| self.skip_inodes(txn, BucketId(number_in(key))))?;
        self.change_each(table::TRASH, |txn, _, value| {
            let TrashRow { bucket, purging, .. } = TrashRow::from_bytes(value)?;
            if bucket.kind() == BucketKind::Tree && !purging { self.skip_inodes(txn, bucket.id()) } else { Ok(()) }
        })
    }

    fn begin_cluster(&self, txn: &mut Txn<'_>, cluster: ClusterRow) -> Applied {
        for partition in (0..cluster.partitions).map(|partition| Partition(partition as u16)) {
            for counter in Counter::ALL {
                let key = keys::counter(partition, counter);
                let last = txn.get::<CounterRow>(&key)?.map_or(0, |row| row.last);
                let step = if counter == Counter::Disk { DISK_STEP } else { NUMBER_STEP };
                txn.put(key, &CounterRow { last: self.jumped(last, step) });
            }
        }
        let clock_ms = txn.get::<ClockRow>(&keys::clock())?.map_or(self.now_ms, |row| row.clock_ms);
        let row = ClusterRow {
            incarnation: self.number,
            keeps_shards_until_clock_ms: Some(clock_ms + KEEP_SHARDS_MS),
            // An older program knows no incarnations.
            feature_level: cluster.feature_level.max(level::RECOVERY),
            ..cluster
        };
        txn.put(keys::cluster(), &row);
        Ok(())
    }

    /// The lost history may have fenced the shards, which then refuse any lower epoch.
    fn raise_chunk_epoch(&self, txn: &mut Txn<'_>, chunk: ChunkId) -> Applied {
        let key = keys::chunk(chunk);
        if let Some(row) = txn.get::<ChunkRow>(&key)?.filter(|row| row.state() == ChunkState::Open) {
            txn.put(key, &ChunkRow { epoch: self.jumped(row.epoch, EPOCH_STEP), ..row });
        }
        Ok(())
    }

    fn recovered_volume(&self, row: VolumeRow) -> VolumeRow {
        // A later owner writes only to chunks of its own, so the journal of a detached volume is whole.
        let cut_below_order = if row.has_owner() { row.next_order } else { row.cut_below_order };
        let is_held_back = row.is_held_back || row.has_owner() && !row.is_maintained;
        VolumeRow { epoch: self.jumped(row.epoch, EPOCH_STEP), cut_below_order, is_held_back, ..row }
    }

    fn skip_inodes(&self, txn: &mut Txn<'_>, bucket: BucketId) -> Applied {
        trees::skip_inodes(txn, &self.env(bucket), bucket, |last| self.jumped(last, INODE_STEP))
    }

    /// Numbers go on somewhere in the first half of this recovery's range, so that two sides which were both recovered
    /// do not use the same ones. A number that has outgrown its range jumps by a part of the step.
    fn jumped(&self, last: u64, step: u64) -> u64 {
        let start = incarnation::recoveries(self.number) * step + crc64(&self.number.to_le_bytes()) % (step / 2);
        if self.injected.has(InjectedBug::NumbersNotJumped) { last } else { start.max(last + step / 16) }
    }

    fn env(&self, bucket: BucketId) -> Env {
        let partition = keys::partition_of(bucket);
        Env { partition, now_ms: self.now_ms, clock_ms: 0, session: SessionId(0), level: level::RECOVERY }
    }

    /// Visits the rows of a table, and writes what that changes a page at a time.
    fn change_each(&self, table: u8, change: impl Fn(&mut Txn<'_>, &[u8], &[u8]) -> Applied) -> Result<(), StoreFault> {
        let mut from = Vec::new();
        loop {
            let mut txn = Txn::new(self.store);
            let page = txn.scan_prefix_from(&[table], &from, PAGE_ROWS)?;
            let Some((last, _)) = page.last() else { return Ok(()) };
            from = keys::after(last);
            for (key, value) in &page {
                change(&mut txn, key, value).map_err(|stop| match stop {
                    Stop::Fault(fault) => fault,
                    Stop::Refused { refusal, text } => StoreFault(format!("its rows disagree: {refusal:?} {text}")),
                })?;
            }
            self.store.write(&txn.into_batch())?;
        }
    }
}

fn number_in(key: &[u8]) -> u64 {
    keys::last_u64(key).unwrap_or(0)
}
