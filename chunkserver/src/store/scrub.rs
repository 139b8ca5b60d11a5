//! The scrub: reads everything at rest once in a set time, so that rot is found while there is
//! redundancy to repair it from.
//!
//! It uses the ordinary verified read, which records any damage. Reads are spread evenly over the cycle, and the scrub
//! resumes at its saved position after a restart. Each step is admitted as routine background work.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::try_join_all;
use platform::clock::Instant;
use platform::worker::{Next, StepResult, Worker};
use proto::background::{Admit, PIECE_BYTES, Rank};
use proto::chunk::{ScrubState, ShardState};
use types::ids::{PlacementId, RequestId};

use super::read::READ_MAX;
use super::shard::ShardKey;
use super::shards::ShardView;
use super::{Store, StoreError};

/// Bytes read at once, at least. A full hard disk is read in larger steps, since each costs a seek.
const STEP_MIN: u64 = 256 << 10;
const STEPS_PER_SECOND: u64 = 4;
/// The most bytes a second, however short the cycle is.
const RATE_MAX: u64 = 64 << 20;
/// How often the position is saved in a checkpoint.
const SAVE_INTERVAL: Duration = Duration::from_secs(600);
/// Rate and progress are recomputed at least this often, and this many times per cycle.
const RATE_INTERVAL_MAX: Duration = Duration::from_secs(60);
const RATE_UPDATES_PER_CYCLE: u32 = 20;
/// The files of a store that was removed stay open until its scrub wakes.
const SLEEP_MAX: Duration = Duration::from_secs(5);
/// Pause when there is nothing to read.
const IDLE: Duration = Duration::from_secs(1);
/// Shards counted before other tasks get their turn.
const COUNTED_AT_ONCE: usize = 4096;

impl Store {
    /// Starts the scrub, which reads everything once per `cycle` until the store fails. A round begins with the oldest
    /// shard, includes what is written meanwhile, and ends when the cycle has passed.
    pub fn start_scrub(&self, cycle: Duration) {
        let clock = self.0.platform.clock();
        if self.0.scrubbed.get().1 == 0 {
            self.0.scrubbed.set((PlacementId(0), clock.unix_ms()));
        }
        let now = clock.now();
        let store = self.clone();
        let open = BTreeMap::new();
        let counted = Some(PlacementId(0));
        let scrub =
            Scrub { store, cycle, rate_updated: now, position_saved: now, open, counted, measured: PlacementId(0) };
        scrub.update_rate(0);
        self.0.platform.spawn_worker(scrub);
    }
}

/// Reads one shard per step. Its position and progress are kept in the store, for checkpoints and inventory pages.
struct Scrub {
    store: Store,
    cycle: Duration,
    rate_updated: Instant,
    position_saved: Instant,
    /// Shards that were still open when they were scrubbed, and how many of their bytes were read.
    open: BTreeMap<PlacementId, u64>,
    /// After a restart, the scrub first counts the bytes of the shards that it had read before the restart. This is the
    /// last shard counted so far.
    counted: Option<PlacementId>,
    /// The last shard that was read to measure the disk's speed.
    measured: PlacementId,
}

impl Worker for Scrub {
    fn name(&self) -> String {
        "scrub".to_owned()
    }

    fn state(&self) -> String {
        let ScrubState { done_bytes, total_bytes, .. } = self.store.scrub_state();
        format!("store {}: {done_bytes} of {total_bytes} bytes read", self.store.id())
    }

    async fn step(&mut self) -> StepResult {
        if self.store.is_failed() {
            return Ok(Next::Done);
        }
        if let Some(after) = self.counted {
            self.counted = self.count_read_before(after);
            return Ok(Next::Now);
        }
        self.save_position_if_due().await;
        self.update_rate_if_due();
        let (after, began_ms) = self.store.0.scrubbed.get();
        let now_ms = self.store.0.platform.clock().unix_ms();
        let cycle_ms = u64::try_from(self.cycle.as_millis()).unwrap_or(u64::MAX).max(1);
        match self.shard_after(after) {
            // A clock that was set back also starts a new round.
            None if now_ms.checked_sub(began_ms).is_none_or(|age_ms| age_ms >= cycle_ms) => self.start_round(now_ms),
            None => {
                self.scrub_grown().await;
                return Ok(Next::After(IDLE.min(self.cycle)));
            }
            Some(ShardView { key: target, state: ShardState { len, sealed, .. } }) => {
                if !sealed {
                    self.open.insert(target.placement, len);
                }
                self.scrub_shard(target, 0, len).await;
                self.store.0.scrubbed.set((target.placement, began_ms));
            }
        }
        Ok(Next::Now)
    }
}

