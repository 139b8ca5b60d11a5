//! Consistency checks of trees and of objects. One runs at a time, on a thread of its own and on a frozen view of the state,
//! so the leader goes on serving and the state may change meanwhile.
//!
//! A caller repeats its question until the report is there. A leader that does not know the check starts it, and
//! stops one that nobody asks for any more.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use platform::clock::Instant;
use proto::damage::AskDamagedNames;
use proto::keys;
use proto::rows::{BlobRow, SessionRow};
use proto::tree::query::CheckReport;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tree::check::{FrozenRows, VisitRow};
use types::ids::{BlobId, BucketId, Partition, SessionId};

use crate::apply::trees::reader_tick;
use crate::apply::txn::Row;
use crate::server::context::Context;
use crate::store::{FrozenState, StoreFault, Visit};

/// Reports that are kept for their callers to fetch.
const REPORTS_MAX: usize = 16;

pub(super) enum Check {
    Objects,
    Tree(BucketId),
    DamagedNames(AskDamagedNames),
}

/// The tree bucket (none for the other checks), and the number that the caller has given its check.
type CheckId = (Option<u64>, u64);

/// A check is stopped when its caller has not asked for this long. One of 200 million objects takes an hour.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Checks {
    running: RefCell<Option<Running>>,
    reports: RefCell<VecDeque<(CheckId, CheckReport)>>,
}

struct Running {
    id: CheckId,
    report: oneshot::Receiver<CheckReport>,
    asked: Rc<Cell<Instant>>,
}

impl Checks {
    /// Answers at once, with the report if the check has ended.
    pub(super) fn poll(&self, context: &Context, check: Check, number: u64) -> Result<Option<CheckReport>, StoreFault> {
        self.collect();
        let id = (if let Check::Tree(bucket) = check { Some(bucket.0) } else { None }, number);
        let report = self.reports.borrow().iter().find(|(known, _)| *known == id).map(|(_, report)| report.clone());
        let mut running = self.running.borrow_mut();
        match &*running {
            Some(running) if running.id == id => running.asked.set(context.platform.clock().now()),
            None if report.is_none() => *running = Some(Running::start(context, check, id)?),
            _ => {}
        }
        Ok(report)
    }

    fn collect(&self) {
        let Some(mut running) = self.running.take() else { return };
        match running.report.try_recv() {
            Ok(report) => {
                let mut reports = self.reports.borrow_mut();
                reports.push_front((running.id, report));
                reports.truncate(REPORTS_MAX);
            }
            Err(TryRecvError::Empty) => _ = self.running.replace(Some(running)),
            Err(TryRecvError::Closed) => {}
        }
    }
}

impl Running {
    fn start(context: &Context, check: Check, id: CheckId) -> Result<Running, StoreFault> {
        let (done, report) = oneshot::channel();
        let is_stopped = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&is_stopped);
        let job = move |state: &dyn FrozenState| {
            let state = &Stoppable { state, is_stopped: &is_stopped };
            let report = match check {
                // A standby's tree with a half-applied diff is not checked. The caller keeps asking, and so eventually
                // finds a moment between two diffs.
                Check::Tree(bucket)
                    if reader_tick(state, bucket).is_ok_and(|tick| tick.is_some_and(|tick| tick > 0)) =>
                {
                    return;
                }
                Check::Tree(bucket) if reader_tick(state, bucket).is_ok_and(|tick| tick.is_some()) => {
                    CheckReport::default()
                }
                Check::Tree(bucket) => FrozenTree { state, bucket }.check(),
                Check::Objects => crate::apply::check::run(state),
                Check::DamagedNames(ask) => match super::damaged_names::find(state, &ask) {
                    Ok(names) => CheckReport { damaged: Some(names), ..CheckReport::default() },
                    Err(error) => {
                        CheckReport { problem_count: 1, problems: vec![error.to_string()], ..CheckReport::default() }
                    }
                },
            };
            // The report of a stopped check would say that the state cannot be read.
            if state.go_on().is_ok() {
                _ = done.send(report);
            }
        };
        context.replica.store().read_frozen(&context.platform, Box::new(job))?;
        let clock = context.platform.clock().clone();
        let asked = Rc::new(Cell::new(clock.now()));
        let watched = Rc::downgrade(&asked);
        let watch = async move {
            while let Some(end) =
                watched.upgrade().map(|at| at.get() + ABANDONED_AFTER).filter(|end| clock.now() < *end)
            {
                clock.sleep_until(end).await;
            }
            stop.store(true, Ordering::Relaxed);
        };
        context.platform.tasks().spawn(watch).detach();
        Ok(Running { id, report, asked })
    }
}

