//! Walks over all disks, one page at a time, and acts on the differences that `inventory` finds.
//!
//! ```text
//! missing, short, damaged          marked bad in Raft, then repaired
//! marked absent, and whole         counts again
//! unknown                          quarantined in place; deleted through Raft if it is still unknown afterwards
//! foreign (never allocated here)   reported, never deleted
//! ```
//!
//! In every round each disk is also asked for the damage that its reads and its scrub have found. Quarantine timers
//! restart with each term. A *sweep* ends when every working disk has been walked to its end. Its position is stored, and a new
//! leader goes on from there: the walk over a large disk takes many hours.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use platform::injected::InjectedBug;
use proto::chunk::{Inventory, ShardName};
use proto::meta::DiskShards;
use proto::operations::Body;
use proto::plans::{DiskChecked, difference};
use proto::rows::{DiskRow, DiskState};
use types::ids::ChunkId;

use super::periodic::{Periodic, RunsOn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::inventory::{CheckedPage, InventoryChecker};
use crate::server::periodic_checks::{Check, WALK_PAUSE};
use crate::server::scheduler::repairs::Repairs;

/// Disks of which a page of chunks is compared in one round; the others only report damage. In a large cluster it is as
/// many as give each disk its turn every `ROUNDS_PER_TURN` rounds.
const COMPARED_MAX: usize = 8;
const ROUNDS_PER_TURN: usize = 64;
/// How many returned disks are checked in every round, in addition to the regular ones. Any further returned disks
/// wait.
const RETURNING_MAX: usize = 32;

pub(super) struct InventoryCheck {
    checker: Rc<InventoryChecker>,
    repairs: Rc<Repairs>,
    /// In a cell because the disks of a round are visited concurrently.
    rounds: RefCell<Rounds>,
}

impl Periodic for InventoryCheck {
    const NAME: &str = Check::Inventory.name();
    const RUNS_ON: RunsOn = RunsOn::Leader;

    fn state(&self) -> String {
        format!("watching {} disks", self.rounds.borrow().live_count)
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let now = context.platform.clock().now();
        let disks = context.disks()?;
        let usable = disks.iter().filter(|(disk, row)| row.state() == DiskState::In && context.is_healthy(**disk, now));
        let live: Vec<u64> = usable.map(|(disk, _)| *disk).collect();
        let rounds = self.rounds.get_mut();
        let term = context.replica.term();
        if rounds.term != term {
            // The stored position is known only once the earlier terms are applied.
            context.cluster_clock_ms().await?;
            let (records, _) = context.check_records()?;
            let record = records.iter().find(|record| record.name == Self::NAME);
            *rounds = Rounds { term, swept: record.map_or(0, |record| record.position), ..Rounds::default() };
        }
        rounds.disks.retain(|disk, _| disks.get(disk).is_some_and(|row| row.state() == DiskState::In));
        rounds.follow(&live);
        self.checker.retain_findings(|disk| live.binary_search(&disk).is_ok());
        for disk in self.checker.take_restarted() {
            rounds.restart_walk(disk);
        }
        let due = rounds.due(&live, now);
        let visits = live.iter().map(|disk| self.visit(context, *disk, &disks, due.contains(disk)));
        // A disk that fails holds no other up: all are visited before its error is returned.
        let visited = futures_util::future::join_all(visits).await;
        self.note_progress(context, &live)?;
        visited.into_iter().collect()
    }
}

impl InventoryCheck {
    pub(super) fn new(checker: &Rc<InventoryChecker>, repairs: &Rc<Repairs>) -> InventoryCheck {
        InventoryCheck { checker: Rc::clone(checker), repairs: Rc::clone(repairs), rounds: RefCell::default() }
    }

    fn note_progress(&mut self, context: &Context, live: &[u64]) -> Result<(), MetaServerError> {
        let rounds = self.rounds.get_mut();
        let now = context.platform.clock().now();
        context.checks.slowest_disk.set(rounds.slowest(live));
        // A sweep must not end without the disks that a new leader has not heard yet. Other findings name disks that stay away.
        let has_disks = context.disks()?.values().any(|row| row.state() == DiskState::In);
        let is_blind = live.is_empty() && has_disks || context.disk_states()?.has_pending();
        match if is_blind { Some(rounds.swept) } else { rounds.advance_sweep(live) } {
            Some(u64::MAX) => context.checks.note_end(Check::Inventory, now),
            Some(swept) => context.checks.note_advance(Check::Inventory, swept, now),
            None => {}
        }
        Ok(())
    }

    async fn visit(
        &self,
        context: &Context,
        disk: u64,
        disks: &BTreeMap<u64, DiskRow>,
        compared: bool,
    ) -> Result<(), MetaServerError> {
        let after = self.rounds.borrow().disks.get(&disk).map_or(0, |walk| walk.at);
        let CheckedPage { checked, returned } = if compared {
            self.checker.check_page(disk, disks, after).await?
        } else {
            let page =
                self.checker.list_shards(disks, disk, Inventory { after: 0, upto: 0, ..Inventory::default() }).await?;
            let checked = DiskChecked { differences: self.checker.damaged(disk, &page)?, upto: after, expected: 0 };
            CheckedPage { checked, returned: Vec::new() }
        };
        let now = context.platform.clock().now();
        let quarantine = match context.platform.injected(InjectedBug::StraysKept) {
            true => Duration::MAX,
            false => context.times.quarantine,
        };
        let mut bad = Vec::new();
        let mut expired = Vec::new();
        {
            let mut rounds = self.rounds.borrow_mut();
            let walk = rounds.disks.entry(disk).or_default();
            for found in &checked.differences {
                match found.kind {
                    difference::UNKNOWN | difference::ALIEN => {
                        let foreign = found.kind == difference::ALIEN;
                        let known = walk.unknown.entry(found.shard.placement).or_insert_with(|| {
                            tracing::warn!(
                                disk, placement = found.shard.placement, chunk = %ChunkId(found.shard.chunk), foreign,
                                "a disk holds a shard that no chunk names; it is left alone for now"
                            );
                            UnknownShard { since: now, name: found.shard }
                        });
                        if !foreign && now.saturating_since(known.since) >= quarantine {
                            expired.push(found.shard);
                        }
                    }
                    _ if self.checker.is_marked(disk, &found.shard)? => {}
                    _ => bad.push(found.shard),
                }
            }
            if compared {
                let seen =
                    |placement: &u64| checked.differences.iter().any(|found| found.shard.placement == *placement);
                let page = |chunk: u64| chunk > after && chunk <= checked.upto;
                walk.unknown.retain(|placement, unknown| !page(unknown.name.chunk) || seen(placement));
                walk.is_returning = (walk.is_returning || !returned.is_empty()) && checked.upto != u64::MAX;
                walk.note_page(checked.upto, now);
            }
            self.checker.set_unknown_shards(disk, walk.unknown.len() as u64);
        }
        if !returned.is_empty() {
            context.propose_own(Body::MarkPresent(DiskShards { disk, shards: returned })).await?;
            context.platform.cover("shards of a disk that has returned count again");
        }
        if !bad.is_empty() {
            tracing::warn!(disk, shards = bad.len(), "damaged or missing shards are repaired");
            context.propose_own(Body::MarkBad(DiskShards { disk, shards: bad })).await?;
            context.damage_marks.update(|count| count + 1);
            self.repairs.invalidate();
        }
        if !expired.is_empty() {
            tracing::warn!(disk, shards = expired.len(), "shards that stayed unknown are deleted");
            context.propose_own(Body::DropUnknown(DiskShards { disk, shards: expired })).await?;
        }
        Ok(())
    }
}

/// The progress of the check on one disk.
#[derive(Default)]
struct Walk {
    /// Chunks up to here were compared.
    at: u64,
    /// The next walk over the disk begins then.
    next: Option<Instant>,
    /// This walk has found shards that were marked absent, so the disk has returned. The walk is urgent, because until
    /// it ends the disk's other shards are being rebuilt needlessly.
    is_returning: bool,
    /// Quarantined shards, by placement.
    unknown: BTreeMap<u64, UnknownShard>,
    /// Chunks up to here were compared in the present sweep.
    swept: u64,
    /// A page was compared since the sweep last got further.
    has_advanced: bool,
    /// The chunks before `at` are not known to be sound, so the next walk follows at once.
    skips_pause: bool,
}

impl Walk {
    fn note_page(&mut self, upto: u64, now: Instant) {
        if self.at <= self.swept {
            self.swept = self.swept.max(upto);
        }
        self.has_advanced = true;
        let is_at_end = upto == u64::MAX;
        self.at = if is_at_end { 0 } else { upto };
        self.next = (is_at_end && !std::mem::take(&mut self.skips_pause)).then(|| now + WALK_PAUSE);
    }

    /// All chunks are compared again. The walk keeps its place, or frequent restarts would keep it from the last ones.
    fn restart(&mut self) {
        self.next = None;
        self.skips_pause = self.at != 0;
    }
}

struct UnknownShard {
    since: Instant,
    name: ShardName,
}

/// The progress of the check on all disks.
#[derive(Default)]
struct Rounds {
    term: u64,
    disks: BTreeMap<u64, Walk>,
    /// The disk whose chunks were compared last.
    last: u64,
    /// Chunks up to here were compared on all working disks in the present sweep.
    swept: u64,
    live_count: usize,
}

impl Rounds {
    /// Restarts the walk over a disk whose process has restarted, because it may have come back with stale data.
    fn restart_walk(&mut self, disk: u64) {
        if let Some(walk) = self.disks.get_mut(&disk) {
            walk.restart();
        }
    }

    /// Begins the walks of new disks where the sweep is. Of a disk that is away, only the place is kept.
    fn follow(&mut self, live: &[u64]) {
        let swept = self.swept;
        self.live_count = live.len();
        for (_, walk) in self.disks.iter_mut().filter(|(disk, _)| live.binary_search(disk).is_err()) {
            *walk = Walk { at: walk.at, swept: walk.swept, ..Walk::default() };
            walk.restart();
        }
        for disk in live {
            self.disks.entry(*disk).or_insert_with(|| Walk {
                at: swept,
                swept,
                skips_pause: swept != 0,
                ..Walk::default()
            });
        }
    }

    /// The sweep's new position, once every disk has got further; `u64::MAX` at its end, after which the next one begins.
    fn advance_sweep(&mut self, live: &[u64]) -> Option<u64> {
        let walks = || live.iter().filter_map(|disk| self.disks.get(disk));
        if walks().any(|walk| !walk.has_advanced && walk.swept != u64::MAX) {
            return None;
        }
        let swept = walks().map(|walk| walk.swept).min().unwrap_or(u64::MAX);
        let has_ended = swept == u64::MAX;
        self.swept = if has_ended { 0 } else { swept };
        for walk in self.disks.values_mut() {
            walk.has_advanced = false;
            walk.swept = if has_ended { 0 } else { walk.swept };
        }
        Some(swept)
    }

    /// The disk for which the sweep waits.
    fn slowest(&self, live: &[u64]) -> Option<u64> {
        let progress = |walk: &Walk| (walk.has_advanced || walk.swept == u64::MAX, walk.swept);
        live.iter().copied().min_by_key(|disk| self.disks.get(disk).map(progress))
    }

    /// The disks to compare in this round, chosen round-robin. Those that have returned do not wait for their turn.
    fn due(&mut self, live: &[u64], now: Instant) -> Vec<u64> {
        let ready = |disk: &&u64| self.disks.get(disk).and_then(|walk| walk.next).is_none_or(|next| next <= now);
        let behind = live.partition_point(|disk| *disk <= self.last);
        let order = live[behind..].iter().chain(&live[..behind]);
        let mut due: Vec<u64> =
            order.filter(ready).take(COMPARED_MAX.max(live.len() / ROUNDS_PER_TURN)).copied().collect();
        if let Some(last) = due.last() {
            self.last = *last;
        }
        let returning = self.disks.iter().filter(|(disk, walk)| walk.is_returning && !due.contains(disk));
        due.extend(returning.map(|(disk, _)| *disk).take(RETURNING_MAX).collect::<Vec<_>>());
        due
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{COMPARED_MAX, Instant, Rounds, Walk};

    #[test]
    fn a_disk_that_has_returned_is_compared_in_every_round() {
        let mut rounds = Rounds::default();
        rounds.disks.insert(3, Walk { is_returning: true, ..Walk::default() });
        let live: Vec<u64> = (1..=4 * COMPARED_MAX as u64).collect();
        for _ in 0..4 {
            assert_eq!(rounds.due(&live, Instant(5)).iter().filter(|disk| **disk == 3).count(), 1);
        }
    }

    #[test]
    fn every_disk_has_its_turn() {
        let mut rounds = Rounds::default();
        let live: Vec<u64> = (1..=3 * COMPARED_MAX as u64).collect();
        let mut seen = Vec::new();
        for _ in 0..3 {
            let due = rounds.due(&live, Instant(5));
            assert_eq!(due.len(), COMPARED_MAX);
            seen.extend(due);
        }
        seen.sort_unstable();
        assert_eq!(seen, live);
        for disk in &live {
            let next = Some(Instant(5) + Duration::from_secs(9));
            rounds.disks.insert(*disk, Walk { next, ..Walk::default() });
        }
        assert!(rounds.due(&live, Instant(6)).is_empty(), "walked a moment ago");
        rounds.restart_walk(5);
        assert_eq!(rounds.due(&live, Instant(6)), [5], "its process has started again");
    }

    /// Compares one page of disk 1, which has ten. Returns the sweep's position.
    fn page(rounds: &mut Rounds) -> Option<u64> {
        rounds.follow(&[1]);
        let walk = rounds.disks.get_mut(&1).expect("a walk");
        walk.note_page(if walk.at == 9 { u64::MAX } else { walk.at + 1 }, Instant(0));
        rounds.advance_sweep(&[1])
    }

    #[test]
    fn sweep_ends_although_the_disk_restarts_or_the_leader_changes_after_every_page() {
        let interruptions: [fn(&mut Rounds); 3] = [
            |rounds| rounds.restart_walk(1),
            |rounds| rounds.follow(&[]),
            |rounds| *rounds = Rounds { swept: rounds.swept, ..Rounds::default() },
        ];
        for interrupt in interruptions {
            let mut rounds = Rounds::default();
            let last_page = (1..100).find(|_| {
                interrupt(&mut rounds);
                page(&mut rounds) == Some(u64::MAX)
            });
            assert_eq!(last_page, Some(10));
            assert_eq!(rounds.due(&[1], Instant(0)), [1], "its first chunks were compared before the interruption");
        }
    }
}
