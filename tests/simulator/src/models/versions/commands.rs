//! Draws commands for a bucket.

#![allow(clippy::needless_update, reason = "a new field of a message need not concern the model")]

use proto::bucket::{ConfigureBucket, CountUsage, Quota, SetQuota, SettingEntry, SettingKind};
use proto::lifecycle::{Lifecycle, LifecycleAction, LifecycleRule, LifecycleScanRow, RunLifecycle};
use proto::lock::{DAY_MS, DefaultRetention, LockMode, LockRow, Period, Retention};
use proto::meta::{AbortUpload, CompleteUpload, CreateUpload, DeleteObject, NamedPart, NewBody, PutObject, PutPart};
use proto::operations::Body;
use proto::rows::{ExtentRow, MetaRow, Pair, Versioning};
use proto::trash::{PurgeBucket, PurgePage, RestoreBucket, TrashBucket};
use proto::version::{CopyObject, ObjectUpdate, TagSet, UpdateObject, VersionRef};
use types::ids::BucketId;

use super::account::{PART_MIN, PlainAccount};
use super::bucket::PlainBucket;
use crate::draw::Draw;
use crate::models::state_machine::{OWNER, StateMachine};

/// The object keys. The first is a prefix of all others, and one contains a byte that must be escaped in the keys of
/// rows.
pub(super) const KEYS: [&str; 4] = ["k", "k\0", "k/a", "kb"];
/// Times are multiples of this, so that commands often come exactly when a period ends.
pub(super) const TICK_MS: u64 = DAY_MS / 4;

pub(super) struct CommandSource<'a> {
    pub draw: &'a Draw,
    pub machine: &'a StateMachine,
    pub account: &'a PlainAccount,
    pub bucket: &'a PlainBucket,
}

