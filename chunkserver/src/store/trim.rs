//! Punches out the unused end of a sealed shard's last slot, which would otherwise keep the space that an earlier shard or the
//! prewriter has allocated there.

use std::time::Duration;

use platform::disk::DiskError;
use platform::injected::InjectedBug;
use platform::worker::{Next, Problem, StepResult, Worker};
use types::ids::PlacementId;

use super::Store;

/// An end that is shorter than this part of a slot is left as it is.
const TRIMMED_SHARE_MIN: u64 = 16;
/// The most shards of each kind that one round examines.
const SHARDS_PER_ROUND: usize = 32;
const PERIOD: Duration = Duration::from_millis(500);

/// Goes once through the shards that were sealed before the start, and through the others as they are sealed.
pub(super) struct Trimmer {
    store: Store,
    /// The last older shard that was examined; `None` when all are.
    after: Option<PlacementId>,
}

impl Worker for Trimmer {
    fn name(&self) -> String {
        "store-trimmer".to_owned()
    }

    fn state(&self) -> String {
        format!("store {}: {} shards wait", self.store.id(), self.store.0.state.borrow().untrimmed.len())
    }

    async fn step(&mut self) -> StepResult {
        if self.store.is_failed() {
            return Ok(Next::Done);
        }
        self.round().await.map_err(|error| Problem::new("the ends of slots are not given back", &error, PERIOD))?;
        Ok(Next::After(PERIOD))
    }
}

impl Trimmer {
    pub(super) fn new(store: Store) -> Trimmer {
        Trimmer { store, after: Some(PlacementId(0)) }
    }

    async fn round(&mut self) -> Result<(), DiskError> {
        let store = &self.store;
        let mut placements: Vec<PlacementId> = Vec::new();
        {
            let state = &mut *store.0.state.borrow_mut();
            let count = state.untrimmed.len().min(SHARDS_PER_ROUND);
            placements.extend(state.untrimmed.drain(..count));
            for shard in
                self.after.take().into_iter().flat_map(|after| state.shards.sealed_after(after)).take(SHARDS_PER_ROUND)
            {
                self.after = Some(shard.key.placement);
                let is_whole = shard.end().is_some_and(|(slot, _)| !state.slots.is_unwritten(slot));
                placements.extend(is_whole.then_some(shard.key.placement));
            }
        }
        for placement in placements {
            store.trim(placement).await?;
        }
        Ok(())
    }
}

impl Store {
    async fn trim(&self, placement: PlacementId) -> Result<(), DiskError> {
        let slot_size = self.0.config.slot_size;
        let end = self.0.state.borrow().shards.sealed(placement).and_then(|shard| shard.end());
        let Some((slot, position)) = end else { return Ok(()) };
        let len = ((slot + 1) * slot_size).saturating_sub(position);
        if position <= self.0.data.slot_start(slot) || len < slot_size / TRIMMED_SHARE_MIN {
            return Ok(());
        }
        if !self.0.platform.injected(InjectedBug::SlotReusedWhilePunched) {
            self.0.state.borrow_mut().slots.begin_trim(slot);
        }
        self.0.platform.cover("end of a slot is punched out");
        let punched = self.0.data.punch(position, len).await;
        self.0.state.borrow_mut().slots.end_trim();
        punched
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use platform::Platform;
    use platform::fault::DiskFault;
    use types::ids::{Epoch, PlacementId, RequestId};

    use super::{Store, Trimmer};
    use crate::store::tests::{append, open, pattern, simulated, target};

    async fn seal_new(platform: &Platform, store: &Store, placement: u64, len: usize) {
        append(platform, store, placement, 1, 0, &pattern(placement, len)).await.expect("append");
        store.seal(target(placement), Epoch(1), len as u64, RequestId(1)).await.expect("seal");
    }

    async fn delete(store: &Store, placement: u64) {
        store.delete(&[PlacementId(placement)]).await.expect("delete");
        store.checkpoint().await.expect("checkpoint");
    }

    #[test]
    fn short_shard_in_a_recycled_slot_gives_the_rest_back_also_after_a_restart() {
        for restarts in [false, true] {
            simulated(move |sim| async move {
                let mut platform = sim.node();
                let mut store = open(&platform).await;
                append(&platform, &store, 1, 1, 0, &pattern(1, 1 << 20)).await.expect("append");
                delete(&store, 1).await;
                seal_new(&platform, &store, 2, 9000).await;
                if restarts {
                    sim.crash();
                    platform = sim.node();
                    store = open(&platform).await;
                }
                let before = store.disk().space().expect("space").available;
                Trimmer::new(store.clone()).round().await.expect("trim");
                let freed = store.disk().space().expect("space").available - before;
                assert!((1000 << 10..1 << 20).contains(&freed), "{freed}");
                sim.crash();
                let store = open(&sim.node()).await;
                assert_eq!(store.read(target(2), 0, 9000).await.expect("read"), pattern(2, 9000));
                assert!(store.shard(PlacementId(2)).is_some_and(|state| state.sealed) && store.damaged_count() == 0);
            });
        }
    }

    #[test]
    fn slot_is_not_reused_before_its_punch_has_ended() {
        simulated(|sim| async move {
            let platform = sim.node();
            let store = open(&platform).await;
            seal_new(&platform, &store, 1, 9000).await;
            sim.fault(DiskFault::SlowInParallel(Duration::from_secs(1)));
            let trimmed = store.clone();
            let trim = platform.tasks().spawn(async move { trimmed.trim(PlacementId(1)).await });
            platform.clock().sleep(Duration::from_millis(1)).await;
            sim.fault(DiskFault::Healthy);
            delete(&store, 1).await;
            assert_eq!(store.free_bytes(), 0);
            seal_new(&platform, &store, 2, 500_000).await;
            trim.await.expect("task").expect("trim");
            assert_eq!(store.free_bytes(), 1 << 20);
            assert_eq!(store.read(target(2), 0, 500_000).await.expect("read"), pattern(2, 500_000));
        });
    }
}
