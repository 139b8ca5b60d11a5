//! Seals open chunks that their writer should no longer fill, because only sealed chunks can be moved: the session has
//! ended, a disk or shard is lost or draining, or shards are co-located without need.
//!
//! When a machine returns, the chunks from before its start that name it, or that are co-located because it was away, are sealed at
//! once. After that every store remembers the lengths of its open shards, and no single fault makes a seal wait.
//!
//! A few seals run at once, in tasks of their own, and one that succeeds begins the next. A chunk that cannot be sealed yet
//! backs off exponentially.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use platform::injected::InjectedBug;
use proto::rows::{ChunkRow, ShardRow};
use proto::service::Failure;

use super::periodic::{Periodic, RunsOn};
use crate::server::allocator::Allocator;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::periodic_checks::Check;
use crate::server::placement::planner::Pool;
use crate::server::scan::walk::{ChunkSet, Priority, Visitor, Walk};
use crate::server::seal::{RETRY_PAUSE_MAX, Sealer};

/// Seals under way at once.
const AT_ONCE: usize = 16;
/// The first pause before a failed seal is retried.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
/// How long an open chunk may have co-located shards without apparent need. Its writer may have had a reason.
const COLOCATED_MAX: Duration = Duration::from_secs(10);

pub(super) struct OrphanedChunks {
    allocator: Rc<Allocator>,
    sealer: Rc<Sealer>,
    /// Shared with the running seals, which report their result to it.
    queue: Rc<RefCell<SealQueue>>,
}

impl Periodic for OrphanedChunks {
    const NAME: &str = Check::OrphanedChunks.name();
    const RUNS_ON: RunsOn = RunsOn::ConfirmedLeader;

    fn state(&self) -> String {
        format!("{} seals running or waiting for a retry", self.queue.borrow().tried.len())
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let due = self.find(context).await?;
        context.checks.note_end(Check::OrphanedChunks, context.platform.clock().now());
        let begin = self.queue.borrow_mut().next(&due, context.platform.clock().now());
        for chunk in begin {
            let sealer = Rc::clone(&self.sealer);
            let queue = Rc::clone(&self.queue);
            let clock = context.platform.clock().clone();
            context.platform.tasks().spawn(async move {
                let mut next = Some(chunk);
                while let Some(chunk) = next.take() {
                    let sealed = sealer.seal_chunk(chunk, false).await;
                    let mut queue = queue.borrow_mut();
                    queue.ended(chunk, sealed.is_ok(), clock.now());
                    match sealed {
                        Ok(_) => next = queue.begin_one(),
                        Err(error) => queue.last_failure = Some((chunk, error.failure())),
                    }
                }
            });
        }
        let mut queue = self.queue.borrow_mut();
        queue.last_failure.take_if(|(chunk, _)| due.binary_search(chunk).is_err());
        queue.last_failure.as_ref().map_or(Ok(()), |(_, failure)| Err(MetaServerError::Failure(failure.clone())))
    }
}

impl OrphanedChunks {
    pub(super) fn new(allocator: &Rc<Allocator>, sealer: &Rc<Sealer>) -> OrphanedChunks {
        OrphanedChunks { allocator: Rc::clone(allocator), sealer: Rc::clone(sealer), queue: Rc::default() }
    }