impl CommandSource<'_> {
    pub fn command(&self) -> Body {
        let draw = self.draw;
        let bucket = self.bucket.id;
        let is_trashed = self.bucket.kept_until_ms.is_some();
        // Before the cluster has a clock, it knows only puts, deletes and uploads.
        match draw.below(if self.machine.clock_ms == 0 { 42 } else { 100 }) {
            0..15 if is_trashed => Body::RestoreBucket(RestoreBucket { bucket: bucket.0, ..Default::default() }),
            20..24 if is_trashed => Body::PurgeBucket(PurgeBucket { bucket: bucket.0 }),
            30..50 if is_trashed => Body::PurgePage(PurgePage { bucket: bucket.0 }),
            0..18 => {
                let key = self.key();
                let meta = self.meta();
                let body = self.body(draw.below(10));
                Body::PutObject(PutObject { bucket: bucket.0, key, meta, body, ..Default::default() })
            }
            18..25 => Body::DeleteObject(DeleteObject { bucket: bucket.0, key: self.key(), ..Default::default() }),
            25..42 => self.upload(),
            42..57 => self.delete_version(),
            57..67 => self.copy(),
            67..76 => self.update(),
            76..86 => self.run_lifecycle(),
            86..94 => self.configure(),
            94..96 => self.set_quota(),
            96..99 => Body::CountUsage(CountUsage { bucket: bucket.0 }),
            _ => Body::TrashBucket(TrashBucket { name: self.bucket.name.clone(), keep_ms: draw.below(8) * TICK_MS }),
        }
    }

    fn key(&self) -> String {
        (*self.draw.pick(&KEYS)).into()
    }

    fn any<T>(&self, items: impl Iterator<Item = T>) -> Option<T> {
        items.max_by_key(|_| self.draw.word())
    }

    fn version_of(&self, bucket: &PlainBucket) -> VersionRef {
        match self.any(bucket.all_versions()) {
            Some((key, version)) => bucket.reference(key, version),
            None => VersionRef { bucket: bucket.id.0, key: self.key(), ..Default::default() },
        }
    }

    /// Nothing reads the bytes, so extents may overlap.
    fn body(&self, size: u64) -> NewBody {
        if size < 4 {
            return NewBody { size, inline: vec![0; size as usize].into(), ..Default::default() };
        }
        let extent = ExtentRow { chunk: *self.draw.pick(&self.machine.chunks), len: size, ..Default::default() };
        NewBody { size, extents: vec![extent], ..Default::default() }
    }

    fn tags(&self) -> Vec<Pair> {
        Vec::from_iter(self.draw.chance(0.3).then(|| Pair { name: "kind".into(), value: "log".into() }))
    }

    fn wants_lock(&self) -> bool {
        self.draw.chance(if self.bucket.default_retention.is_some() { 0.5 } else { 0.02 })
    }

    fn mode(&self) -> i32 {
        (*self.draw.pick(&[LockMode::Governance, LockMode::Compliance])).into()
    }

    fn retention(&self) -> Retention {
        if self.draw.chance(0.2) {
            return Retention::default();
        }
        let lasts_ms = self.draw.between(1, 20) * TICK_MS;
        Retention { mode: self.mode(), until_ms: self.machine.now_ms + lasts_ms, lasts_ms, ..Default::default() }
    }

    fn meta(&self) -> MetaRow {
        if self.machine.clock_ms == 0 {
            return MetaRow::default();
        }
        let lock =
            LockRow { retention: self.retention(), legal_hold: Some(self.draw.chance(0.1)), ..Default::default() };
        MetaRow { tags: self.tags(), lock: self.wants_lock().then_some(lock), ..Default::default() }
    }

    fn upload(&self) -> Body {
        let draw = self.draw;
        let bucket = self.bucket.id;
        let Some((&upload, plain)) = self.any(self.bucket.uploads.iter()).filter(|_| draw.chance(0.9)) else {
            return Body::CreateUpload(CreateUpload {
                bucket: bucket.0,
                key: self.key(),
                meta: self.meta(),
                ..Default::default()
            });
        };
        let key = plain.key.clone();
        match draw.below(12) {
            0 => Body::AbortUpload(AbortUpload { bucket: bucket.0, key, upload, ..Default::default() }),
            1..4 => {
                let named = plain.parts.keys().filter(|_| draw.chance(0.8));
                let parts = named.map(|&number| NamedPart { number, ..Default::default() }).collect();
                Body::CompleteUpload(CompleteUpload { bucket: bucket.0, key, upload, parts, ..Default::default() })
            }
            _ => {
                let number = draw.between(1, 3) as u32;
                let body = self.body(*draw.pick(&[0, 3, PART_MIN, PART_MIN + 1]));
                Body::PutPart(PutPart { bucket: bucket.0, key, upload, number, body, ..Default::default() })
            }
        }
    }

    fn delete_version(&self) -> Body {
        let VersionRef { bucket, key, version, .. } = self.version_of(self.bucket);
        let version = Some(version);
        let bypass_governance = self.draw.chance(0.4);
        Body::DeleteObject(DeleteObject { bucket, key, version, bypass_governance, ..Default::default() })
    }

    fn copy(&self) -> Body {
        let source = self.version_of(self.any(self.account.buckets.values()).unwrap_or(self.bucket));
        let key = if self.draw.chance(0.4) { source.key.clone() } else { self.key() };
        Body::CopyObject(CopyObject { bucket: self.bucket.id.0, key, meta: self.meta(), source, ..Default::default() })
    }

    fn update(&self) -> Body {
        let update = ObjectUpdate {
            tags: self.draw.chance(0.5).then(|| TagSet { tags: self.tags() }),
            retention: self.wants_lock().then(|| self.retention()),
            legal_hold: self.wants_lock().then(|| self.draw.chance(0.3)),
            bypass_governance: self.draw.chance(0.4),
            ..Default::default()
        };
        Body::UpdateObject(UpdateObject { target: self.version_of(self.bucket), update, ..Default::default() })
    }

    /// Names rows in key order like the leader's scan, but whether or not they are due.
    fn run_lifecycle(&self) -> Body {
        let bucket = self.bucket;
        let versions = bucket.all_versions().map(|(key, version)| bucket.place(key, version));
        let places = versions.chain(bucket.uploads.keys().map(|upload| bucket.upload_place(*upload)));
        let mut rows: Vec<bytes::Bytes> = places.filter(|_| self.draw.chance(0.8)).map(Into::into).collect();
        rows.sort();
        Body::RunLifecycle(RunLifecycle {
            file_blobs: Vec::new(),
            bucket: bucket.id.0,
            generation: bucket.generation,
            day_ms: *self.draw.pick(&[DAY_MS, 2 * TICK_MS]),
            rows,
            scan: LifecycleScanRow { passed_ms: self.machine.clock_ms - DAY_MS, ..Default::default() },
            ..Default::default()
        })
    }

    fn configure(&self) -> Body {
        let mut configure = ConfigureBucket { bucket: self.bucket.id.0, ..Default::default() };
        match self.draw.below(14) {
            0..4 => configure.set_versioning(Versioning::Enabled),
            4..7 => configure.set_versioning(Versioning::Suspended),
            7..9 => {
                let period = Some(Period { days: self.days(), years: 0 });
                let default = DefaultRetention { mode: self.mode(), period, ..Default::default() };
                let value = if self.draw.chance(0.5) { proto::encode(&default) } else { Vec::new() };
                configure.settings.push(SettingEntry::new(SettingKind::ObjectLock, value));
            }
            9 => configure.settings.push(SettingEntry::removed(SettingKind::Lifecycle)),
            _ => {
                let lifecycle = Lifecycle { rules: vec![self.rule(), self.rule()], ..Default::default() };
                configure.settings.push(SettingEntry::new(SettingKind::Lifecycle, proto::encode(&lifecycle)));
            }
        }
        Body::ConfigureBucket(configure)
    }

    fn days(&self) -> u32 {
        self.draw.between(1, 3) as u32
    }

    fn rule(&self) -> LifecycleRule {
        let draw = self.draw;
        let date_ms = draw.chance(0.2).then(|| self.machine.clock_ms + draw.below(8) * TICK_MS);
        let current = LifecycleAction { days: self.days(), date_ms, ..Default::default() };
        let old = LifecycleAction { days: self.days(), newer_versions: draw.below(3) as u32, ..Default::default() };
        LifecycleRule {
            prefix: if draw.chance(0.5) { self.key() } else { String::new() },
            tags: self.tags(),
            larger_than: draw.chance(0.2).then(|| draw.below(10)),
            current: Vec::from_iter(draw.chance(0.5).then_some(current)),
            noncurrent: Vec::from_iter(draw.chance(0.7).then_some(old)),
            removes_markers: draw.chance(0.4),
            abort_days: draw.chance(0.3).then(|| self.days()),
            ..Default::default()
        }
    }

    /// Draws a quota whose limits are each either absent, or slightly above or below the current usage.
    fn set_quota(&self) -> Body {
        let draw = self.draw;
        let (bucket, usage) = *draw.pick(&[(self.bucket.id, self.bucket.usage()), (BucketId(0), self.account.usage())]);
        let limit = |used: u64, span| if draw.chance(0.3) { (used + draw.below(span)).saturating_sub(2) } else { 0 };
        let quota = Quota { bytes: limit(usage.bytes, 40), objects: limit(usage.versions(), 8), ..Default::default() };
        Body::SetQuota(SetQuota { bucket: bucket.0, account: OWNER.into(), quota, ..Default::default() })
    }
}
