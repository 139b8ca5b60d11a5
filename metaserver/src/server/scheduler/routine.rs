//! Jobs that are not urgent (transcode, compress, spread, compact, rebalance): takes them from the backlog that seals and the scan fill.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use proto::keys;
use proto::members::why;
use proto::meta::ChunkEntry;
use proto::plans::{Job, LiveExtent};
use proto::rows::{BlobRow, ChunkRow};
use types::ids::{BlobId, ChunkId};

use super::batch::{Batch, Offered};
use super::repairs::Repairs;
use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::scan::backlog::{Backlog, Queued};
use crate::server::scan::work::{PRIORITY, is_urgent};
use crate::store::StoreFault;

/// Chunks of each kind that one request examines at the head of the backlog, and again behind it.
const EXAMINED_MAX: usize = 32;
/// Extents, and bytes, moved by one compaction at most.
const COMPACT_EXTENTS: usize = 1024;
const COMPACT_BYTES: u64 = 64 << 20;
/// A compaction that has failed is tried again this long after it began. Writers may be waiting for it.
const COMPACTION_RETRY: Duration = Duration::from_secs(10);

pub(super) struct RoutineJobs {
    context: Rc<Context>,
    backlog: Rc<Backlog>,
    /// Holds the back-off of every chunk whose last move failed.
    repairs: Rc<Repairs>,
    /// For each chunk whose compaction has not been reported as successful: the time at which it may be tried again.
    compacting: RefCell<BTreeMap<u64, Instant>>,
}

impl RoutineJobs {
    pub(super) fn new(context: &Rc<Context>, backlog: &Rc<Backlog>, repairs: &Rc<Repairs>) -> RoutineJobs {
        let context = Rc::clone(context);
        let backlog = Rc::clone(backlog);
        let repairs = Rc::clone(repairs);
        RoutineJobs { context, backlog, repairs, compacting: RefCell::default() }
    }

    pub(super) fn offer(&self, batch: &mut Batch<'_>) -> Result<(), MetaServerError> {
        self.compacting.borrow_mut().retain(|_, until| *until > batch.now);
        if self.context.space.is_short.get() {
            // Writers may be waiting. These compactions free room for certain, and a spread would take the room that they need.
            self.offer_some(batch, why::COMPACT, |row| !row.grows_by_compaction())?;
        }
        let mut reasons = PRIORITY.into_iter().filter(|reason| !is_urgent(*reason));
        reasons.try_for_each(|reason| self.offer_some(batch, reason, |_| true))
    }

    fn offer_some(
        &self,
        batch: &mut Batch<'_>,
        reason: u32,
        is_wanted: fn(&ChunkRow) -> bool,
    ) -> Result<(), MetaServerError> {
        batch.next_source();
        for chunk in self.backlog.next(reason, EXAMINED_MAX) {
            if batch.is_full() {
                break;
            }
            let has_failed = match reason {
                why::COMPACT => self.compacting.borrow().contains_key(&chunk),
                _ => self.repairs.is_backing_off(chunk, batch.now),
            };
            let row = self.context.chunk(chunk)?.filter(|_| !has_failed);
            if row.is_none_or(|row| is_wanted(&row) && batch.offer(chunk, &row, reason) != Offered::Waits) {
                self.backlog.remove(reason, chunk);
            }
        }
        Ok(())
    }

    /// The job that moves a chunk's live extents, as many as one job may.
    pub(super) async fn begin_compaction(&self, chunk: u64, now: Instant) -> Result<Option<Job>, MetaServerError> {
        let Some(row) = self.context.chunk(chunk)? else { return Ok(None) };
        self.compacting.borrow_mut().insert(chunk, now + self.context.times.job_lease.min(COMPACTION_RETRY));
        let live = self.context.read_tables(move |txn| live_extents(txn, chunk)).await?;
        Ok(Some(Job { chunk: Some(ChunkEntry { chunk, row }), live, ..Job::default() }))
    }

    /// Records a successful compaction and queues the chunk again, because it may have more live extents than one job
    /// moves.
    pub(super) fn compaction_succeeded(&self, chunk: u64) -> Result<(), MetaServerError> {
        self.compacting.borrow_mut().remove(&chunk);
        if let Some(row) = self.context.chunk(chunk)? {
            self.backlog.push(why::COMPACT, Queued::new(why::COMPACT, chunk, &row));
        }
        Ok(())
    }
}

fn live_extents(txn: &Txn<'_>, chunk: u64) -> Result<Vec<LiveExtent>, StoreFault> {
    let prefix = keys::references(ChunkId(chunk));
    let mut live = Vec::new();
    let mut bytes = 0;
    for (key, _) in txn.scan_prefix(&prefix, COMPACT_EXTENTS)? {
        let Some(blob) = keys::last_u64(&key) else { continue };
        let row: Option<BlobRow> = txn.get(&keys::blob(ChunkId(chunk).partition(), BlobId(blob)))?;
        for extent in row.iter().flat_map(|row| &row.extents) {
            // A blob with several extents here has a reference for each: each is taken once.
            let here = extent.chunk == chunk && keys::reference(ChunkId(chunk), extent.offset, BlobId(blob)) == key;
            if here && bytes < COMPACT_BYTES {
                bytes += extent.len;
                live.push(LiveExtent { blob, extent: *extent });
            }
        }
    }
    Ok(live)
}
