//! The only way to add or remove the object rows and parts of a bucket.
//!
//! Invariants: only [`BucketRows::destroy`] gives up the bytes of a version that a request could reach, and it asks the lock.
//! Usage changes in the same batch as the rows, and quotas are judged on the net change of a command. A row that is kept for a
//! snapshot has references of its own.

use platform::injected::InjectedBug;
use proto::bucket::{Usage, UsageRow};
use proto::counter::StoredCounter;
use proto::refusal::Refusal;
use proto::rows::{BucketKind, BucketRow, ObjectRow, PartRow};
use proto::{keys, level};
use tree::rows::OwnerQuota;
use tree::store::Fate;

use super::account_quotas::{self, Fit, Payer};
use super::blob_queue::Releases;
use super::context::{Applied, Env, Stop, refuse};
use super::history::History;
use super::references;
use super::tier_rows;
use super::txn::Txn;

/// A version and the key of its row.
#[derive(Clone)]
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
    pub history: History,
    enforces_quotas: bool,
    /// Bytes that have left the bucket and now count for its snapshots.
    held_bytes: u64,
}

impl<'a, 'store> BucketRows<'a, 'store> {
    /// Runs `step`, then checks the quotas and stores the usage. Of a tree only the unfinished uploads count here.
    pub fn change<T>(
        txn: &'a mut Txn<'store>,
        env: &'a Env,
        bucket: &'a BucketRow,
        step: impl FnOnce(&mut BucketRows<'_, '_>) -> Result<T, Stop>,
    ) -> Result<T, Stop> {
        let history = History::of(bucket, env);
        BucketRows { history, enforces_quotas: true, ..BucketRows::load(txn, env, bucket)? }.run(step)
    }

    /// Like `change`, for a bucket that no request can reach: a clone or restore that is being filled, or a bucket that
    /// is being purged. Quotas are not enforced, and nothing is kept for snapshots.
    pub fn change_unreachable<T>(
        txn: &'a mut Txn<'store>,
        env: &'a Env,
        bucket: &'a BucketRow,
        step: impl FnOnce(&mut BucketRows<'_, '_>) -> Result<T, Stop>,
    ) -> Result<T, Stop> {
        BucketRows::load(txn, env, bucket)?.run(step)
    }

    /// Like `change`, for rows that a standby copies from the primary or from its own history. Quotas are not enforced.
    pub fn change_mirrored<T>(
        txn: &'a mut Txn<'store>,
        env: &'a Env,
        bucket: &'a BucketRow,
        step: impl FnOnce(&mut BucketRows<'_, '_>) -> Result<T, Stop>,
    ) -> Result<T, Stop> {
        BucketRows { history: History::Of(bucket.id()), ..BucketRows::load(txn, env, bucket)? }.run(step)
    }

    fn load(txn: &'a mut Txn<'store>, env: &'a Env, bucket: &'a BucketRow) -> Result<Self, Stop> {
        let settled: Option<UsageRow> = match has_usage_row(bucket, env.level) {
            true => Some(txn.get(&keys::usage(bucket.id()))?.unwrap_or_default()),
            false => None,
        };
        Ok(BucketRows {
            txn,
            env,
            bucket,
            totals: settled.clone().unwrap_or_default(),
            settled,
            releases: Releases::default(),
            history: History::Off,
            enforces_quotas: false,
            held_bytes: 0,
        })
    }

    fn run<T>(mut self, step: impl FnOnce(&mut BucketRows<'_, '_>) -> Result<T, Stop>) -> Result<T, Stop> {
        let bytes_before = self.totals.usage.bytes;
        let result = step(&mut self)?;
        self.settle()?;
        // An overwrite leaves the bucket's usage as it was, but takes room if a snapshot keeps the old bytes.
        if self.enforces_quotas
            && self.held_bytes > bytes_before.saturating_sub(self.totals.usage.bytes)
            && account_quotas::of_owner(self.txn, Payer::of_bucket(self.bucket))?.is_some_and(OwnerQuota::is_exceeded)
        {
            return refuse(Refusal::Quota, "the account that owns the bucket, with what its snapshots keep");
        }
        Ok(result)
    }

    /// Adds a row at a free place.
    pub fn insert(&mut self, version: &StoredVersion) -> Applied {
        if self.is_counted(&version.place) {
            self.count_usage(Usage::default(), version.usage());
        }
        if let Some(lock) = &version.row.meta.lock {
            self.totals.holds =
                self.txn.counters.raised(StoredCounter::Holds, self.totals.holds, lock.is_held().into());
            self.totals.locked_until_clock_ms = self.totals.locked_until_clock_ms.max(lock.retention.until_clock_ms);
        }
        if self.bucket.kind() == BucketKind::Flat {
            tier_rows::place(self.txn, self.env.partition, &version.row)?;
        }
        self.history.put(self.txn, self.env, version.place.clone(), proto::encode(&version.row))
    }

    /// Changes a version's row or its place. It keeps its blobs.
    pub fn rewrite(&mut self, mut version: StoredVersion, change: impl FnOnce(&mut StoredVersion)) -> Applied {
        if self.take_out(&version)? == Fate::Kept {
            references::share(self.txn, self.env, &version.row.body)?;
        }
        change(&mut version);
        self.insert(&version)
    }

    /// Removes a version for good, unless it is locked. Returns the work done, in rows.
    pub fn destroy(&mut self, version: &StoredVersion, bypass_governance: bool) -> Result<usize, Stop> {
        let lock = version.row.meta.lock.filter(|_| !self.txn.injected(InjectedBug::LockNotChecked));
        if lock.is_some_and(|lock| lock.protects(self.env.clock_ms, bypass_governance)) {
            return refuse(Refusal::Locked, "the version is locked");
        }
        self.discard(version)
    }