impl Scrub {
    fn start_round(&mut self, now_ms: u64) {
        self.store.0.scrub.update(|state| ScrubState { rounds: state.rounds + 1, ..state });
        self.store.0.scrubbed.set((PlacementId(0), now_ms));
        self.update_rate(0);
        self.open.clear();
    }

    async fn save_position_if_due(&mut self) {
        let now = self.store.0.platform.clock().now();
        if now.saturating_since(self.position_saved) > SAVE_INTERVAL {
            self.position_saved = now;
            if let Err(error) = self.store.checkpoint().await {
                tracing::warn!(store = %self.store.id(), %error, "checkpoint failed");
            }
        }
    }

    /// Time between two updates of the rate.
    fn interval(&self) -> Duration {
        (self.cycle / RATE_UPDATES_PER_CYCLE).clamp(Duration::from_millis(1), RATE_INTERVAL_MAX)
    }

    /// Reads what was added to shards since they were scrubbed; those that are sealed or gone are done.
    async fn scrub_grown(&mut self) {
        for (placement, read) in std::mem::take(&mut self.open) {
            let found = self.store.0.state.borrow().shards.view(placement);
            let Some(ShardView { key: target, state: ShardState { len, sealed, .. } }) = found else { continue };
            if len > read {
                self.scrub_shard(target, read, len).await;
            }
            if !sealed {
                self.open.insert(placement, len);
            }
        }
    }

    fn update_rate_if_due(&mut self) {
        let now = self.store.0.platform.clock().now();
        if now.saturating_since(self.rate_updated) >= self.interval() {
            self.rate_updated = now;
            self.update_rate(self.store.0.scrub.get().done_bytes);
        }
    }

    /// Recomputes rate and progress from the bytes stored now.
    fn update_rate(&self, done_bytes: u64) {
        let total_bytes = self.store.0.state.borrow().shards.durable_bytes();
        let rounds = self.store.0.scrub.get().rounds;
        let rate_bytes = rate(total_bytes, self.cycle);
        self.store.0.scrub.set(ScrubState {
            cycle_s: self.cycle.as_secs(),
            done_bytes,
            total_bytes,
            rate_bytes,
            rounds,
        });
    }

    /// Counts some shards between `after` and the saved position as read. Returns the last, or `None` if none was left.
    fn count_read_before(&self, after: PlacementId) -> Option<PlacementId> {
        let state = self.store.0.state.borrow();
        let (position, _) = self.store.0.scrubbed.get();
        let mut last = None;
        for shard in state.shards.after(after).take_while(|shard| shard.key.placement <= position).take(COUNTED_AT_ONCE)
        {
            self.count(shard.state.len);
            last = Some(shard.key.placement);
        }
        last
    }

    fn shard_after(&self, after: PlacementId) -> Option<ShardView> {
        self.store.0.state.borrow().shards.after(after).next()
    }

    async fn scrub_shard(&mut self, target: ShardKey, from: u64, len: u64) {
        let mut at = from;
        while at < len && !self.store.is_failed() {
            let step = step_bytes(self.store.0.scrub.get().rate_bytes).min(len - at);
            let began = self.store.0.platform.clock().now();
            match self.read_piece(target, at, step).await {
                Ok(()) => {}
                // A damaged shard is repaired as a whole, so the rest of it need not be read.
                Err(StoreError::NoShard | StoreError::Beyond { .. } | StoreError::Rot { .. } | StoreError::Disk(_)) => {
                    self.count(len - at);
                    return;
                }
                Err(error) => {
                    tracing::warn!(placement = %target.placement, %error, "shard cannot be scrubbed");
                    self.count(len - at);
                    return;
                }
            }
            at += step;
            self.count(step);
            let reading = self.store.0.platform.clock().now().saturating_since(began);
            self.throttle(step, reading).await;
        }
    }

