//! Flat buckets in the real apply against plain lists of versions, under random commands, some late or repeated.
//!
//! - Versions: refusals agree, and each key has the same versions in the same order.
//! - Locks, lifecycle and the trash go by true time, however wall clocks jump: exactly what is due and not locked goes.
//! - Copies: a blob counts exactly the rows that name it.
//! - Usage is exact after every command, also while a bucket from before the usage table is counted.
//!
//! In the end the buckets are purged, and no row or blob may be left.

mod account;
mod bucket;
mod commands;
mod rows;

use proto::bucket::{Quota, UsageRow};
use proto::keys::{self, table};
use proto::level;
use proto::lock::DAY_MS;
use proto::members::RaiseLevel;
use proto::meta::PutObject;
use proto::operations::Body;
use proto::outcome::PageDone;
use proto::rows::BucketKind;
use proto::trash::{PurgeBucket, PurgePage, TrashBucket};
use proto::version::UpdateObject;
use types::ids::BucketId;

use self::account::{Cases, PlainAccount};
use self::bucket::{Moment, PlainBucket};
use self::commands::{CommandSource, KEYS, TICK_MS};
use super::state_machine::{OWNER, StateMachine};
use crate::draw::Draw;
use crate::inspect;

/// Steps before and after the feature level is raised.
const OLD_STEPS: u64 = 20;
const STEPS: u64 = 300;
const YEAR_MS: u64 = 365 * DAY_MS;
/// Rows that one command of the first count reads.
const COUNTED_ROWS: u64 = 1000;

/// Runs a seed and returns the notable cases that occurred.
///
/// # Panics
/// If the real buckets differ from the plain ones.
pub fn run(seed: u64) -> Cases {
    let mut model = Model::new(seed);
    let filler_count = if model.draw.chance(0.2) { COUNTED_ROWS - model.draw.below(8) } else { 0 };
    model.create_bucket("old".into(), filler_count);
    (0..OLD_STEPS).for_each(|_| model.step());
    model.upgrade();
    for step in 0..STEPS {
        if model.plain.buckets.len() < 2 {
            model.create_bucket(format!("new-{step}"), 0);
        }
        model.step();
    }
    model.finish()
}

struct Model {
    draw: Draw,
    machine: StateMachine,
    plain: PlainAccount,
    /// Commands that are still on their way, with their buckets.
    delayed: Vec<(BucketId, Body)>,
}

impl Model {
    fn new(seed: u64) -> Model {
        let now = Moment { wall_ms: 55 * YEAR_MS, true_ms: 55 * YEAR_MS };
        let machine = StateMachine::new(level::S3_SETTINGS - 1);
        let plain = PlainAccount { now, ..Default::default() };
        Model { draw: Draw::new(seed), machine, plain, delayed: Vec::new() }
    }

    fn create_bucket(&mut self, name: String, filler_count: u64) {
        let id = self.machine.create_bucket(&name, BucketKind::Flat);
        for number in 0..filler_count {
            self.machine.write(Body::PutObject(PutObject {
                bucket: id,
                key: number.to_string(),
                ..Default::default()
            }));
        }
        let uncounted_from = (self.machine.clock_ms == 0).then(Vec::new);
        self.plain.buckets.insert(
            BucketId(id),
            PlainBucket { id: BucketId(id), name, filler_count, uncounted_from, ..Default::default() },
        );
    }

    fn upgrade(&mut self) {
        for level in level::S3_SETTINGS..=level::CURRENT {
            self.machine.bare(Body::RaiseLevel(RaiseLevel { level }));
        }
        self.machine.clock_ms = self.plain.now.true_ms;
    }

    /// Advances time. Wall clocks jump only once there is a cluster clock, because the age of older rows can be
    /// computed only from their wall-clock date.
    fn advance(&mut self, passed_ms: u64) {
        let now = &mut self.plain.now;
        now.true_ms += passed_ms;
        now.wall_ms += passed_ms;
        if self.machine.clock_ms > 0 {
            self.machine.clock_ms = now.true_ms;
            if self.draw.chance(0.05) {
                now.wall_ms = now.true_ms - 2 * YEAR_MS + self.draw.below(5) * (YEAR_MS + TICK_MS);
            }
        }
        self.machine.now_ms = now.wall_ms;
    }

