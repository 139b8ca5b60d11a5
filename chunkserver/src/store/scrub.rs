//! The scrub: reads everything at rest once in a set time, so that rot is found while there is
//! redundancy to repair it from.
//!
//! It uses the ordinary verified read, which records any damage. Reads are spread evenly over the cycle, and the scrub
//! resumes at its saved position after a restart, where it first catches up. Each step is admitted as routine background work.
//!
//! A round's age follows the steady clock. The wall clock only carries it over a restart.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select, try_join_all};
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
/// A scrub that is behind after a restart reads twice as fast, and at least this fast. It must finish a shard before the next restart.
const CATCH_UP_RATE_MIN: u64 = 8 << 20;
/// A round is overdue after so many periods and `GRACE`. No store says so in the first `GRACE` after its start.
const PERIODS_MAX: u32 = 2;
const GRACE: Duration = Duration::from_secs(90);
/// How often the position is saved in a checkpoint. It is saved sooner after a start, in case the next one is near.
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
        let now = clock.now();
        let (_, began_ms) = self.0.scrubbed.get();
        let round = Round {
            watched_since: now,
            inherited: (began_ms != 0).then(|| InheritedRound { began_ms, age: age_at(began_ms, clock.unix_ms()) }),
            follows_another: began_ms % 2 == 1,
        };
        let scrub = Scrub {
            store: self.clone(),
            cycle,
            started: now,
            round,
            last_due: self.last_placement(),
            rate_updated: now,
            position_saved: now,
            open: BTreeMap::new(),
            counted: Some(PlacementId(0)),
            measured: PlacementId(0),
        };
        scrub.update_rate(0);
        round.publish(self, now);
        self.0.platform.spawn_worker(scrub);
    }

    /// The highest placement of a shard, by bisection.
    fn last_placement(&self) -> PlacementId {
        let state = self.0.state.borrow();
        let mut range = 0..u64::MAX;
        while !range.is_empty() {
            let middle = range.start + (range.end - range.start) / 2;
            let next = state.shards.after(PlacementId(middle)).next();
            range = next.map_or(range.start..middle, |shard| shard.key.placement.0..range.end);
        }
        PlacementId(range.start)
    }
}

/// The time of the present round.
#[derive(Clone, Copy)]
struct Round {
    /// When it began, or else when this process began.
    watched_since: Instant,
    inherited: Option<InheritedRound>,
    /// It began when another one ended. The lowest bit of the saved beginning says so.
    follows_another: bool,
}

/// What the wall clock has said at the start of a round that an earlier process began.
#[derive(Clone, Copy)]
struct InheritedRound {
    began_ms: u64,
    age: Duration,
}

impl Round {
    /// Its age at the start of this process. The lower reading counts, because the wall clock may have been ahead then or be so now.
    fn inherited_age(self, store: &Store) -> Duration {
        let clock = store.0.platform.clock();
        let watched = clock.now().saturating_since(self.watched_since);
        let by_wall_clock = |round: InheritedRound| age_at(round.began_ms, clock.unix_ms()).saturating_sub(watched);
        self.inherited.map_or(Duration::ZERO, |round| round.age.min(by_wall_clock(round)))
    }

    fn age(self, store: &Store) -> Duration {
        self.inherited_age(store) + store.0.platform.clock().now().saturating_since(self.watched_since)
    }

    /// Tells checkpoints and the leader how old it is. `started` is the start of the scrub in this process.
    fn publish(self, store: &Store, started: Instant) {
        let clock = store.0.platform.clock();
        let age = self.age(store);
        let age_ms = age.as_millis() as u64;
        let began_ms = clock.unix_ms().saturating_sub(age_ms).max(2) & !1 | u64::from(self.follows_another);
        store.0.scrubbed.update(|(position, _)| (position, began_ms));
        store.0.scrub.update(|state| {
            let allowed = Duration::from_millis(state.period_ms).saturating_mul(PERIODS_MAX).saturating_add(GRACE);
            let is_overdue = age > allowed && clock.now() > started + GRACE;
            ScrubState { ended_ago_ms: self.follows_another.then_some(age_ms), is_overdue, ..state }
        });
    }
}

fn age_at(began_ms: u64, now_ms: u64) -> Duration {
    Duration::from_millis(now_ms.saturating_sub(began_ms))
}

/// Reads one shard per step. Its position and progress are kept in the store, for checkpoints and inventory pages.
struct Scrub {
    store: Store,
    cycle: Duration,
    started: Instant,
    round: Round,
    /// Once the cycle has passed, the round ends at this shard. Otherwise steady writes would keep it from ending.
    last_due: PlacementId,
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
        let Scrub { round, started, .. } = *self;
        let store = self.store.clone();
        // Beside the reads, so that a round is seen to be overdue when they get no turn.
        let keep_publishing = async {
            loop {
                round.publish(&store, started);
                store.0.platform.clock().sleep(IDLE).await;
            }
        };
        match select(pin!(keep_publishing), pin!(self.read_next())).await {
            Either::Left(((), _)) => unreachable!("it never ends"),
            Either::Right((next, _)) => Ok(next),
        }
    }
}

impl Scrub {
    async fn read_next(&mut self) -> Next {
        self.save_position_if_due();
        self.update_rate_if_due();
        let next = self.shard_after(self.store.0.scrubbed.get().0);
        let is_due = next.as_ref().is_some_and(|shard| shard.key.placement <= self.last_due);
        match next {
            _ if !is_due && self.round.age(&self.store) >= self.cycle => self.start_round(),
            None => {
                self.scrub_grown().await;
                return Next::After(IDLE.min(self.cycle));
            }
            Some(ShardView { key: target, state: ShardState { len, sealed, .. } }) => {
                if !sealed {
                    self.open.insert(target.placement, len);
                }
                self.scrub_shard(target, 0, len).await;
                self.store.0.scrubbed.update(|(_, began_ms)| (target.placement, began_ms));
            }
        }
        Next::Now
    }

