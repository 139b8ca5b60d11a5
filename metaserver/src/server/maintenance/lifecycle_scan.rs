//! Scans each bucket with lifecycle rules once a lifecycle day, under the prefixes that its rules name. Of a tree it scans
//! all files.
//!
//! A scan needs no index, which would cost every PUT a row. Its position is in the state, so a new leader goes on from
//! there. Buckets take turns by pages, so a large one does not delay the others.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use proto::keys::{self, table};
use proto::level;
use proto::lifecycle::{Due, LifecycleScanRow, LifecycleTime, RunLifecycle};
use proto::operations::Body;
use proto::outcome::Counted;
use proto::rows::{BucketKind, BucketRow, ObjectRow, UploadRow};
use proto::version::{Transition, VersionRef};
use tree::transitions::DueBlobs;
use types::ids::BucketId;

use super::periodic::{Periodic, RunsOn, yield_to_clients};
use crate::apply::lifecycle::ActiveRules;
use crate::apply::txn::{Row, Txn};
use crate::apply::{bucket_lookup, trees};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::transition_queue::TransitionQueue;
use crate::store::{FrozenState, StoreFault};

/// The work of one page, in rows read.
const PAGE_WORK: usize = 1024;
/// The work, counted in rows, that a due version adds to a page for each of its blobs, and a due upload for each of its parts.
const BLOB_WORK: usize = 4;
/// The least work of a due upload.
const UPLOAD_WORK: usize = 64;

pub(super) struct LifecycleScan {
    transitions: Rc<TransitionQueue>,
    actions: u64,
}

impl Periodic for LifecycleScan {
    const NAME: &str = "lifecycle";
    const RUNS_ON: RunsOn = RunsOn::Leader;

    fn state(&self) -> String {
        format!("{} actions carried out", self.actions)
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let mut is_busy = true;
        while std::mem::take(&mut is_busy) {
            for bucket in due_buckets(context).await? {
                is_busy |= self.page(context, bucket, context.cluster_clock_ms().await?).await?;
            }
        }
        Ok(())
    }
}

impl LifecycleScan {
    pub(super) fn new(transitions: &Rc<TransitionQueue>) -> LifecycleScan {
        LifecycleScan { transitions: Rc::clone(transitions), actions: 0 }
    }

    /// Scans the next page of a bucket; returns whether another one can follow at once.
    async fn page(&mut self, context: &Context, bucket: BucketId, clock_ms: u64) -> Result<bool, MetaServerError> {
        let began = context.platform.clock().now();
        let day_ms = day_ms(context);
        let time = ScanTime { now_ms: context.cautious_unix_ms().await?, clock_ms, day_ms };
        let step = context.read_tables(move |txn| ScanStep::read(txn, bucket, time)).await?;
        let Some(ScanStep { row, rules, mut scan, page }) = step else { return Ok(false) };
        let files = first_file_position(bucket);
        if !page.transitions.is_empty() && self.transitions.is_full_for(&row.owner) {
            return Ok(false);
        }
        let mut file_blobs = Vec::new();
        let mut file_ranges = Vec::new();
        // The files of a tree follow its uploads.
        if row.kind() == BucketKind::Tree && (scan.position.is_empty() || scan.position.starts_with(&files)) {
            let from = if scan.position.is_empty() { files } else { scan.position.to_vec() };
            let due = due_files(context, bucket, &rules, from[keys::TREE_PREFIX_LEN..].to_vec()).await?;
            if due.blobs.is_empty() && due.ranges.is_empty() || may_move_files(context) {
                file_blobs.extend(due.blobs);
                file_ranges = due.ranges;
                scan.position = due.next.map(|next| keys::tree_row(bucket, &next).into()).unwrap_or_default();
            } else if scan.position.is_empty() {
                scan.position = from.into();
            } else if clock_ms < scan.began_clock_ms + day_ms {
                return Ok(false);
            } else {
                // While files wait, the scan still begins once a day, so that uploads are aborted.
                scan.position.clear();
            }
        }
        let has_more = !scan.position.is_empty();
        let command = RunLifecycle {
            bucket: bucket.0,
            generation: row.generation,
            day_ms,
            rows: page.rows,
            scan,
            file_blobs,
            file_ranges,
        };
        self.actions += context.propose_in(bucket, Body::RunLifecycle(command)).await?.read::<Counted>().count;
        self.transitions.extend(&row.owner, page.transitions);
        yield_to_clients(context, began).await;
        Ok(has_more)
    }
}

