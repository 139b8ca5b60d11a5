//! The only way to add or remove the object rows and parts of a bucket.
//!
//! Invariants: [`BucketRows::destroy`] alone gives up a version's bytes, and it asks the lock. Usage changes in the same
//! batch as the rows, and quotas are judged on the net change of a command.

use platform::injected::InjectedBug;
use proto::bucket::{Usage, UsageRow};
use proto::refusal::Refusal;
use proto::rows::{BucketKind, BucketRow, ObjectRow, PartRow};
use proto::{keys, level};

use super::account_quotas::{self, Fit};
use super::blob_queue::Releases;
use super::context::{Env, Stop, refuse};
use super::txn::Txn;
use crate::store::StoreFault;

/// A version and the key of its row.
pub(crate) struct StoredVersion {
    pub place: Vec<u8>,
    pub row: ObjectRow,
}

impl StoredVersion {
    /// Whether it is in the table that GET and ListObjects read.
    pub fn is_current(&self) -> bool {
        self.place.first() == Some(&keys::table::OBJECT)
    }

    pub fn usage(&self) -> Usage {
        let mut usage = Usage { bytes: self.row.size, ..Usage::default() };
        match (self.row.delete_marker, self.is_current()) {
            (true, _) => usage.delete_markers = 1,
            (false, true) => usage.objects = 1,
            (false, false) => usage.old_versions = 1,
        }
        usage
    }
}

/// The bucket of a number, unless it is in the trash.
pub(crate) fn by_number(txn: &Txn<'_>, bucket: u64) -> Result<Option<BucketRow>, StoreFault> {
    match txn.get_bytes(&keys::bucket_number(keys::partition_of(bucket), bucket))? {
        Some(name) => txn.get(&keys::bucket(&String::from_utf8_lossy(&name))),
        None => Ok(None),
    }
}

pub(crate) fn has_usage_row(bucket: &BucketRow, feature_level: u64) -> bool {
    feature_level >= if bucket.kind() == BucketKind::Flat { level::S3_SETTINGS } else { level::TENANTS }
}

/// A bucket while one command changes it.
pub(super) struct BucketRows<'a, 'store> {
    pub txn: &'a mut Txn<'store>,
    pub env: &'a Env,
    pub bucket: &'a BucketRow,
    totals: UsageRow,
    /// As it is stored; `None` if the bucket has no usage row at this feature level.
    settled: Option<UsageRow>,
    releases: Releases,
}

impl BucketRows<'_, '_> {
    /// Runs `step`, then checks the quotas and stores the usage. Of a tree only the unfinished uploads count here.
    pub fn change<T>(
        txn: &mut Txn<'_>,
        env: &Env,
        bucket: &BucketRow,
        step: impl FnOnce(&mut BucketRows<'_, '_>) -> Result<T, Stop>,
    ) -> Result<T, Stop> {
        let settled: Option<UsageRow> = match has_usage_row(bucket, env.level) {
            true => Some(txn.get(&keys::usage(bucket.id))?.unwrap_or_default()),
            false => None,
        };
        let totals = settled.clone().unwrap_or_default();
        let mut rows = BucketRows { txn, env, bucket, totals, settled, releases: Releases::default() };
        let result = step(&mut rows)?;
        rows.settle()?;
        Ok(result)
    }

    /// Adds a row at a free place.
    pub fn insert(&mut self, version: &StoredVersion) {
        if self.is_counted(&version.place) {
            self.totals.usage = self.totals.usage.plus(version.usage());
        }
        if let Some(lock) = &version.row.meta.lock {
            self.totals.holds += u64::from(lock.is_held());
            self.totals.locked_until_clock_ms = self.totals.locked_until_clock_ms.max(lock.retention.until_clock_ms);
        }
        self.txn.put(version.place.clone(), &version.row);
    }