    /// The open chunks that should be sealed, sorted.
    async fn find(&self, context: &Context) -> Result<Vec<u64>, MetaServerError> {
        let mut pool = Rc::unwrap_or_clone(self.allocator.pool()?);
        let disks = context.disks()?;
        // A writer would not be granted sick disks in exchange.
        pool.candidates.retain(|at| disks.get(&at.disk).is_some_and(|row| !context.verdicts().affects(at.disk, row)));
        let mut marks = context.liveness.borrow().placement_marks();
        marks.retain(|_, mark| *mark != u64::MAX && !context.platform.injected(InjectedBug::ReturnSealsNothing));
        let last_mark = marks.values().copied().max().unwrap_or(0);
        let working = context.disk_states()?.working;
        let search = Search {
            usable: usable_disks(context)?,
            working,
            marks,
            last_mark,
            pool,
            due: Vec::new(),
            colocated: Vec::new(),
        };
        let Search { mut due, mut colocated, .. } =
            Walk::new(context, ChunkSet::open(), search).finish(context, Priority::Background).await?;
        colocated.sort_unstable();
        due.extend(self.queue.borrow_mut().colocated_for_long(&colocated, context.platform.clock().now()));
        due.sort_unstable();
        Ok(due)
    }
}

/// The disks on which an open chunk may stay.
fn usable_disks(context: &Context) -> Result<BTreeSet<u64>, MetaServerError> {
    let now = context.platform.clock().now();
    let disks = context.disks()?;
    let liveness = context.liveness.borrow();
    let is_silent =
        |disk: u64| liveness.disk_silence(disk, now).is_some_and(|silence| silence > context.times.disk_silent * 4);
    let usable = disks.iter().filter(|(disk, row)| row.takes_shards() && !is_silent(**disk));
    Ok(usable.map(|(disk, _)| *disk).collect())
}

struct Search {
    usable: BTreeSet<u64>,
    working: BTreeSet<u64>,
    /// The last placement from before the start of each store, and the highest of these.
    marks: BTreeMap<u64, u64>,
    last_mark: u64,
    pool: Pool,
    due: Vec<u64>,
    colocated: Vec<u64>,
}

impl Visitor for Search {
    fn visit(&mut self, chunk: u64, row: &ChunkRow) {
        if row.released || row.shards.iter().any(|shard| shard.bad || !self.usable.contains(&shard.disk)) {
            self.due.push(chunk);
            return;
        }
        let is_colocated = self.pool.could_spread(row);
        let predates_start = |shard: &ShardRow| {
            self.marks.get(&shard.disk).is_some_and(|mark| shard.placement <= *mark)
                || is_colocated && shard.placement <= self.last_mark
        };
        // While other stores are still starting, a seal would drop their shards without need.
        if row.shards.iter().any(predates_start) && row.shards.iter().all(|shard| self.working.contains(&shard.disk)) {
            self.due.push(chunk);
        } else if is_colocated {
            self.colocated.push(chunk);
        }
    }
}

/// The latest attempt to seal a chunk.
#[derive(Clone, Copy, Debug)]
enum Attempt {
    Running,
    /// It failed; no retry before this time.
    BackingOff(Instant),
}

/// Round-robin order and back-off of seals. Kept in memory only.
#[derive(Default, Debug)]
struct SealQueue {
    /// The chunk started last; the next round continues after it.
    last: u64,
    /// The due chunks of the last round that have not been begun.
    waiting: VecDeque<u64>,
    tried: BTreeMap<u64, Attempt>,
    /// The latest back-off of each chunk.
    pauses: BTreeMap<u64, Duration>,
    /// Since when a chunk has had needlessly co-located shards.
    colocated: BTreeMap<u64, Instant>,
    /// The chunk whose seal has failed last, and why. The worker reports it for as long as the chunk is open.
    last_failure: Option<(u64, Failure)>,
}

impl SealQueue {
    /// Chooses the seals to start now from the sorted chunks that are `due`.
    fn next(&mut self, due: &[u64], now: Instant) -> Vec<u64> {
        self.tried.retain(|_, tried| match tried {
            Attempt::Running => true,
            Attempt::BackingOff(until) => *until > now,
        });
        self.pauses.retain(|chunk, _| due.binary_search(chunk).is_ok());
        let running = self.tried.values().filter(|tried| matches!(tried, Attempt::Running)).count();
        let behind = due.partition_point(|chunk| *chunk <= self.last);
        let order = due[behind..].iter().chain(&due[..behind]);
        self.waiting = order.copied().filter(|chunk| !self.tried.contains_key(chunk)).collect();
        (running..AT_ONCE).map_while(|_| self.begin_one()).collect()
    }

