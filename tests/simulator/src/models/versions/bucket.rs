//! A plain bucket: a list of versions for each key. It uses none of the product's rules, and adds its usage up anew each time.

use std::collections::BTreeMap;

use proto::bucket::{Quota, Usage};
use proto::keys;
use proto::lifecycle::{LifecycleAction, LifecycleRule, RunLifecycle};
use proto::lock::{DAY_MS, DefaultRetention, LockMode, Retention};
use proto::refusal::Refusal;
use proto::rows::{MetaRow, Versioning};
use proto::version::{NULL, VersionRef};
use types::ids::BucketId;

pub(super) type Verdict<T = ()> = Result<T, Refusal>;

/// A point in time, both as a wall clock shows it, which may be years off, and in true time.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub(super) struct Moment {
    pub wall_ms: u64,
    pub true_ms: u64,
}

#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub(super) struct PlainLock {
    pub mode: LockMode,
    pub until: Moment,
    pub is_held: bool,
}

/// A version or a delete marker; also an upload's metadata, or a part.
#[derive(Clone, Default, PartialEq, Debug)]
pub(super) struct PlainVersion {
    pub id: u64,
    pub is_marker: bool,
    pub is_tagged: bool,
    pub size: u64,
    pub blobs: Vec<u64>,
    pub lock: PlainLock,
    pub written: Moment,
    /// The true time at which a newer version replaced this one; 0 while it is the latest.
    pub replaced_ms: u64,
}

#[derive(Clone, Default)]
pub(super) struct PlainUpload {
    pub key: String,
    pub head: PlainVersion,
    pub parts: BTreeMap<u32, PlainVersion>,
}

#[derive(Clone, Default)]
pub(super) struct PlainBucket {
    pub id: BucketId,
    pub name: String,
    pub generation: u64,
    pub versioning: Versioning,
    /// Present if object lock is enabled.
    pub default_retention: Option<DefaultRetention>,
    pub rules: Vec<LifecycleRule>,
    pub quota: Quota,
    /// The newest first.
    pub versions: BTreeMap<String, Vec<PlainVersion>>,
    pub uploads: BTreeMap<u64, PlainUpload>,
    /// The number of empty objects that sort before all other keys. They make the first page of the usage count end
    /// among the rows that change.
    pub filler_count: u64,
    /// Where the first count goes on; `None` once it is complete.
    pub uncounted_from: Option<Vec<u8>>,
    /// The latest end of any retention that there ever was.
    pub longest_retention_ms: u64,
    /// In the trash, the true time until which it is kept; 0 once it is given up.
    pub kept_until_ms: Option<u64>,
}

pub(super) fn require(holds: bool, refusal: Refusal) -> Verdict {
    if holds { Ok(()) } else { Err(refusal) }
}

impl Moment {
    /// Whether `days` have passed since then. Real days are rounded up to the wall clock's midnight.
    fn has_aged(self, days: u32, day_ms: u64, now: Moment) -> bool {
        let start = if day_ms == DAY_MS { (self.wall_ms + 1).next_multiple_of(DAY_MS) } else { self.wall_ms };
        now.true_ms - self.true_ms >= start - self.wall_ms + u64::from(days) * day_ms
    }
}

impl PlainLock {
    pub fn forbids_removal(self, now: Moment, bypass: bool) -> bool {
        self.is_held || self.is_retained(now, bypass)
    }

    /// A retention in force keeps its mode, and ends no earlier by either clock.
    pub fn retain(&mut self, wanted: Retention, now: Moment, bypass: bool) -> Verdict {
        let mut true_ms = if wanted.mode() == LockMode::Unset { 0 } else { now.true_ms + wanted.lasts_ms };
        if self.is_retained(now, bypass) {
            require(wanted.mode() == self.mode && wanted.until_ms >= self.until.wall_ms, Refusal::Locked)?;
            true_ms = true_ms.max(self.until.true_ms);
        }
        (self.mode, self.until) = (wanted.mode(), Moment { wall_ms: wanted.until_ms, true_ms });
        Ok(())
    }

    fn is_retained(self, now: Moment, bypass: bool) -> bool {
        now.true_ms < self.until.true_ms && (self.mode == LockMode::Compliance || !bypass)
    }
}

impl PlainBucket {
    pub fn all_versions(&self) -> impl Iterator<Item = (&str, &PlainVersion)> {
        self.versions.iter().flat_map(|(key, list)| list.iter().map(move |version| (key.as_str(), version)))
    }

    pub fn place(&self, key: &str, version: &PlainVersion) -> Vec<u8> {
        if version.replaced_ms == 0 && !version.is_marker {
            keys::object(keys::partition_of(self.id), self.id, key)
        } else {
            keys::old_version(self.id, key, version.id)
        }
    }

    pub fn upload_place(&self, upload: u64) -> Vec<u8> {
        keys::upload(keys::partition_of(self.id), self.id, &self.uploads[&upload].key, upload)
    }

    pub fn reference(&self, key: &str, version: &PlainVersion) -> VersionRef {
        let first_blob = version.blobs.first().copied().unwrap_or(0);
        let modified_ms = version.written.wall_ms;
        VersionRef { bucket: self.id.0, key: key.into(), version: version.id, first_blob, modified_ms }
    }

