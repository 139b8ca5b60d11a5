//! Jobs that are not urgent (spread, rebalance, transcode, compact), found by a slow scan of all chunks.

use std::cell::{Cell, RefCell};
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

use super::plan::MaintenancePlan;
use crate::apply::txn::{Row, Txn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::placement::planner::{ChunkJob, Pool};

/// Chunks examined per scan, and the pause between two scans.
const SCAN_CHUNKS: usize = 500;
const SCAN_PAUSE: Duration = Duration::from_secs(1);
/// Extents, and bytes, moved by one compaction at most.
const COMPACT_EXTENTS: usize = 1000;
const COMPACT_BYTES: u64 = 64 << 20;

/// Work that is not urgent.
pub(super) enum ScanResult {
    Move(ChunkJob),
    Compact(Job),
}

pub(super) struct ChunkScan {
    context: Rc<Context>,
    /// The last chunk that was examined.
    position: Cell<u64>,
    last_scan: Cell<Instant>,
    /// Chunks leased for compaction, and when each lease ends.
    compacting: RefCell<BTreeMap<u64, Instant>>,
}

impl ChunkScan {
    pub(super) fn new(context: &Rc<Context>) -> ChunkScan {
        let context = Rc::clone(context);
        ChunkScan { context, position: Cell::new(0), last_scan: Cell::new(Instant(0)), compacting: RefCell::default() }
    }

    pub(super) fn position(&self) -> u64 {
        self.position.get()
    }

    pub(super) fn compaction_ended(&self, chunk: u64) {
        self.compacting.borrow_mut().remove(&chunk);
    }

    /// Finds a chunk to spread, rebalance, transcode or compact. Scans one page of chunks, at most once a second.
    pub(super) fn next(&self, plan: &MaintenancePlan, pool: &Pool) -> Result<Option<ScanResult>, MetaServerError> {
        let now = self.context.platform.clock().now();
        if now.saturating_since(self.last_scan.get()) < SCAN_PAUSE {
            return Ok(None);
        }
        self.last_scan.set(now);
        let start = keys::chunk(ChunkId(self.position.get().saturating_add(1)));
        let end = keys::after_prefix(&[keys::table::CHUNK]);
        let (mut looked, mut found, mut fault) = (0, None, None);
        let mut compacting = self.compacting.borrow_mut();
        compacting.retain(|_, until| *until > now);
        self.context.replica.store().scan(&start, end.as_deref(), &mut |key, value| {
            looked += 1;
            let chunk = keys::last_u64(key).unwrap_or(0);
            self.position.set(chunk);
            match ChunkRow::from_bytes(value) {
                Ok(row) => {
                    let planned = pool
                        .job_for(chunk, &row)
                        .filter(|planned| planned.why != why::COMPACT || !compacting.contains_key(&chunk));
                    if planned.is_some_and(|planned| planned.why >= why::SPREAD) {
                        found = Some((chunk, row));
                    }
                }
                Err(error) => fault = Some(error),
            }
            looked < SCAN_CHUNKS && found.is_none() && fault.is_none()
        })?;
        if let Some(fault) = fault {
            return Err(fault.into());
        }
        if found.is_none() && looked < SCAN_CHUNKS {
            self.position.set(0);
        }
        let Some((chunk, row)) = found else { return Ok(None) };
        match plan.take_job(pool, chunk, &row) {
            Some(planned) if planned.why == why::COMPACT => {
                // If the executor never reports, the chunk is tried again when the lease ends.
                compacting.insert(chunk, now + self.context.times.job_lease);
                let live = self.live_extents(chunk)?;
                Ok(Some(ScanResult::Compact(Job { chunk: Some(ChunkEntry { chunk, row }), live })))
            }
            planned => Ok(planned.map(ScanResult::Move)),
        }
    }

    /// The extents of a chunk that blobs reference, up to the limit of one job.
    fn live_extents(&self, chunk: u64) -> Result<Vec<LiveExtent>, MetaServerError> {
        let txn = Txn::new(self.context.replica.store());
        let prefix = keys::references(ChunkId(chunk));
        let (mut live, mut bytes) = (Vec::new(), 0);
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
}