    /// Changes a version's row or its place. It keeps its blobs.
    pub fn rewrite(&mut self, mut version: StoredVersion, change: impl FnOnce(&mut StoredVersion)) {
        self.take_out(&version);
        change(&mut version);
        self.insert(&version);
    }

    /// Removes a version for good, unless it is locked. Returns the work done, in rows.
    pub fn destroy(&mut self, version: &StoredVersion, bypass_governance: bool) -> Result<usize, Stop> {
        let lock = version.row.meta.lock.filter(|_| !self.txn.injected(InjectedBug::LockNotChecked));
        if lock.is_some_and(|lock| lock.protects(self.env.clock_ms, bypass_governance)) {
            return refuse(Refusal::Locked, "the version is locked");
        }
        self.take_out(version);
        self.releases.release(self.txn, self.env, &version.row.body)
    }

    /// Adds a part at a free place; `upload` is the key of its upload's row.
    pub fn insert_part(&mut self, upload: &[u8], place: Vec<u8>, part: &PartRow) {
        if self.is_counted(upload) {
            self.totals.usage.bytes += part.size;
        }
        self.txn.put(place, part);
    }

    /// Removes a part's row. Its blobs pass to the caller.
    pub fn take_part(&mut self, upload: &[u8], place: Vec<u8>, part: &PartRow) {
        if self.is_counted(upload) {
            self.totals.usage.bytes = self.totals.usage.bytes.saturating_sub(part.size);
        }
        self.txn.delete(place);
    }

    /// Removes a part with its bytes. Returns the work done, in rows.
    pub fn destroy_part(&mut self, upload: &[u8], place: Vec<u8>, part: &PartRow) -> Result<usize, Stop> {
        self.take_part(upload, place, part);
        self.releases.release(self.txn, self.env, &part.body)
    }

    /// Where the first count goes on; `None` once it is complete.
    pub fn uncounted_from(&self) -> Option<Vec<u8>> {
        (!self.totals.is_counted).then(|| self.totals.counted_upto.to_vec())
    }

    /// Adds what the first count has found before `next`, or up to the end.
    pub fn note_counted(&mut self, found: Usage, next: Option<Vec<u8>>) {
        self.totals.usage = self.totals.usage.plus(found);
        self.totals.is_counted = next.is_none();
        self.totals.counted_upto = next.unwrap_or_default().into();
    }

    fn is_counted(&self, place: &[u8]) -> bool {
        self.totals.is_counted || place < &self.totals.counted_upto[..]
    }

    fn take_out(&mut self, version: &StoredVersion) {
        if self.is_counted(&version.place) {
            self.totals.usage = self.totals.usage.minus(version.usage());
        }
        self.totals.holds -= u64::from(version.row.meta.lock.is_some_and(|lock| lock.is_held()));
        self.txn.delete(version.place.clone());
    }

    /// Checks the quotas and stores the usage, for the changes so far.
    pub fn settle(&mut self) -> Result<(), Stop> {
        let Some(before) = self.settled.clone().filter(|settled| *settled != self.totals) else { return Ok(()) };
        let (owner, after) = (&self.bucket.owner, self.totals.usage);
        if before.is_counted && !before.quota.allows(before.usage, after) {
            return refuse(Refusal::Quota, "the bucket");
        }
        let fit = match self.bucket.kind() {
            BucketKind::Flat => account_quotas::change_flat(self.txn, owner, before.usage, after)?,
            BucketKind::Tree => account_quotas::change_other(self.txn, owner, before.usage.bytes, after.bytes)?,
        };
        if before.is_counted && fit == Fit::Beyond {
            return refuse(Refusal::Quota, "the account that owns the bucket");
        }
        if self.totals.is_counted && self.totals.usage.versions() == 0 {
            self.totals.locked_until_clock_ms = 0;
        }
        self.txn.put(keys::usage(self.bucket.id), &self.totals);
        self.settled = Some(self.totals.clone());
        Ok(())
    }
}