/// A state whose reads fail once the check is stopped.
struct Stoppable<'a> {
    state: &'a dyn FrozenState,
    is_stopped: &'a AtomicBool,
}

impl Stoppable<'_> {
    fn go_on(&self) -> Result<(), StoreFault> {
        if self.is_stopped.load(Ordering::Relaxed) { Err(StoreFault("the check was stopped".into())) } else { Ok(()) }
    }
}

impl FrozenState for Stoppable<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        self.go_on()?;
        self.state.get(key)
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault> {
        self.state.scan(start, end, &mut |key, value| self.go_on().is_ok() && visit(key, value))?;
        self.go_on()
    }
}

struct FrozenTree<'a> {
    state: &'a dyn FrozenState,
    bucket: BucketId,
}

impl FrozenTree<'_> {
    fn check(&self) -> CheckReport {
        tree::check::run(self).unwrap_or_else(|error| CheckReport {
            problem_count: 1,
            problems: vec![format!("the tree cannot be read: {error}")],
            ..CheckReport::default()
        })
    }

    fn row<R: Row>(&self, key: &[u8]) -> tree::rows::Result<Option<R>> {
        Ok(self.state.get(key)?.map(|value| R::from_bytes(&value)).transpose()?)
    }
}

impl FrozenRows for FrozenTree<'_> {
    fn get(&self, key: &[u8]) -> tree::rows::Result<Option<Vec<u8>>> {
        Ok(self.state.get(&keys::tree_row(self.bucket, key))?)
    }

    fn scan(&self, prefix: &[u8], visit: &mut VisitRow<'_>) -> tree::rows::Result<()> {
        let prefix = keys::tree_row(self.bucket, prefix);
        let mut visited = Ok(());
        self.state.scan(&prefix, keys::after_prefix(&prefix).as_deref(), &mut |key, value| {
            visited = visit(&key[keys::TREE_PREFIX_LEN..], value);
            visited.is_ok()
        })?;
        visited
    }

    fn is_session_alive(&self, session: u64) -> tree::rows::Result<bool> {
        Ok(self.row::<SessionRow>(&keys::session(Partition(0), SessionId(session)))?.is_some_and(|row| !row.ended))
    }

    fn is_open_by_nfs(&self, inode: u64) -> tree::rows::Result<bool> {
        Ok(crate::apply::nfs_opens::is_open(&crate::apply::txn::Txn::new(self.state), self.bucket, inode)?)
    }

    fn blob(&self, blob: u64) -> tree::rows::Result<BlobRow> {
        Ok(self.row::<BlobRow>(&keys::blob(keys::partition_of(self.bucket), BlobId(blob)))?.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::{AtomicBool, FrozenState, Ordering, Stoppable};
    use crate::store::StateStore;
    use crate::store::memory::MemoryStore;

    #[test]
    fn a_stopped_check_reads_no_further_row() {
        let store = StateStore::in_memory(MemoryStore::default());
        let is_stopped = AtomicBool::new(false);
        store.write(&(0..10).map(|key| (vec![key], Some(Vec::new()))).collect()).expect("write");
        let state = Stoppable { state: &store, is_stopped: &is_stopped };
        let mut seen = 0;
        let scanned = state.scan(&[], None, &mut |key, _| {
            seen += 1;
            is_stopped.store(key == [2], Ordering::Relaxed);
            true
        });
        assert!(scanned.is_err() && state.get(&[0]).is_err(), "a part must not pass for the whole");
        assert_eq!(seen, 3);
    }
}
