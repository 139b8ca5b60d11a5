//! Consistency checks of trees and of objects. One runs at a time, on a thread of its own and on a frozen view of the state,
//! so the leader goes on serving and the state may change meanwhile.
//!
//! A caller repeats its question until the report is there. A leader that does not know the check starts it.

use std::cell::RefCell;
use std::collections::VecDeque;

use proto::keys;
use proto::rows::{BlobRow, ExtentRow, SessionRow};
use proto::tree::query::CheckReport;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tree::check::{FrozenRows, VisitRow};
use tree::rows::Result;
use types::ids::{BlobId, Partition, SessionId};

use crate::apply::txn::Row;
use crate::server::context::Context;
use crate::store::{FrozenState, StoreFault};

/// Reports that are kept for their callers to fetch.
const REPORTS_MAX: usize = 16;

/// The tree bucket (none for the check of objects), and the number that the caller has given its check.
type CheckId = (Option<u64>, u64);

#[derive(Default)]
pub(super) struct Checks {
    running: RefCell<Option<(CheckId, oneshot::Receiver<CheckReport>)>>,
    reports: RefCell<VecDeque<(CheckId, CheckReport)>>,
}

impl Checks {
    /// Answers at once, with the report if the check has ended.
    pub(super) fn poll(&self, context: &Context, id: CheckId) -> std::result::Result<Option<CheckReport>, StoreFault> {
        self.collect();
        let check = self.reports.borrow().iter().find(|(known, _)| *known == id).map(|(_, report)| report.clone());
        if check.is_none() && self.running.borrow().is_none() {
            let (done, report) = oneshot::channel();
            // Sending fails only if the replica has stopped.
            let job = move |state: &dyn FrozenState| {
                _ = done.send(match id.0 {
                    Some(bucket) => FrozenTree { state, bucket }.check(),
                    None => crate::apply::check::run(state),
                });
            };
            context.replica.store().read_frozen(&context.platform, Box::new(job))?;
            self.running.replace(Some((id, report)));
        }
        Ok(check)
    }

    fn collect(&self) {
        let Some((id, mut report)) = self.running.take() else { return };
        match report.try_recv() {
            Ok(report) => {
                let mut reports = self.reports.borrow_mut();
                reports.push_front((id, report));
                reports.truncate(REPORTS_MAX);
            }
            Err(TryRecvError::Empty) => _ = self.running.replace(Some((id, report))),
            Err(TryRecvError::Closed) => {}
        }
    }
}

struct FrozenTree<'a> {
    state: &'a dyn FrozenState,
    bucket: u64,
}

impl FrozenTree<'_> {
    fn check(&self) -> CheckReport {
        tree::check::run(self).unwrap_or_else(|error| CheckReport {
            problem_count: 1,
            problems: vec![format!("the tree cannot be read: {error}")],
            ..CheckReport::default()
        })
    }

    fn row<R: Row>(&self, key: &[u8]) -> Result<Option<R>> {
        Ok(self.state.get(key)?.map(|value| R::from_bytes(&value)).transpose()?)
    }
}

impl FrozenRows for FrozenTree<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.state.get(&keys::tree_row(self.bucket, key))?)
    }

    fn scan(&self, prefix: &[u8], visit: &mut VisitRow<'_>) -> Result<()> {
        let (prefix, mut visited) = (keys::tree_row(self.bucket, prefix), Ok(()));
        self.state.scan(&prefix, keys::after_prefix(&prefix).as_deref(), &mut |key, value| {
            visited = visit(&key[keys::TREE_PREFIX_LEN..], value);
            visited.is_ok()
        })?;
        visited
    }

    fn is_session_alive(&self, session: u64) -> Result<bool> {
        Ok(self.row::<SessionRow>(&keys::session(Partition(0), SessionId(session)))?.is_some_and(|row| !row.ended))
    }

    fn extents(&self, blob: u64) -> Result<Vec<ExtentRow>> {
        Ok(self.row::<BlobRow>(&keys::blob(keys::partition_of(self.bucket), BlobId(blob)))?.unwrap_or_default().extents)
    }
}