    fn step(&mut self) {
        self.advance(*self.draw.pick(&[0, 0, TICK_MS]));
        let (bucket, body) = if !self.delayed.is_empty() && self.draw.chance(0.1) {
            self.delayed.swap_remove(self.draw.below(self.delayed.len() as u64) as usize)
        } else {
            let bucket = *self.draw.pick(&Vec::from_iter(self.plain.buckets.values()));
            let source = CommandSource { draw: &self.draw, machine: &self.machine, account: &self.plain, bucket };
            (bucket.id, source.command())
        };
        let follows_read = matches!(body, Body::RunLifecycle(_) | Body::CopyObject(_) | Body::UpdateObject(_));
        let is_delayed = follows_read && self.draw.chance(0.3);
        if is_delayed {
            self.delayed.push((bucket, body.clone()));
        }
        if !is_delayed || self.draw.chance(0.5) {
            self.send(BucketId(bucket.0), &body);
        }
        if self.draw.chance(0.02) {
            self.check_references();
        }
    }

    /// Applies a command to both sides and compares them. A purge that has begun is run to its end.
    fn send(&mut self, bucket: BucketId, body: &Body) {
        let mut outcome = self.machine.command(self.machine.writer, body.clone());
        let verdict = self.plain.apply(bucket, body, &outcome, &self.machine.store);
        assert_eq!(outcome.refusal(), verdict.err(), "{body:?} gave {:?}", outcome.text());
        if verdict.is_ok() && matches!(body, Body::PurgePage(_)) {
            while outcome.read::<PageDone>().has_more {
                outcome = self.machine.write(body.clone());
            }
            self.plain.buckets.remove(&bucket);
        }
        if let Some(bucket) = self.plain.buckets.get(&bucket) {
            rows::check(&self.machine.store, bucket, KEYS[0]);
        }
        if self.plain.quota != Quota::default() {
            let row: UsageRow = rows::get(&self.machine.store, &keys::account_usage(OWNER));
            assert_eq!(row.usage, self.plain.usage(), "the account's usage after {body:?}");
        }
    }

    fn check_references(&self) {
        assert_eq!(inspect::references(&self.machine.store).first(), None);
    }

    fn finish(mut self) -> Cases {
        self.advance(YEAR_MS);
        for (id, bucket) in self.plain.buckets.clone() {
            self.check_references();
            for (key, version) in bucket.all_versions().filter(|(_, version)| version.lock.is_held) {
                let mut release = UpdateObject { target: bucket.reference(key, version), ..Default::default() };
                release.update.legal_hold = Some(false);
                self.send(id, &Body::UpdateObject(release));
            }
            self.send(id, &Body::TrashBucket(TrashBucket { name: bucket.name, ..Default::default() }));
            self.send(id, &Body::PurgeBucket(PurgeBucket { bucket: id.0 }));
            self.send(id, &Body::PurgePage(PurgePage { bucket: id.0 }));
        }
        // Without buckets, any version, part or blob is a fault.
        self.check_references();
        for table in [table::BUCKET, table::TRASH, table::USAGE, table::SETTING, table::LIFECYCLE_SCAN] {
            assert_eq!(inspect::rows(&self.machine.store, table).first(), None, "a row is left");
        }
        self.plain.cases
    }
}

#[cfg(test)]
mod tests {
    use super::Cases;

    #[test]
    fn buckets_do_what_plain_lists_of_versions_do_and_leave_nothing() {
        let seeds = (0..40).inspect(|seed| println!("bixi-sim --model versions --seed {seed}"));
        let expected = [
            "account quota",
            "bucket quota",
            "copy replaces its source",
            "current version expires",
            "governance bypassed",
            "last marker expires",
            "lock stops expiry",
            "lock stops trash",
            "old null version replaced",
            "old version expires",
            "retention not weakened",
            "retention outlasts a jump",
            "retention over",
            "scan by old rules",
            "several parts",
            "stale copy",
            "trash outlasts a jump",
            "upload expires",
            "write behind the count",
        ];
        assert_eq!(seeds.flat_map(super::run).collect::<Cases>(), Cases::from(expected));
    }
}