/// The wall clock, the cluster clock, and the length of a day.
#[derive(Clone, Copy)]
struct ScanTime {
    now_ms: u64,
    clock_ms: u64,
    day_ms: u64,
}

/// A bucket with its rules, and what is due in the next page of its objects, versions and uploads.
struct ScanStep {
    row: BucketRow,
    rules: ActiveRules,
    /// The scan as it is after this page.
    scan: LifecycleScanRow,
    page: DuePage,
}

impl ScanStep {
    /// `None` if this cluster runs no rules in the bucket.
    fn read(txn: &Txn<'_>, bucket: BucketId, time: ScanTime) -> Result<Option<ScanStep>, StoreFault> {
        let ScanTime { now_ms, clock_ms, day_ms } = time;
        let scan = txn.get::<LifecycleScanRow>(&keys::lifecycle_scan(bucket))?;
        let Some((mut scan, row)) = scan.zip(bucket_lookup::by_number(txn, bucket)?) else { return Ok(None) };
        // A standby runs no lifecycle rules. It receives their results from the primary.
        if row.epoch != 0 && trees::head(txn, bucket)?.is_some_and(|head| head.is_read_only) {
            return Ok(None);
        }
        if scan.position.is_empty() {
            let passed_ms = scan.began_ms.min(now_ms);
            scan = LifecycleScanRow { passed_ms, began_ms: now_ms, began_clock_ms: clock_ms, ..scan };
        }
        let rules = ActiveRules::load(txn, bucket, LifecycleTime { clock_ms, passed_ms: scan.passed_ms, day_ms })?;
        let mut page = DuePage { bucket, ..DuePage::default() };
        if !scan.position.starts_with(&first_file_position(bucket)) {
            scan.position = page.fill(txn, &rules, &scan.position)?;
        }
        Ok(Some(ScanStep { row, rules, scan, page }))
    }
}

/// Every position of a scan among the files of a tree begins with this one.
fn first_file_position(bucket: BucketId) -> Vec<u8> {
    keys::tree_row(bucket, &[tree::keys::PIECE])
}

/// Looks at a page of a tree's files, off the reactor.
async fn due_files(
    context: &Context,
    bucket: BucketId,
    rules: &ActiveRules,
    from: Vec<u8>,
) -> Result<DueBlobs, MetaServerError> {
    let lifecycle = rules.for_files();
    if lifecycle.rules.is_empty() {
        return Ok(DueBlobs::default());
    }
    // A file has only a time of the wall clock, which its users may set. A move destroys nothing, so that is good enough.
    let time = LifecycleTime { clock_ms: context.cautious_unix_ms().await?, ..rules.time };
    let may_join = context.level() >= level::SHARED_COLD_BYTES;
    let read = move |state: &dyn FrozenState| {
        Ok(trees::inspect(state, bucket, 0, |tree| tree::transitions::page(tree, &lifecycle, &time, &from, may_join)))
    };
    Ok(context.replica.store().read_page_in_background(&context.platform, read).await??)
}

/// Files stay local while a program that could not read them from a remote has a session.
fn may_move_files(context: &Context) -> bool {
    let may_move = context.space.programs.borrow().all_know(level::COLD_FILES, context.replica.term());
    if !may_move {
        context.space.note_waiting_files(context.platform.clock().now());
    }
    may_move
}

fn day_ms(context: &Context) -> u64 {
    context.times.lifecycle_day.as_millis() as u64
}

/// What is due among the rows of one page.
#[derive(Default)]
struct DuePage {
    bucket: BucketId,
    rows: Vec<Bytes>,
    transitions: Vec<Transition>,
    work: usize,
}

impl DuePage {
    /// Returns where the next page begins; empty at the end.
    fn fill(&mut self, txn: &Txn<'_>, rules: &ActiveRules, from: &[u8]) -> Result<Bytes, StoreFault> {
        let mut from = from.to_vec();
        for prefix in self.prefixes(rules) {
            for (place, value) in txn.scan_prefix_from(&prefix, &from, PAGE_WORK + 1)? {
                if self.work >= PAGE_WORK {
                    return Ok(place.into());
                }
                from = keys::after(&place);
                self.consider(txn, rules, place, &value)?;
            }
        }
        Ok(Bytes::new())
    }