    /// Removes a version for good, ignoring its object lock. This is for a clone that was never completed.
    pub fn discard(&mut self, version: &StoredVersion) -> Result<usize, Stop> {
        let fate = self.take_out(version)?;
        self.held_bytes += self.history.count_removed(self.txn, self.env, &version.place, &version.row)?;
        if fate == Fate::Kept { Ok(0) } else { self.releases.release(self.txn, self.env, &version.row.body) }
    }

    /// Removes a version whose blobs pass to the caller, for a row under another key. For snapshots it counts as deleted.
    pub fn take_for_other_key(&mut self, version: &StoredVersion) -> Applied {
        if self.take_out(version)? == Fate::Kept {
            references::share(self.txn, self.env, &version.row.body)?;
        }
        self.held_bytes += self.history.count_removed(self.txn, self.env, &version.place, &version.row)?;
        Ok(())
    }

    /// Removes the row of a version whose bytes stay in the bucket, under another row.
    pub fn discard_moved(&mut self, version: &StoredVersion) -> Applied {
        if self.take_out(version)? == Fate::Dropped {
            self.releases.release(self.txn, self.env, &version.row.body)?;
        }
        Ok(())
    }

    /// Adds a part at a free place; `upload` is the key of its upload's row.
    pub fn insert_part(&mut self, upload: &[u8], place: Vec<u8>, part: &PartRow) -> Applied {
        if self.is_counted(upload) {
            self.count_usage(Usage::default(), Usage { bytes: part.size, ..Usage::default() });
        }
        self.history.put(self.txn, self.env, place, proto::encode(part))
    }

    /// Removes a part's row. Its blobs pass to the caller.
    pub fn take_part(&mut self, upload: &[u8], place: Vec<u8>, part: &PartRow) -> Applied {
        if self.is_counted(upload) {
            self.count_usage(Usage { bytes: part.size, ..Usage::default() }, Usage::default());
        }
        if self.history.delete(self.txn, self.env, place)? == Fate::Kept {
            references::share(self.txn, self.env, &part.body)?;
        }
        Ok(())
    }

    /// Removes a part with its bytes. Returns the work done, in rows.
    pub fn destroy_part(&mut self, upload: &[u8], place: Vec<u8>, part: &PartRow) -> Result<usize, Stop> {
        self.take_part(upload, place, part)?;
        self.releases.release(self.txn, self.env, &part.body)
    }

    /// The key at which the initial count of the bucket's usage resumes; `None` once that count is complete.
    pub fn uncounted_from(&self) -> Option<Vec<u8>> {
        (!self.totals.is_counted).then(|| self.totals.counted_upto.to_vec())
    }

    /// Adds what the first count has found before `next`, or up to the end.
    pub fn note_counted(&mut self, found: Usage, next: Option<Vec<u8>>) {
        self.count_usage(Usage::default(), found);
        self.totals.is_counted = next.is_none();
        self.totals.counted_upto = next.unwrap_or_default().into();
    }

    fn count_usage(&mut self, removed: Usage, added: Usage) {
        // At a feature level without a usage row, the totals start from zero for each command and are not stored.
        if self.settled.is_some() {
            self.totals.usage =
                self.txn.counters.replaced_usage(StoredCounter::BucketUsage, self.totals.usage, removed, added);
        }
    }

    fn is_counted(&self, place: &[u8]) -> bool {
        self.totals.is_counted || place < &self.totals.counted_upto[..]
    }

    fn take_out(&mut self, version: &StoredVersion) -> Applied<Fate> {
        if self.is_counted(&version.place) {
            self.count_usage(version.usage(), Usage::default());
        }
        let removed = u64::from(version.row.meta.lock.is_some_and(|lock| lock.is_held()));
        self.totals.holds = self.txn.counters.lowered(StoredCounter::Holds, self.totals.holds, removed);
        self.history.delete(self.txn, self.env, version.place.clone())
    }

    /// Reads the usage again, after it was settled and another [`BucketRows`] has changed it.
    pub fn reload(&mut self) -> Applied {
        self.totals = self.txn.get(&keys::usage(self.bucket.id()))?.unwrap_or_default();
        self.settled = Some(self.totals.clone());
        Ok(())
    }

    /// Checks the quotas and stores the usage, for the changes so far.
    pub fn settle(&mut self) -> Result<(), Stop> {
        let Some(before) = self.settled.clone().filter(|settled| *settled != self.totals) else { return Ok(()) };
        let owner = Payer::of_bucket(self.bucket);
        let after = self.totals.usage;
        if self.enforces_quotas && before.is_counted && !before.quota.allows(before.usage, after) {
            return refuse(Refusal::Quota, "the bucket");
        }
        let fit = match self.bucket.kind() {
            BucketKind::Flat => account_quotas::change_flat(self.txn, owner, before.usage, after)?,
            BucketKind::Tree => account_quotas::change_other(self.txn, owner, before.usage.bytes, after.bytes)?,
        };
        if self.enforces_quotas && before.is_counted && fit == Fit::Beyond {
            return refuse(Refusal::Quota, "the account that owns the bucket");
        }
        if self.totals.is_counted && self.totals.usage.versions() == 0 {
            self.totals.locked_until_clock_ms = 0;
        }
        self.txn.put(keys::usage(self.bucket.id()), &self.totals);
        self.settled = Some(self.totals.clone());
        Ok(())
    }
}
