//! What each command must do to the plain buckets of an account.

use std::collections::{BTreeMap, BTreeSet};

use metaserver::store::StateStore;
use proto::bucket::{ConfigureBucket, Quota, SettingKind, Usage, UsageRow};
use proto::keys;
use proto::lifecycle::{Lifecycle, RunLifecycle};
use proto::meta::{CompleteUpload, DeleteObject, PutPart};
use proto::operations::Body;
use proto::outcome::{Counted, ObjectDeleted, Outcome, Progress, UploadCreated};
use proto::refusal::Refusal;
use proto::rows::{PartRow, Versioning};
use proto::version::{CopyObject, UpdateObject};
use types::ids::BucketId;

use super::bucket::{Moment, PlainBucket, PlainUpload, PlainVersion, Verdict, require};
use super::rows;

/// The smallest part that is not the last.
pub(super) const PART_MIN: u64 = 5 << 20;

/// The notable cases that have occurred.
pub(super) type Cases = BTreeSet<&'static str>;

#[derive(Default)]
pub(super) struct PlainAccount {
    pub buckets: BTreeMap<BucketId, PlainBucket>,
    pub quota: Quota,
    pub now: Moment,
    pub cases: Cases,
}

/// One command at work on a copy of its bucket.
struct PlainChange<'a> {
    account: &'a mut PlainAccount,
    bucket: PlainBucket,
    now: Moment,
    outcome: &'a Outcome,
    store: &'a StateStore,
}

impl PlainAccount {
    pub fn usage(&self) -> Usage {
        self.buckets.values().map(PlainBucket::usage).fold(Usage::default(), Usage::plus)
    }

    /// Updates the model for a command that was applied to `store`. From `store` and `outcome` it takes only what apply
    /// is free to choose: the numbers of versions, blobs and uploads, and where a page of the usage count ends.
    pub fn apply(&mut self, id: BucketId, body: &Body, outcome: &Outcome, store: &StateStore) -> Verdict {
        let bucket = self.buckets.get(&id).ok_or(Refusal::NoBucket)?.clone();
        let before = bucket.usage();
        let is_counted = bucket.uncounted_from.is_none();
        let mut change = PlainChange { now: self.now, account: self, bucket, outcome, store };
        change.run(body)?;
        let mut bucket = change.bucket;
        let after = bucket.usage();
        let total = self.usage();
        let is_over_own = is_counted && exceeds(bucket.quota, before, after);
        let is_over_total = is_counted && exceeds(self.quota, total, without(total.plus(after), before));
        self.note(is_over_own, "bucket quota");
        self.note(is_over_total && !is_over_own, "account quota");
        require(!is_over_own && !is_over_total, Refusal::Quota)?;
        self.note(!is_counted && before != after && !matches!(body, Body::CountUsage(_)), "write behind the count");
        let ends = bucket.all_versions().map(|(_, version)| version.lock.until.true_ms);
        bucket.longest_retention_ms = ends.fold(bucket.longest_retention_ms, u64::max);
        self.buckets.insert(id, bucket);
        Ok(())
    }

    pub fn note(&mut self, has_occurred: bool, case: &'static str) {
        self.cases.extend(has_occurred.then_some(case));
    }
}

/// Whether a change violates the quota. Only a change that increases the usage is refused.
fn without(total: Usage, part: Usage) -> Usage {
    Usage {
        bytes: total.bytes - part.bytes,
        objects: total.objects - part.objects,
        old_versions: total.old_versions - part.old_versions,
        delete_markers: total.delete_markers - part.delete_markers,
    }
}

fn exceeds(quota: Quota, before: Usage, after: Usage) -> bool {
    let limits = [(quota.bytes, before.bytes, after.bytes), (quota.objects, before.versions(), after.versions())];
    limits.into_iter().any(|(limit, before, after)| limit > 0 && after > before && after > limit)
}