    async fn read_piece(&self, target: ShardKey, offset: u64, len: u64) -> Result<(), StoreError> {
        let store = &self.store;
        let request = RequestId(0);
        let mut ask = Admit { rank: Rank::Routine.into(), bytes: len, ..Admit::default() };
        loop {
            let answer = store.admit(request, ask).await;
            if answer.is_admitted {
                break;
            }
            ask.waited_ms += answer.held_ms;
        }
        let read = async |at: u64| {
            let counted = store.count_background_request(request);
            let read = store.read_all(target, offset + at, READ_MAX.min((len - at) as usize)).await;
            read.map(|bytes| counted.succeed(bytes.len()))
        };
        try_join_all((0..len).step_by(READ_MAX).map(read)).await.map(drop)
    }

    /// Reads a whole piece if the disk's speed is not known yet. The steps of a store that holds little are too small to
    /// measure it.
    async fn measure_speed(&mut self) {
        if self.store.piece_bytes_per_s().is_some() {
            return;
        }
        let is_large = |shard: &ShardView| shard.state.len >= PIECE_BYTES;
        let large = self.store.0.state.borrow().shards.after(self.measured).take(COUNTED_AT_ONCE).find(is_large);
        if let Some(ShardView { key, .. }) = large {
            self.measured = key.placement;
            // The read has recorded any damage, and the next call takes another shard.
            let _ = self.read_piece(key, 0, PIECE_BYTES).await;
        }
    }

    /// Waits for as long as `bytes` take at the target rate, less the time of `reading` them. The rate may rise
    /// meanwhile: a store that was empty a moment ago must not be read at an empty store's speed.
    async fn throttle(&mut self, bytes: u64, reading: Duration) {
        let mut owed = bytes.saturating_sub(bytes_in(reading, self.store.0.scrub.get().rate_bytes));
        while owed > 0 && !self.store.is_failed() {
            let rate = self.store.0.scrub.get().rate_bytes.max(1);
            let throttle = Duration::from_nanos(owed.saturating_mul(1_000_000_000) / rate);
            let slice = self.interval().min(SLEEP_MAX);
            if throttle <= slice {
                self.store.0.platform.clock().sleep(throttle).await;
                return;
            }
            self.store.0.platform.clock().sleep(slice).await;
            owed = owed.saturating_sub(bytes_in(slice, rate).max(1));
            self.update_rate_if_due();
            self.measure_speed().await;
        }
    }

    fn count(&self, bytes: u64) {
        let mut state = self.store.0.scrub.get();
        state.done_bytes += bytes;
        self.store.0.scrub.set(state);
    }
}

fn step_bytes(rate_bytes: u64) -> u64 {
    (rate_bytes / STEPS_PER_SECOND).next_power_of_two().clamp(STEP_MIN, PIECE_BYTES)
}

fn bytes_in(time: Duration, rate_bytes: u64) -> u64 {
    u64::try_from(u128::from(rate_bytes) * time.as_nanos() / 1_000_000_000).unwrap_or(u64::MAX)
}

