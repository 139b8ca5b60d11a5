//! Keeps reads that wait for a remote from taking all the calls that a client and the gateway may have in flight.
//!
//! A few such reads wait as any call does. The clients of the others are told to try again later. Their reads go on meanwhile, so
//! that a slow remote sends no byte twice, and one that is down still ends in an error.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::file::handle::Handle;
use client::trees::{Result, TreeClient};
use platform::Platform;
use platform::clock::Instant;
use platform::fair_budget::{FairBudget, Holder, Portion};
use platform::tasks::{TaskHandle, pin_in_place};
use proto::tree::errno::Errno;
use proto::tree::query::{AskMap, Question};
use proto::tree::rows::Time;
use types::ids::BucketId;

use super::budgets::Budgets;

const SLOW_AFTER: Duration = Duration::from_secs(1);
/// While no further call may wait, a remote is known to be slow, and hundreds of reads may be queued on one connection.
const SLOW_AFTER_IF_CROWDED: Duration = Duration::from_millis(100);
/// Linux pauses for at most 15 seconds between two attempts.
const KEPT: Duration = Duration::from_secs(20);

/// Bytes of one version of a file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WantedBytes {
    pub bucket: BucketId,
    pub inode: u64,
    pub version: u64,
    /// A rollback of the tree can make a version's number repeat.
    pub changed: Time,
    pub offset: u64,
    pub len: u32,
}

struct DeferredRead {
    task: TaskHandle<Result<Bytes>>,
    expires: Instant,
    _place: Portion,
}

/// The slow reads of one gateway.
pub(super) struct SlowReads {
    platform: Platform,
    waiting_calls: FairBudget,
    deferred_places: FairBudget,
    deferred: RefCell<BTreeMap<WantedBytes, DeferredRead>>,
}

impl SlowReads {
    pub fn new(platform: Platform, budgets: &Budgets) -> SlowReads {
        SlowReads {
            platform,
            waiting_calls: budgets.waiting_reads.clone(),
            deferred_places: budgets.deferred_reads.clone(),
            deferred: RefCell::default(),
        }
    }

    /// Returns `None` if the client is to try again later. The caller has checked that it may read the file.
    pub async fn read(
        &self,
        holder: Holder,
        tree: &TreeClient,
        file: Rc<Handle>,
        wanted: WantedBytes,
    ) -> Result<Option<Bytes>> {
        let earlier = self.deferred.borrow_mut().remove(&wanted);
        if let Some(earlier) = earlier {
            return self.wait_or_defer(holder, wanted, earlier.task).await;
        }
        let mut reading = pin_in_place(|| async move { file.read(wanted.offset, wanted.len as usize).await });
        let waits_for_remote = async {
            let is_crowded = self.waiting_calls.try_take(holder, 1).is_none();
            self.platform.clock().sleep(if is_crowded { SLOW_AFTER_IF_CROWDED } else { SLOW_AFTER }).await;
            Box::pin(is_cold(tree, wanted)).await
        };
        tokio::select! {
            biased;
            bytes = &mut reading => bytes.map(Some),
            true = waits_for_remote => self.wait_or_defer(holder, wanted, self.platform.tasks().spawn(reading)).await,
        }
    }

    /// Drops the reads whose clients have not come back.
    pub fn expire(&self, now: Instant) {
        let mut deferred = self.deferred.borrow_mut();
        deferred.extract_if(.., |_, read| read.expires <= now).for_each(|(_, read)| read.task.abort());
    }

    async fn wait_or_defer(
        &self,
        holder: Holder,
        wanted: WantedBytes,
        task: TaskHandle<Result<Bytes>>,
    ) -> Result<Option<Bytes>> {
        let permit = self.waiting_calls.try_take(holder, 1);
        if permit.is_some() || task.is_finished() {
            return task.await.map_err(|_| Errno::Io)?.map(Some);
        }
        let mut deferred = self.deferred.borrow_mut();
        if let Some(place) = self.deferred_places.try_take(holder, 1).filter(|_| !deferred.contains_key(&wanted)) {
            deferred.insert(wanted, DeferredRead { task, expires: self.platform.clock().now() + KEPT, _place: place });
        } else {
            task.abort();
        }
        Ok(None)
    }
}

/// Other reads are never deferred: after an election, the pause of their client would outlast their wait.
async fn is_cold(tree: &TreeClient, wanted: WantedBytes) -> bool {
    let ask = AskMap { inode: wanted.inode, offset: wanted.offset, len: wanted.len.into() };
    let map = tree.ask(Question::Map(ask)).await.ok().and_then(|view| view.map);
    map.is_some_and(|map| map.spans.iter().any(|span| span.remote.is_some()))
}