    /// The row prefixes under which a rule can act.
    fn prefixes(&self, rules: &ActiveRules) -> BTreeSet<Vec<u8>> {
        let of_rules = rules.lifecycle.rules.iter().flat_map(|rule| {
            let on_current = !rule.current.is_empty();
            let acts = [
                on_current,
                on_current || rule.removes_markers || !rule.noncurrent.is_empty(),
                rule.abort_days.is_some(),
            ];
            let tables = keys::CONTENT_TABLES.into_iter().zip(acts).filter(|(_, acts)| *acts);
            tables.map(|(table, _)| keys::content(table, self.bucket, &rule.prefix))
        });
        of_rules.collect()
    }

    fn consider(&mut self, txn: &Txn<'_>, rules: &ActiveRules, place: Vec<u8>, value: &[u8]) -> Result<(), StoreFault> {
        self.work += 1;
        if place[0] == table::UPLOAD {
            if rules.lifecycle.aborts(&UploadRow::from_bytes(value)?, &rules.time) {
                let parts = keys::parts(keys::partition_of(self.bucket), keys::upload_of(&place).unwrap_or(0));
                let part_count = txn.scan_prefix(&parts, PAGE_WORK / BLOB_WORK)?.len();
                self.work += UPLOAD_WORK.max(BLOB_WORK * part_count);
                self.rows.push(place.into());
            }
            return Ok(());
        }
        let key = keys::object_key_of(&place).unwrap_or_default();
        let row = ObjectRow::from_bytes(value)?;
        match rules.due(txn, &key, &row)? {
            None => {}
            Some(Due::Transition(class)) if rules.moves_bytes(txn, &row, class)? => {
                let target = VersionRef::of(self.bucket, &key, &row);
                self.transitions.push(Transition { target, class, day_ms: rules.time.day_ms, bodies: Vec::new() });
            }
            Some(_) => {
                self.work += BLOB_WORK * row.body.blobs.len().max(1);
                self.rows.push(place.into());
            }
        }
        Ok(())
    }
}

/// The buckets whose scan is under way, or began a day ago.
async fn due_buckets(context: &Context) -> Result<Vec<BucketId>, MetaServerError> {
    let clock_ms = context.cluster_clock_ms().await?;
    let day_ms = day_ms(context);
    let find = move |txn: &Txn<'_>| {
        let mut due = Vec::new();
        for (key, value) in txn.scan_prefix(&[table::LIFECYCLE_SCAN], usize::MAX)? {
            let scan = LifecycleScanRow::from_bytes(&value)?;
            if !scan.position.is_empty() || clock_ms >= scan.began_clock_ms + day_ms {
                due.extend(keys::last_u64(&key).map(BucketId));
            }
        }
        Ok(due)
    };
    Ok(context.read_tables(find).await?)
}

#[cfg(test)]
mod tests {
    use proto::bucket::SettingKind;
    use proto::lifecycle::{Lifecycle, LifecycleRule};
    use proto::rows::PartRow;

    use super::*;
    use crate::store::StateStore;
    use crate::store::memory::MemoryStore;

    #[test]
    fn a_page_aborts_many_small_uploads_or_one_large_one() {
        let bucket = BucketId(7);
        let partition = keys::partition_of(bucket);
        for (part_count, aborted_count) in [(1, 16), (100, 3), (1000, 1)] {
            let store = StateStore::in_memory(MemoryStore::default());
            let mut txn = Txn::new(&store);
            let rules = vec![LifecycleRule { abort_days: Some(1), ..LifecycleRule::default() }];
            txn.put(keys::setting(bucket, SettingKind::Lifecycle as u8), &Lifecycle { rules, ..Lifecycle::default() });
            for upload in 1..=20 {
                let row = UploadRow { key: "key".into(), created_ms: 1, clock_ms: 1, ..UploadRow::default() };
                txn.put(keys::upload(partition, bucket, "key", upload), &row);
                (1..=part_count).for_each(|number| txn.put(keys::part(partition, upload, number), &PartRow::default()));
            }
            let time = LifecycleTime { clock_ms: 10_000, passed_ms: 10_000, day_ms: 1000 };
            let rules = ActiveRules::load(&txn, bucket, time).expect("store is sound");
            let mut page = DuePage { bucket, ..DuePage::default() };
            let next = page.fill(&txn, &rules, &[]).expect("store is sound");
            assert_eq!(page.rows.len(), aborted_count, "{part_count} parts");
            assert_eq!(next, keys::upload(partition, bucket, "key", aborted_count as u64 + 1));
        }
    }
}