    fn begin_one(&mut self) -> Option<u64> {
        self.last = self.waiting.pop_front()?;
        self.tried.insert(self.last, Attempt::Running);
        Some(self.last)
    }

    /// Which of the sorted chunks that are co-located now have been so for too long.
    fn colocated_for_long(&mut self, now_colocated: &[u64], now: Instant) -> Vec<u64> {
        self.colocated.retain(|chunk, _| now_colocated.binary_search(chunk).is_ok());
        let is_long = |chunk: &u64| {
            let since = *self.colocated.entry(*chunk).or_insert(now);
            now.saturating_since(since) >= COLOCATED_MAX
        };
        now_colocated.iter().copied().filter(is_long).collect()
    }

    fn ended(&mut self, chunk: u64, sealed: bool, now: Instant) {
        self.tried.remove(&chunk);
        if sealed {
            self.pauses.remove(&chunk);
            return;
        }
        let pause = self.pauses.get(&chunk).map_or(RETRY_PAUSE_MIN, |last| (*last * 2).min(RETRY_PAUSE_MAX));
        self.pauses.insert(chunk, pause);
        self.tried.insert(chunk, Attempt::BackingOff(now + pause));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use super::{AT_ONCE, Instant, SealQueue};

    #[test]
    fn chunks_that_cannot_be_sealed_do_not_hold_back_others() {
        let mut queue = SealQueue::default();
        let mut now = Instant(1);
        // The chunks whose seal fails immediately outnumber the concurrent seals.
        let due: Vec<u64> = (1..=4 * AT_ONCE as u64).collect();
        let stuck = |chunk: u64| chunk <= 3 * AT_ONCE as u64;
        let mut left: BTreeSet<u64> = due.iter().copied().collect();
        for _ in 0..5 {
            let open: Vec<u64> = due.iter().copied().filter(|chunk| left.contains(chunk)).collect();
            let begun = queue.next(&open, now);
            assert!(begun.len() <= AT_ONCE);
            for chunk in begun {
                queue.ended(chunk, !stuck(chunk), now);
                if !stuck(chunk) {
                    left.remove(&chunk);
                }
            }
            now = now + Duration::from_secs(1);
        }
        assert!(left.iter().all(|chunk| stuck(*chunk)), "{left:?}");
    }

    #[test]
    fn hanging_seals_are_not_begun_twice_and_stuck_ones_come_again() {
        let mut queue = SealQueue::default();
        let mut now = Instant(1);
        assert_eq!(queue.next(&[3, 5], now), [3, 5]);
        assert_eq!(queue.next(&[3, 5], now), [] as [u64; 0]);
        queue.ended(3, false, now);
        queue.ended(5, false, now);
        let mut tries = 0;
        for _ in 0..300 {
            now = now + Duration::from_secs(1);
            for chunk in queue.next(&[3, 5], now) {
                tries += 1;
                queue.ended(chunk, false, now);
            }
        }
        // At least every 30 seconds, and not every second.
        assert!((20..60).contains(&tries), "{tries}");
    }

    #[test]
    fn chunk_is_sealed_only_after_it_was_colocated_for_a_while_without_a_break() {
        let mut queue = SealQueue::default();
        let mut now = Instant(1);
        let step = Duration::from_secs(4);
        assert_eq!(queue.colocated_for_long(&[7], now), [] as [u64; 0]);
        now = now + step;
        assert_eq!(queue.colocated_for_long(&[], now), [] as [u64; 0]);
        for _ in 0..3 {
            assert_eq!(queue.colocated_for_long(&[7], now), [] as [u64; 0]);
            now = now + step;
        }
        assert_eq!(queue.colocated_for_long(&[7, 9], now), [7]);
    }
}
