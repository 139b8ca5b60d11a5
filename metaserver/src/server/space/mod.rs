//! What the leader remembers about freeing space, in memory only. The scan, the scheduler and the requests share it.

pub(crate) mod freeing;
pub(crate) mod programs;
pub(crate) mod reclaim;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use platform::clock::Instant;

use self::programs::Programs;
use self::reclaim::Reclaim;

/// For this long after the deletion of a shard, more room is expected. Its own must be reported first, and the owner of a volume, whose
/// work the leader does not see, takes a while to empty the next chunk.
const FREEING_LASTS: Duration = Duration::from_secs(15);
/// For how long, and for how many chunks at most, the failure of a compression is remembered.
const FAILURE_LASTS: Duration = Duration::from_secs(300);
const FAILURES_MAX: usize = 1024;
/// Files count as waiting for this long after the lifecycle scan has last held them back.
const WAITING_LASTS: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct SpaceState {
    /// See `WriteAdvice::is_short_of_room`. Set by the scan.
    pub is_short: Cell<bool>,
    /// For each session, the chunks that it should release. Set by the scan.
    pub to_release: RefCell<BTreeMap<u64, Vec<u64>>>,
    pub programs: RefCell<Programs>,
    pub reclaim: RefCell<Reclaim>,
    deleted: Cell<Option<Instant>>,
    files_waited: Cell<Option<Instant>>,
    failed_compressions: RefCell<BTreeMap<u64, Instant>>,
}

impl SpaceState {
    pub(crate) fn note_failed_compression(&self, chunk: u64, now: Instant) {
        let mut failed = self.failed_compressions.borrow_mut();
        if failed.len() < FAILURES_MAX {
            failed.insert(chunk, now);
        }
    }

    /// The chunks whose compression has failed lately.
    pub(crate) fn failed_compressions(&self, now: Instant) -> BTreeSet<u64> {
        let mut failed = self.failed_compressions.borrow_mut();
        failed.retain(|_, at| now < *at + FAILURE_LASTS);
        failed.keys().copied().collect()
    }

    pub(crate) fn forget_failed_compressions(&self) {
        self.failed_compressions.take();
    }

    /// Files that are due for a remote wait for older programs.
    pub(crate) fn note_waiting_files(&self, now: Instant) {
        self.files_waited.set(Some(now));
    }

    pub(crate) fn has_waiting_files(&self, now: Instant) -> bool {
        self.files_waited.get().is_some_and(|waited| now < waited + WAITING_LASTS)
    }

    /// Shards are being deleted.
    pub(crate) fn note_deletion(&self, now: Instant) {
        self.deleted.set(Some(now));
    }

    /// A page of queued blobs was released. No scan sees that more bytes are about to die.
    pub(crate) fn note_released_blobs(&self, now: Instant) {
        self.note_deletion(now);
        self.reclaim.borrow_mut().note_progress(now);
    }

    /// Whether the pool seems to be in the middle of freeing space.
    pub(crate) fn has_deleted_lately(&self, now: Instant) -> bool {
        self.deleted.get().is_some_and(|deleted| now < deleted + FREEING_LASTS)
    }
}