/// Bytes a second at which `total` bytes take nine tenths of the cycle: what is written meanwhile
/// is read too.
fn rate(total: u64, cycle: Duration) -> u64 {
    let ms = u64::try_from(cycle.as_millis()).unwrap_or(u64::MAX).max(1);
    (u128::from(total) * 1000 * 10 / 9 / u128::from(ms)).clamp(4096, u128::from(RATE_MAX)) as u64
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proto::chunk::Inventory;

    use super::rate;
    use crate::store::tests::{append, open, pattern, simulated};

    const NOTHING: Inventory = Inventory { after: 0, upto: 0, repair_share: None };
    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn rot_in_unread_data_is_found_within_a_cycle() {
        // A header, a payload, and a misdirected write.
        for fault in 0..3 {
            simulated(move |sim| async move {
                let platform = sim.node();
                let store = open(&platform).await;
                for placement in 1..=4 {
                    append(&platform, &store, placement, 1, 0, &pattern(placement, 700_000)).await.expect("append");
                }
                let slot = 2 << 20;
                match fault {
                    0 => sim.rot(slot + 50),
                    1 => sim.rot(slot + 4096 + 600_000),
                    _ => sim.fault(platform::fault::DiskFault::Misdirect {
                        file: "data".into(),
                        from: (1 << 20) + 8 * 4096,
                        to: slot + 20 * 4096,
                    }),
                }
                store.start_scrub(HOUR);
                platform.clock().sleep(HOUR).await;
                let damaged = store.inventory(NOTHING).damaged;
                assert_eq!(damaged.iter().map(|name| name.placement).collect::<Vec<_>>(), [3], "fault {fault}");
            });
        }
    }

    #[test]
    fn scrub_goes_on_where_it_was_after_a_restart() {
        simulated(|sim| async move {
            let platform = sim.node();
            let store = open(&platform).await;
            for placement in 1..=4 {
                append(&platform, &store, placement, 1, 0, &pattern(placement, 700_000)).await.expect("append");
            }
            let cycle = Duration::from_secs(300);
            store.start_scrub(cycle);
            platform.clock().sleep(Duration::from_secs(125)).await;
            let done = store.scrub_state().done_bytes;
            assert!((700_000..2_100_000).contains(&done), "{done}");
            store.checkpoint().await.expect("checkpoint");
            // Corrupt a byte in the part that the scrub has not read yet.
            sim.rot((3 << 20) + 50);
            sim.crash();
            let platform = sim.node();
            let store = open(&platform).await;
            store.start_scrub(cycle);
            // A scrub that restarted from the beginning would need 200 s to reach the damage.
            platform.clock().sleep(Duration::from_secs(170)).await;
            assert_eq!(store.inventory(NOTHING).damaged.len(), 1);
        });
    }

    #[test]
    fn shard_written_into_an_empty_store_is_scrubbed_within_the_cycle_and_again_in_the_next() {
        simulated(|sim| async move {
            let platform = sim.node();
            let store = open(&platform).await;
            store.start_scrub(HOUR);
            platform.clock().sleep(Duration::from_secs(60)).await;
            append(&platform, &store, 1, 1, 0, &pattern(1, 300_000)).await.expect("append");
            platform.clock().sleep(Duration::from_secs(100)).await;
            // The shard grows after it was scrubbed.
            append(&platform, &store, 1, 1, 300_000, &pattern(1, 400_000)).await.expect("append");
            platform.clock().sleep(HOUR - Duration::from_secs(220)).await;
            assert_eq!((store.scrub_state().rounds, store.scrub_state().done_bytes), (0, 700_000));
            sim.rot(4096 + 50);
            platform.clock().sleep(Duration::from_secs(400)).await;
            assert_eq!(store.scrub_state().rounds, 1);
            assert_eq!(store.inventory(NOTHING).damaged.len(), 1);
        });
    }

    #[test]
    fn a_store_that_fills_while_its_first_shard_is_read_is_read_at_its_new_speed() {
        simulated(|sim| async move {
            let platform = sim.node();
            let store = open(&platform).await;
            let cycle = Duration::from_secs(20);
            store.start_scrub(cycle);
            append(&platform, &store, 1, 1, 0, &pattern(1, 700_000)).await.expect("append");
            // The first shard is being read now, at an empty store's speed.
            platform.clock().sleep(Duration::from_secs(2)).await;
            for placement in 2..=4 {
                append(&platform, &store, placement, 1, 0, &pattern(placement, 700_000)).await.expect("append");
            }
            sim.rot((3 << 20) + 50);
            platform.clock().sleep(cycle * 2).await;
            assert_eq!(store.inventory(NOTHING).damaged.len(), 1);
        });
    }

    #[test]
    fn slow_disk_is_read_within_the_cycle() {
        simulated(|sim| async move {
            let platform = sim.node();
            let store = open(&platform).await;
            for placement in 1..=4 {
                append(&platform, &store, placement, 1, 0, &pattern(placement, 700_000)).await.expect("append");
            }
            // The reads take more than 3 of the 18 seconds that the rate allows.
            sim.fault(platform::fault::DiskFault::SlowBy(2000));
            store.start_scrub(Duration::from_secs(20));
            platform.clock().sleep(Duration::from_secs(15)).await;
            assert!(store.scrub_state().done_bytes < 2_800_000, "it still pauses");
            platform.clock().sleep(Duration::from_millis(3500)).await;
            assert_eq!(store.scrub_state().done_bytes, 2_800_000);
        });
    }

    #[test]
    fn rate_is_what_the_cycle_asks_for_within_bounds() {
        assert_eq!(rate(900 << 20, Duration::from_secs(1000)), 1 << 20);
        assert_eq!(rate(1 << 50, Duration::from_secs(1)), super::RATE_MAX);
        assert_eq!(rate(0, HOUR), 4096);
        let of_full_disk = rate(16_000_000_000_000, HOUR * 24 * 14);
        assert_eq!(of_full_disk / super::step_bytes(of_full_disk), 3, "seeks a second");
    }
}
