//! Walks over all disks, one page at a time, and acts on the differences that `inventory` finds.
//!
//! ```text
//! missing, short, damaged          marked bad in Raft, then repaired
//! marked absent, and whole         counts again
//! unknown                          quarantined in place; deleted through Raft if it is still unknown afterwards
//! foreign (never allocated here)   reported, never deleted
//! ```
//!
//! In every round each disk is also asked for the damage that its reads and its scrub have found. Positions and
//! quarantine timers are in memory and restart with each term.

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
use crate::server::scheduler::repairs::Repairs;

/// Disks of which a page of chunks is compared in one round; the others only report damage. In a large cluster it is as
/// many as give each disk its turn every `ROUNDS_PER_TURN` rounds.
const COMPARED_MAX: usize = 8;
const ROUNDS_PER_TURN: usize = 64;
/// How many returned disks are checked in every round, in addition to the regular ones. Any further returned disks
/// wait.
const RETURNING_MAX: usize = 32;
/// Pause between two walks over the same disk.
const WALK_PAUSE: Duration = Duration::from_secs(30);

pub(super) struct InventoryCheck {
    checker: Rc<InventoryChecker>,
    repairs: Rc<Repairs>,
    /// In a cell because the disks of a round are visited concurrently.
    rounds: RefCell<Rounds>,
}

impl Periodic for InventoryCheck {
    const NAME: &str = "inventory-check";
    const RUNS_ON: RunsOn = RunsOn::Leader;

    fn state(&self) -> String {
        format!("watching {} disks", self.rounds.borrow().disks.len())
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let now = context.platform.clock().now();
        let disks = context.disks()?;
        let usable = disks.iter().filter(|(disk, row)| row.state() == DiskState::In && context.is_healthy(**disk, now));
        let live: Vec<u64> = usable.map(|(disk, _)| *disk).collect();
        let rounds = self.rounds.get_mut();
        let term = context.replica.term();
        if rounds.term != term {
            *rounds = Rounds { term, ..Rounds::default() };
        }
        rounds.disks.retain(|disk, _| live.binary_search(disk).is_ok());
        self.checker.retain_findings(|disk| rounds.disks.contains_key(&disk));
        for disk in self.checker.take_restarted() {
            rounds.restart_walk(disk);
        }
        let due = rounds.due(&live, now);
        let visits = live.iter().map(|disk| self.visit(context, *disk, &disks, due.contains(disk)));
        // A disk that fails holds no other up: all are visited before its error is returned.
        futures_util::future::join_all(visits).await.into_iter().collect()
    }
}

impl InventoryCheck {
    pub(super) fn new(checker: &Rc<InventoryChecker>, repairs: &Rc<Repairs>) -> InventoryCheck {
        InventoryCheck { checker: Rc::clone(checker), repairs: Rc::clone(repairs), rounds: RefCell::default() }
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
                walk.at = checked.upto;
                walk.next = None;
                walk.is_returning = (walk.is_returning || !returned.is_empty()) && checked.upto != u64::MAX;
                if checked.upto == u64::MAX {
                    (walk.at, walk.next) = (0, Some(now + WALK_PAUSE));
                }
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
}

impl Rounds {
    /// Restarts the walk over a disk whose process has restarted, because it may have come back with stale data.
    fn restart_walk(&mut self, disk: u64) {
        if let Some(walk) = self.disks.get_mut(&disk) {
            (walk.at, walk.next) = (0, None);
        }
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
}
