//! The room that is promised to the owners of volumes, which compact by themselves and use the same reserve as the jobs. Where room
//! is scarce, the work that writes the least for what it frees goes first, whether it is a job or an owner's. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use platform::clock::Instant;
use proto::rows::ChunkRow;
use proto::space::DataSize;

/// A promise lapses after this long if its owner does not end it.
const PROMISE_LASTS: Duration = Duration::from_secs(20);
/// Work that waits for room is asked for again within this time.
const WAIT_LASTS: Duration = Duration::from_millis(2500);

#[derive(Default)]
pub(super) struct VolumePromises {
    by_chunk: BTreeMap<u64, Demand>,
    /// The cheapest work of each kind that has had to wait lately.
    waiting_owner: Option<Demand>,
    waiting_job: Option<Demand>,
}

/// The room that the rewrite of a chunk needs.
#[derive(Clone, Copy)]
pub(super) struct Demand {
    bytes: u64,
    /// The bytes that it writes for each thousand that the chunk takes now.
    cost: u64,
    asked: Instant,
}

impl Demand {
    pub(super) fn new(bytes: u64, row: &ChunkRow, asked: Instant) -> Demand {
        Demand { bytes, cost: bytes.saturating_mul(1000) / DataSize::of(row).raw.max(1), asked }
    }

    /// Returns the `waiting` demand if that goes before this one.
    fn behind(self, waiting: Option<Demand>) -> Option<Demand> {
        waiting.filter(|waiting| waiting.cost < self.cost && self.asked < waiting.asked + WAIT_LASTS)
    }
}

impl VolumePromises {
    pub(super) fn bytes(&mut self, now: Instant) -> u64 {
        self.by_chunk.retain(|_, promise| now < promise.asked + PROMISE_LASTS);
        self.by_chunk.values().map(|promise| promise.bytes).sum()
    }

    /// What a job must leave to an owner that goes first.
    pub(super) fn bytes_before_job(&self, job: Demand) -> u64 {
        job.behind(self.waiting_owner).map_or(0, |owner| owner.bytes)
    }

    pub(super) fn note_waiting_job(&mut self, job: Demand) {
        self.waiting_job = job.behind(self.waiting_job).or(Some(job));
    }

    /// Decides on a demand that would fit alone. `fits_beside` says whether it does beside the promises and so many bytes more.
    pub(super) fn admit(&mut self, chunk: u64, demand: Demand, fits_beside: impl FnOnce(u64) -> bool) -> bool {
        let fits = fits_beside(demand.behind(self.waiting_job).map_or(0, |job| job.bytes));
        self.waiting_owner = demand.behind(self.waiting_owner).or((!fits).then_some(demand));
        if fits {
            self.by_chunk.insert(chunk, demand);
        }
        fits
    }

    /// Returns the bytes that were promised.
    pub(super) fn end(&mut self, chunk: u64) -> u64 {
        self.by_chunk.remove(&chunk).map_or(0, |promise| promise.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scarce_room_goes_to_the_emptiest_chunk_of_a_volume_or_a_job() {
        let mut promises = VolumePromises::default();
        let now = Instant(0);
        let live = |bytes| Demand { bytes, cost: bytes, asked: now };
        assert!(!promises.admit(1, live(50), |_| false));
        assert_eq!([40, 60].map(|bytes| promises.bytes_before_job(live(bytes))), [0, 50]);
        promises.note_waiting_job(live(60));
        let fits_alone = |others| others == 0;
        assert!(promises.admit(1, live(50), fits_alone));
        assert_eq!((promises.bytes_before_job(live(60)), promises.bytes(now), promises.end(1)), (0, 50, 50));
        assert!(!promises.admit(2, live(70), fits_alone));
        assert!(promises.admit(2, Demand { asked: now + WAIT_LASTS, ..live(70) }, fits_alone));
        assert_eq!(promises.bytes(now + WAIT_LASTS + PROMISE_LASTS), 0);
    }
}
