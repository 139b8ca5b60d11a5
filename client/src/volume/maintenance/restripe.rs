//! The restripe backlog: full chunks that are still stored as copies because no executor has transcoded them yet.
//!
//! Executors yield to clients, so under sustained overwrites the backlog would grow without bound. Above a threshold
//! the owner itself copies the live data of the newest chunks straight into stripes, while executors start with the
//! oldest. That costs the same as a transcode minus the dead data, and writers are throttled as for any other
//! compaction.

use types::ids::ChunkId;

use crate::volume::device::Volume;

/// The backlog may hold the volume's live data divided by this number, or `CHUNKS` chunks if that is more.
const SHARE: u64 = 25;
/// The backlog may always hold this many chunks, however little live data the volume has.
const CHUNKS: usize = 2;
/// The most chunks whose layout is queried per call, newest first.
const LOOKS: usize = 64;

impl Volume {
    /// The chunks by which the backlog exceeds its threshold, newest last. Empty for an idle volume, where executors
    /// catch up on their own.
    pub(crate) async fn restripe_backlog(&self, kept_below: u64) -> Vec<u64> {
        let idle_for = self.0.platform.clock().now().saturating_since(self.0.queue.changed());
        if !self.0.journal.is_striped() || idle_for >= self.0.config.idle {
            return Vec::new();
        }
        let allowed = CHUNKS.max((self.0.map.index.borrow().used() / SHARE / self.0.config.chunk_len) as usize);
        let mut full = self.full_since(kept_below);
        let was_written_as_stripes = |chunk| self.0.journal.is_moved(chunk) || self.0.journal.stripes.chunks.has(chunk);
        full.retain(|(_, chunk)| !self.0.compaction.is_striped(*chunk) && !was_written_as_stripes(*chunk));
        if full.len() <= allowed {
            return Vec::new();
        }
        full.sort_unstable();
        let mut backlog = Vec::new();
        for (_, chunk) in full.into_iter().rev().take(LOOKS) {
            match self.0.map.reader.sealed(ChunkId(chunk)).await {
                Ok(Some(sealed)) if sealed.stripe > 1 => self.0.compaction.note_striped(chunk),
                Ok(_) => backlog.push(chunk),
                Err(error) => {
                    tracing::debug!(volume = %self.0.name, %error, "chunk layouts could not be fetched");
                    return Vec::new();
                }
            }
        }
        backlog.truncate(backlog.len().saturating_sub(allowed));
        backlog.reverse();
        backlog
    }
}
