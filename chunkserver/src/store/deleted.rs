//! Remembers deleted placements, also across restarts, so that a long-delayed append cannot recreate its shard. Its
//! writer was fenced before the deletion, and would get an acknowledgement for a chunk that is never read again.
//! Placement ids are never reused.

use std::collections::BTreeSet;

use types::ids::PlacementId;

/// Deletions remembered individually. With chunks of 128 MiB, that covers some terabytes written to the disk.
const KNOWN_MAX: usize = 32_768;

/// The placements that were deleted from a store.
#[derive(Default)]
pub struct Deleted {
    known: BTreeSet<PlacementId>,
    /// The highest id evicted from `known`. Ids only rise, so a placement this old was either deleted or has waited
    /// very long for its first byte; in that case its writer continues in another chunk.
    forgotten: PlacementId,
}

impl Deleted {
    /// Restores the set from a checkpoint; see [`Deleted::steps`].
    pub(super) fn recovered(steps: &[u64], forgotten: u64) -> Deleted {
        let mut last = 0u64;
        let known = steps.iter().map(|step| {
            last = last.wrapping_add(*step);
            PlacementId(last)
        });
        Deleted { known: known.collect(), forgotten: PlacementId(forgotten) }
    }

    pub(super) fn insert(&mut self, placement: PlacementId) {
        self.known.insert(placement);
        if self.known.len() > KNOWN_MAX
            && let Some(lowest) = self.known.pop_first()
        {
            self.forgotten = self.forgotten.max(lowest);
        }
    }

    /// Restores [`Deleted::forgotten`].
    pub(super) fn forget_up_to(&mut self, placement: PlacementId) {
        self.forgotten = self.forgotten.max(placement);
    }

    /// The remembered ids.
    pub(super) fn iter(&self) -> impl Iterator<Item = PlacementId> {
        self.known.iter().copied()
    }

    /// Whether the placement was certainly deleted.
    pub(super) fn contains(&self, placement: PlacementId) -> bool {
        self.known.contains(&placement)
    }

    /// Whether the placement may have been deleted. If so, an append must not create its shard.
    pub(super) fn may_contain(&self, placement: PlacementId) -> bool {
        placement <= self.forgotten || self.contains(placement)
    }

    /// The remembered ids, sorted and delta-encoded.
    pub(super) fn steps(&self) -> Vec<u64> {
        let mut last = 0;
        self.known.iter().map(|placement| placement.0 - std::mem::replace(&mut last, placement.0)).collect()
    }

    /// The highest evicted id; 0 = none.
    pub(super) fn forgotten(&self) -> u64 {
        self.forgotten.0
    }
}

#[cfg(test)]
mod tests {
    use types::ids::PlacementId;

    use super::{Deleted, KNOWN_MAX};
    use crate::store::StoreError;
    use crate::store::tests::{append, open, pattern, simulated};

    #[test]
    fn oldest_are_forgotten_and_what_is_as_old_may_have_been_deleted() {
        let mut deleted = Deleted::default();
        for placement in 0..KNOWN_MAX as u64 + 2 {
            deleted.insert(PlacementId(10 + 3 * placement));
        }
        let deleted = Deleted::recovered(&deleted.steps(), deleted.forgotten());
        assert_eq!(deleted.forgotten(), 13);
        for (placement, may, is) in [(9, true, false), (13, true, false), (14, false, false), (16, true, true)] {
            let placement = PlacementId(placement);
            assert_eq!((deleted.may_contain(placement), deleted.contains(placement)), (may, is), "{placement}");
        }
    }

    /// Found by seed 1616006566: a volume's owner stalled before its first append to a chunk; the next owner had the
    /// chunk sealed and deleted; the disks restarted and accepted the append.
    #[test]
    fn append_that_comes_after_the_deletion_and_a_restart_is_refused() {
        for (has_checkpoint, restarts) in [(false, 1), (true, 1), (true, 2)] {
            simulated(move |sim| async move {
                let mut platform = sim.node();
                let mut store = open(&platform).await;
                append(&platform, &store, 1, 1, 0, &pattern(1, 9000)).await.expect("append");
                store.delete(&[PlacementId(1)]).await.expect("delete");
                if has_checkpoint {
                    store.checkpoint().await.expect("checkpoint");
                }
                for _ in 0..restarts {
                    sim.crash();
                    platform = sim.node();
                    store = open(&platform).await;
                }
                assert!(matches!(append(&platform, &store, 1, 1, 0, b"late").await, Err(StoreError::NoShard)));
                append(&platform, &store, 2, 1, 0, b"another").await.expect("append");
            });
        }
    }
}