impl PlainChange<'_> {
    fn run(&mut self, body: &Body) -> Verdict {
        match (body, self.bucket.kept_until_ms) {
            (Body::SetQuota(set), _) if set.bucket == 0 => self.account.quota = set.quota,
            (Body::CountUsage(_), _) => {
                let upto = rows::get::<UsageRow>(self.store, &keys::usage(self.bucket.id)).counted_upto;
                self.bucket.uncounted_from = self.outcome.read::<Progress>().has_more.then(|| upto.to_vec());
            }
            (_, None) => self.run_outside_trash(body)?,
            (Body::RestoreBucket(_), Some(0)) => return Err(Refusal::Trash),
            (Body::RestoreBucket(_), _) => self.bucket.kept_until_ms = None,
            (Body::PurgeBucket(_), _) => self.bucket.kept_until_ms = Some(0),
            (Body::PurgePage(_), Some(until_ms)) => {
                self.account
                    .note((self.now.true_ms + 1..self.now.wall_ms).contains(&until_ms), "trash outlasts a jump");
                require(until_ms <= self.now.true_ms, Refusal::Trash)?;
            }
            _ => return Err(Refusal::NoBucket),
        }
        Ok(())
    }

    fn run_outside_trash(&mut self, body: &Body) -> Verdict {
        match body {
            Body::PutObject(put) => {
                let blobs = self.outcome.object.iter().flat_map(|row| rows::blobs(&row.body)).collect();
                let head = self.bucket.head(&put.meta, self.now)?;
                self.push(&put.key, PlainVersion { size: put.body.size, blobs, ..head });
            }
            Body::CopyObject(copy) => self.copy(copy)?,
            Body::DeleteObject(delete) => self.delete(delete)?,
            Body::UpdateObject(update) => self.update(update)?,
            Body::CreateUpload(create) => {
                let key = create.key.clone();
                let head = self.bucket.head(&create.meta, self.now)?;
                let UploadCreated { id, .. } = self.outcome.read();
                self.bucket.uploads.insert(id, PlainUpload { key, head, parts: BTreeMap::new() });
            }
            Body::PutPart(put) => self.put_part(put)?,
            Body::CompleteUpload(complete) => self.complete(complete)?,
            Body::AbortUpload(abort) => _ = self.bucket.uploads.remove(&abort.upload),
            Body::ConfigureBucket(configure) => self.configure(configure)?,
            Body::RunLifecycle(run) => self.run_lifecycle(run)?,
            Body::SetQuota(set) => self.bucket.quota = set.quota,
            Body::TrashBucket(trash) => self.trash(trash.keep_ms)?,
            other => unreachable!("{other:?} is not drawn"),
        }
        Ok(())
    }

    fn push(&mut self, key: &str, new: PlainVersion) {
        let has_old_null = self.bucket.list(key).iter().skip(1).any(|old| old.id == proto::version::NULL);
        self.account.note(has_old_null && self.bucket.versioning == Versioning::Suspended, "old null version replaced");
        self.bucket.push(key, new, self.new_number(), self.now);
    }

    fn new_number(&self) -> u64 {
        self.outcome.object.as_ref().map_or(u64::MAX, |row| row.version)
    }

    fn copy(&mut self, copy: &CopyObject) -> Verdict {
        let from = self.account.buckets.get(&copy.source.bucket()).filter(|bucket| bucket.kept_until_ms.is_none());
        let from = from.ok_or(Refusal::NoBucket)?;
        let source = from.position(&copy.source).map(|index| from.versions[&copy.source.key][index].clone());
        self.account.note(source.is_err(), "stale copy");
        let PlainVersion { size, blobs, .. } = source?;
        let head = self.bucket.head(&copy.meta, self.now)?;
        self.push(&copy.key, PlainVersion { size, blobs, ..head });
        let is_source_gone = copy.source.bucket == copy.bucket && self.bucket.position(&copy.source).is_err();
        self.account.note(is_source_gone && size > 0, "copy replaces its source");
        Ok(())
    }

    fn delete(&mut self, delete: &DeleteObject) -> Verdict {
        let list = self.bucket.list(&delete.key);
        let now = self.now;
        let mut existed = list.first().is_some_and(|latest| !latest.is_marker);
        if let Some(id) = delete.version {
            let index = list.iter().position(|version| version.id == id);
            existed = index.is_some();
            if let Some(index) = index {
                let lock = list[index].lock;
                let is_only_date_over = lock.until.wall_ms < now.wall_ms && now.true_ms < lock.until.true_ms;
                self.account.note(is_only_date_over && !lock.is_held, "retention outlasts a jump");
                self.bucket.remove(&delete.key, index, now, delete.bypass_governance)?;
                self.account.note(lock.forbids_removal(now, false), "governance bypassed");
                self.account.note((1..=now.true_ms).contains(&lock.until.true_ms), "retention over");
            }
        } else {
            self.bucket.hide(&delete.key, self.new_number(), now);
        }
        assert_eq!(self.outcome.read::<ObjectDeleted>().existed, existed, "{delete:?} gave {:?}", self.outcome.text());
        Ok(())
    }

    fn update(&mut self, command: &UpdateObject) -> Verdict {
        let index = self.bucket.position(&command.target)?;
        let update = &command.update;
        let is_about_lock = update.retention.is_some() || update.legal_hold.is_some();
        require(!is_about_lock || self.bucket.default_retention.is_some(), Refusal::Malformed)?;
        let version = &mut self.bucket.list(&command.target.key)[index];
        version.is_tagged = update.tags.as_ref().map_or(version.is_tagged, |set| !set.tags.is_empty());
        version.lock.is_held = update.legal_hold.unwrap_or(version.lock.is_held);
        let Some(wanted) = update.retention else { return Ok(()) };
        let verdict = version.lock.retain(wanted, self.now, update.bypass_governance);
        self.account.note(verdict.is_err(), "retention not weakened");
        verdict
    }

    fn put_part(&mut self, put: &PutPart) -> Verdict {
        let row: PartRow = rows::get(self.store, &keys::part(keys::partition_of(put.bucket), put.upload, put.number));
        let part = PlainVersion { size: put.body.size, blobs: rows::blobs(&row.body), ..PlainVersion::default() };
        self.bucket.uploads.get_mut(&put.upload).ok_or(Refusal::NoUpload)?.parts.insert(put.number, part);
        Ok(())
    }

    fn complete(&mut self, complete: &CompleteUpload) -> Verdict {
        let PlainUpload { key, mut head, parts } =
            self.bucket.uploads.remove(&complete.upload).ok_or(Refusal::NoUpload)?;
        let last = complete.parts.last().ok_or(Refusal::Malformed)?;
        for named in &complete.parts {
            let part = &parts[&named.number];
            require(
                named == last || part.size >= PART_MIN,
                Refusal::PartTooSmall { number: named.number, size: part.size },
            )?;
            head.size += part.size;
            head.blobs.extend(&part.blobs);
        }
        self.account.note(head.blobs.len() > 1, "several parts");
        self.push(&key, head);
        Ok(())
    }

    fn configure(&mut self, configure: &ConfigureBucket) -> Verdict {
        let bucket = &mut self.bucket;
        bucket.generation += 1;
        if configure.versioning() != Versioning::Unversioned {
            bucket.versioning = configure.versioning();
        }
        for entry in &configure.settings {
            if entry.kind() == SettingKind::Lifecycle {
                bucket.rules = proto::decode::<Lifecycle>(entry.value()).expect("drawn rules").rules;
            } else {
                bucket.default_retention = Some(proto::decode(entry.value()).expect("a drawn retention"));
            }
        }
        require(bucket.default_retention.is_none() || bucket.versioning == Versioning::Enabled, Refusal::BucketState)
    }

    fn run_lifecycle(&mut self, run: &RunLifecycle) -> Verdict {
        self.account.note(run.generation != self.bucket.generation, "scan by old rules");
        require(run.generation == self.bucket.generation, Refusal::Replaced)?;
        let done = run.rows.iter().filter(|place| self.expire(place, run) || self.abort(place, run)).count();
        assert_eq!(self.outcome.read::<Counted>().count, done as u64, "rows that were due by {:?}", self.bucket.rules);
        Ok(())
    }

    /// Expires the version at a place, if there is one and it is due.
    fn expire(&mut self, place: &[u8], run: &RunLifecycle) -> bool {
        let key = keys::object_key_of(place).expect("a drawn place");
        let bucket = &mut self.bucket;
        let index = bucket.versions.get(&key).into_iter().flatten().position(|one| bucket.place(&key, one) == place);
        let Some(index) = index.filter(|index| bucket.is_due(&key, *index, run, self.now)) else { return false };
        if index == 0 && !bucket.versions[&key][0].is_marker {
            bucket.hide(&key, rows::newest_old_number(self.store, bucket.id, &key), self.now);
            self.account.note(true, "current version expires");
            return true;
        }
        let is_gone = bucket.remove(&key, index, self.now, false).is_ok();
        self.account.note(is_gone, if index == 0 { "last marker expires" } else { "old version expires" });
        self.account.note(!is_gone, "lock stops expiry");
        is_gone
    }

    /// Aborts the upload at a place, if there is one and it is due.
    fn abort(&mut self, place: &[u8], run: &RunLifecycle) -> bool {
        let bucket = &mut self.bucket;
        let found = bucket.uploads.keys().copied().find(|id| bucket.upload_place(*id) == place);
        let due = found.filter(|id| bucket.is_abandoned(&bucket.uploads[id], run.day_ms, self.now));
        self.account.note(due.is_some(), "upload expires");
        due.and_then(|id| bucket.uploads.remove(&id)).is_some()
    }

    fn trash(&mut self, keep_ms: u64) -> Verdict {
        let is_locked = self.bucket.all_versions().any(|(_, version)| version.lock.forbids_removal(self.now, false));
        self.account.note(is_locked, "lock stops trash");
        require(!is_locked, Refusal::Trash)?;
        // Apply may go on refusing until a retention that was bypassed would have ended.
        let may_refuse = self.now.true_ms < self.bucket.longest_retention_ms;
        require(!may_refuse || self.outcome.refusal() != Some(Refusal::Trash), Refusal::Trash)?;
        self.bucket.kept_until_ms = Some(self.now.true_ms + keep_ms);
        Ok(())
    }
}