    /// The index of a version among those of its key, if it is still as it was seen.
    pub fn position(&self, seen: &VersionRef) -> Verdict<usize> {
        let mut list = self.versions.get(&seen.key).into_iter().flatten();
        list.position(|version| !version.is_marker && self.reference(&seen.key, version) == *seen)
            .ok_or(Refusal::Replaced)
    }

    pub fn list(&mut self, key: &str) -> &mut Vec<PlainVersion> {
        self.versions.entry(key.into()).or_default()
    }

    /// The usage of the rows that the first count has reached.
    pub fn usage(&self) -> Usage {
        let from = self.uncounted_from.as_ref();
        let objects = if from.is_some_and(Vec::is_empty) { 0 } else { self.filler_count };
        let mut usage = Usage { objects, ..Usage::default() };
        for (_, version) in
            self.all_versions().filter(|(key, one)| from.is_none_or(|from| self.place(key, one) < *from))
        {
            usage.bytes += version.size;
            match (version.is_marker, version.replaced_ms) {
                (true, _) => usage.delete_markers += 1,
                (false, 0) => usage.objects += 1,
                (false, _) => usage.old_versions += 1,
            }
        }
        let uploads = self.uploads.iter().filter(|(id, _)| from.is_none_or(|from| self.upload_place(**id) < *from));
        usage.bytes += uploads.flat_map(|(_, upload)| upload.parts.values()).map(|part| part.size).sum::<u64>();
        usage
    }

    /// A version without bytes, as a request describes it.
    pub fn head(&self, meta: &MetaRow, now: Moment) -> Verdict<PlainVersion> {
        let mut head = PlainVersion { is_tagged: !meta.tags.is_empty(), written: now, ..PlainVersion::default() };
        if let Some(lock) = meta.lock {
            require(self.default_retention.is_some(), Refusal::Malformed)?;
            head.lock.is_held = lock.legal_hold();
            head.lock.retain(lock.retention, now, false)?;
        }
        Ok(head)
    }

    /// Adds the latest version. It is the null version unless versioning is enabled.
    pub fn push(&mut self, key: &str, mut new: PlainVersion, number: u64, now: Moment) {
        (new.id, new.written) = (if self.versioning == Versioning::Enabled { number } else { NULL }, now);
        let default = self.default_retention.unwrap_or_default();
        if let Some(period) = default.period.filter(|_| !new.is_marker && new.lock.mode == LockMode::Unset) {
            let lasts_ms = u64::from(period.days) * DAY_MS;
            new.lock.mode = default.mode();
            new.lock.until = Moment { wall_ms: now.wall_ms + lasts_ms, true_ms: now.true_ms + lasts_ms };
        }
        let is_versioned = self.versioning != Versioning::Unversioned;
        let list = self.list(key);
        if let Some(latest) = list.first_mut() {
            latest.replaced_ms = now.true_ms;
        }
        list.retain(|old| (old.id, new.id) != (NULL, NULL));
        if is_versioned || !new.is_marker {
            list.insert(0, new);
        }
    }

    pub fn hide(&mut self, key: &str, number: u64, now: Moment) {
        self.push(key, PlainVersion { is_marker: true, ..PlainVersion::default() }, number, now);
    }

    pub fn remove(&mut self, key: &str, index: usize, now: Moment, bypass: bool) -> Verdict {
        let list = self.list(key);
        require(!list[index].lock.forbids_removal(now, bypass), Refusal::Locked)?;
        list.remove(index);
        if let Some(latest) = list.first_mut() {
            latest.replaced_ms = 0;
        }
        Ok(())
    }

    /// Whether a rule expires a version, leaving its lock aside.
    pub fn is_due(&self, key: &str, index: usize, run: &RunLifecycle, now: Moment) -> bool {
        let version = &self.versions[key][index];
        let is_alone = self.versions[key].len() == 1;
        let replaced = Moment { wall_ms: version.replaced_ms, true_ms: version.replaced_ms };
        let ends_current = |action: &LifecycleAction| match action.date_ms {
            Some(date_ms) => date_ms < run.scan.passed_ms,
            None => version.written.has_aged(action.days, run.day_ms, now),
        };
        let ends_old = |action: &LifecycleAction| {
            index > action.newer_versions as usize && replaced.has_aged(action.days, run.day_ms, now)
        };
        self.rules_for(key)
            .filter(|rule| (rule.tags.is_empty() || version.is_tagged) && rule.larger_than < Some(version.size))
            .any(|rule| match (index, version.is_marker) {
                (0, false) => rule.current.iter().any(ends_current),
                (0, true) => is_alone && (rule.removes_markers || rule.current.iter().any(ends_current)),
                _ => rule.noncurrent.iter().any(ends_old),
            })
    }

    pub fn is_abandoned(&self, upload: &PlainUpload, day_ms: u64, now: Moment) -> bool {
        let mut periods = self.rules_for(&upload.key).filter_map(|rule| rule.abort_days);
        periods.any(|days| upload.head.written.has_aged(days, day_ms, now))
    }

    fn rules_for(&self, key: &str) -> impl Iterator<Item = &LifecycleRule> {
        self.rules.iter().filter(move |rule| key.starts_with(&rule.prefix))
    }
}