    fn start_round(&mut self) {
        self.round =
            Round { watched_since: self.store.0.platform.clock().now(), inherited: None, follows_another: true };
        self.last_due = self.store.last_placement();
        self.store.0.scrub.update(|state| ScrubState { rounds: state.rounds + 1, ..state });
        self.store.0.scrubbed.update(|(_, began_ms)| (PlacementId(0), began_ms));
        self.round.publish(&self.store, self.started);
        self.update_rate(0);
        self.open.clear();
    }

    fn save_position_if_due(&mut self) {
        let now = self.store.0.platform.clock().now();
        let interval =
            self.position_saved.saturating_since(self.started).max(self.interval()).clamp(IDLE, SAVE_INTERVAL);
        if now.saturating_since(self.position_saved) > interval {
            self.position_saved = now;
            let store = self.store.clone();
            // Beside the reads, which have no time to spare on a slow disk.
            let save = async move {
                if let Err(error) = store.checkpoint().await {
                    tracing::warn!(store = %store.id(), %error, "checkpoint failed");
                }
            };
            self.store.0.platform.tasks().spawn(save).detach();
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
        let rate_bytes = rate(total_bytes, self.cycle);
        let period = self.cycle.max(Duration::from_secs(total_bytes / RATE_MAX));
        self.store.0.scrub.update(|state| ScrubState {
            cycle_s: self.cycle.as_secs(),
            period_ms: u64::try_from(period.as_millis()).unwrap_or(u64::MAX).max(1),
            done_bytes,
            total_bytes,
            rate_bytes,
            ..state
        });
    }

    /// The rate of the round, or a higher one until what was due at the start of this process has been read.
    fn present_rate(&self) -> u64 {
        let ScrubState { done_bytes, rate_bytes, .. } = self.store.0.scrub.get();
        let is_behind = done_bytes < bytes_in(self.round.inherited_age(&self.store), rate_bytes);
        if is_behind { (2 * rate_bytes).clamp(CATCH_UP_RATE_MIN, RATE_MAX) } else { rate_bytes }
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
            let step = step_bytes(self.present_rate()).min(len - at);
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
        let mut owed = bytes.saturating_sub(bytes_in(reading, self.present_rate()));
        while owed > 0 && !self.store.is_failed() {
            let rate = self.present_rate().max(1);
            let throttle = Duration::from_nanos(owed.saturating_mul(1_000_000_000) / rate);
            let slice = self.interval().min(SLEEP_MAX);
            if throttle <= slice {
                self.store.0.platform.clock().sleep(throttle).await;
                return;
            }
            self.store.0.platform.clock().sleep(slice).await;
            owed = owed.saturating_sub(bytes_in(slice, rate).max(1));
            self.update_rate_if_due();
            self.save_position_if_due();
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

    #[test]
    fn round_ends_although_no_process_lives_for_as_long_as_a_shard_takes() {
        simulated(|sim| async move {
            let platform = sim.node();
            let store = open(&platform).await;
            for placement in 1..=4 {
                append(&platform, &store, placement, 1, 0, &pattern(placement, 700_000)).await.expect("append");
            }
            store.checkpoint().await.expect("checkpoint");
            sim.rot((3 << 20) + 4096 + 600_000);
            let mut has_found_rot = false;
            let mut ended_ago_ms = None;
            for _ in 0..16 {
                sim.crash();
                let platform = sim.node();
                let store = open(&platform).await;
                store.start_scrub(Duration::from_secs(600));
                platform.clock().sleep(Duration::from_secs(45)).await;
                has_found_rot |= !store.inventory(NOTHING).damaged.is_empty();
                ended_ago_ms = store.scrub_state().ended_ago_ms;
                assert!(!store.scrub_state().is_overdue);
            }
            assert!(has_found_rot && ended_ago_ms.is_some_and(|ago_ms| ago_ms < 150_000), "{ended_ago_ms:?}");
        });
    }

    #[test]
    fn round_ends_although_shards_are_written_faster_than_they_are_read() {
        simulated(|sim| async move {
            let platform = sim.node();
            let store = open(&platform).await;
            store.start_scrub(Duration::from_secs(20));
            for placement in 1..=30 {
                append(&platform, &store, placement, 1, 0, &pattern(placement, 10_000 * placement as usize))
                    .await
                    .expect("append");
                platform.clock().sleep(Duration::from_secs(1)).await;
            }
            assert_eq!(store.scrub_state().rounds, 1);
        });
    }

    #[test]
    fn round_that_gets_no_further_is_overdue() {
        simulated(|sim| async move {
            let platform = sim.node();
            let store = open(&platform).await;
            append(&platform, &store, 1, 1, 0, &pattern(1, 700_000)).await.expect("append");
            store.start_scrub(Duration::from_secs(20));
            platform.clock().sleep(Duration::from_secs(200)).await;
            assert!(!store.scrub_state().is_overdue && store.scrub_state().ended_ago_ms <= Some(21_000));
            sim.fault(platform::fault::DiskFault::ReadsHang);
            platform.clock().sleep(Duration::from_secs(200)).await;
            assert!(store.scrub_state().is_overdue, "{:?}", store.scrub_state());
        });
    }
}
