//! Counts the work that frees space, for writers that wait for room and for `bixi reclaim`. Pure.

use proto::rows::ChunkRow;
use proto::space::DataSize;

use crate::server::placement::planner::{ChunkJob, Pool};

/// While `bixi reclaim` runs, only the chunks that it covers are counted as work.
#[derive(Clone, Copy, Default)]
pub(crate) struct FreeingWork {
    /// The chunks whose job can run or is running, and the raw bytes that these jobs write.
    pub chunks: u64,
    pub bytes: u64,
    pub chunks_without_room: u64,
    /// The chunks that their writers are still to release.
    pub unreleased: u64,
    /// The chunks without a job that get one as soon as they are released, or their disks are known to be full.
    pub wasteful: u64,
    /// The size of all chunks.
    pub raw_bytes: u64,
}

impl FreeingWork {
    pub(crate) fn add(&mut self, chunk: u64, row: &ChunkRow, job: Option<&ChunkJob>, pool: &Pool) {
        self.raw_bytes += DataSize::of(row).raw;
        let reclaim = pool.facts.reclaim.as_ref();
        if reclaim.is_some_and(|reclaim| !reclaim.finishes(chunk)) {
            return;
        }
        let is_transcoded = row.pending_move.as_ref().is_some_and(|pending| pending.target_redundancy.is_some());
        match job.filter(|job| job.reserved_as.is_some()) {
            Some(job) if job.lacks_room => self.chunks_without_room += 1,
            Some(job) => {
                self.chunks += 1;
                self.bytes += job.bytes;
            }
            None => self.chunks += u64::from(is_transcoded),
        }
        self.wasteful += u64::from(job.is_none() && pool.is_due_soon(row));
        // A sealed chunk stays unreleased for as long as an upload has bytes in it, or until its writer's session ends.
        let awaits_release = reclaim.is_some() && !row.released && !row.of_volume && row.sealed_len > 0;
        self.unreleased += u64::from(awaits_release || pool.wants_release(chunk, row));
    }

    /// Whether space is about to be freed.
    pub(crate) fn is_pending(&self) -> bool {
        self.chunks + self.unreleased + self.wasteful > 0
    }
}
