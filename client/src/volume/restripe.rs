//! Chunks that are to become stripes and have not yet: full ones take copies on disks until an executor lays them out.
//!
//! Executors make way for clients, so whoever overwrites a volume for long would have more and more of it in copies. Beyond some chunks
//! the owner copies what is alive out of the newest itself, which goes straight into stripes; executors begin with the
//! oldest. That costs as much as the executor's work, without what is dead, and writers are slowed down for it like for
//! any other compaction.

use std::cell::RefCell;
use std::collections::BTreeSet;

use types::ids::ChunkId;

use super::device::Volume;

/// Of what is alive so much may lie in full chunks of copies...
const SHARE: u64 = 25;
/// ...or so many of these.
const CHUNKS: usize = 2;
/// Chunks that are looked at: later ones than these are known, or none is late.
const LOOKS: usize = 64;

/// Chunks that were seen to be stripes, which they stay.
#[derive(Default)]
pub(super) struct LaidOut(RefCell<BTreeSet<u64>>);

impl Volume {
    /// Full chunks of copies beyond those that may be, the newest at the end. None once nobody writes any more: executors
    /// have the time then.
    pub(super) async fn late(&self, kept_below: u64) -> Vec<u64> {
        let calm = self.0.platform.clock().now().saturating_since(self.0.changed.get());
        if !self.0.journal.is_striped() || calm >= self.0.pace.idle {
            return Vec::new();
        }
        let allowed = CHUNKS.max((self.0.map.index.borrow().used() / SHARE / self.0.pace.chunk_len) as usize);
        let mut full = self.full_since(kept_below);
        full.retain(|(_, chunk)| !self.0.laid_out.0.borrow().contains(chunk) && !self.0.journal.is_moved(*chunk));
        if full.len() <= allowed {
            return Vec::new();
        }
        full.sort_unstable();
        let mut late = Vec::new();
        for (_, chunk) in full.into_iter().rev().take(LOOKS) {
            match self.0.map.reader.sealed(ChunkId(chunk)).await {
                Ok(Some(sealed)) if sealed.stripe > 1 => _ = self.0.laid_out.0.borrow_mut().insert(chunk),
                Ok(_) => late.push(chunk),
                Err(error) => {
                    tracing::debug!(volume = %self.0.name, %error, "nobody knows which chunks are stripes");
                    return Vec::new();
                }
            }
        }
        late.truncate(late.len().saturating_sub(allowed));
        late.reverse();
        late
    }
}
