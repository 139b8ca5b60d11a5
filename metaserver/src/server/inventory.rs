//! Compares the shards that a disk holds with those that the metadata places on it, one page at a time.
//!
//! ```text
//! read barrier -> a page of the disk's chunks -> ask the store -> differences -> read barrier -> confirm them
//! ```
//!
//! Nothing is changed here: `bixi fsck` reports the differences, and `maintenance::inventory_check` acts on them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use proto::chunk::{HeldShard, Inventory, InventoryPage, ScrubState, ShardName};
use proto::keys;
use proto::plans::{CheckDisk, Difference, DiskChecked, difference};
use proto::rows::{ChunkRow, ChunkState, DiskRow, ShardRow};
use proto::service::{Answer, Request, class, code};
use types::ids::{ChunkId, DiskId};

use super::context::{Context, address_of};
use super::error::MetaServerError;
use super::scan::walk::{ChunkSet, Priority, Walk};
use crate::apply::chunks::{given_out, is_named};
use crate::apply::txn::Txn;
use crate::consensus::replica::ReplicaError;

/// Pause before `bixi fsck` checks a page with differences a second time.
const RECHECK_PAUSE: Duration = Duration::from_secs(1);
/// Chunks of a disk compared at once.
const PAGE: usize = 500;
/// How long a store may take to answer.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The latest results for one disk, as listed for operators.
#[derive(Clone, Copy, Default)]
pub(crate) struct Findings {
    pub scrub: ScrubState,
    pub piece_bytes_per_s: Option<u64>,
    /// Shards on the disk that no chunk references.
    pub unknown_shards: u64,
}

/// What the comparison of one page has found.
pub(crate) struct CheckedPage {
    pub checked: DiskChecked,
    /// Shards that are marked absent, and that the disk holds with all their bytes.
    pub returned: Vec<ShardName>,
}

pub(crate) struct InventoryChecker {
    context: Rc<Context>,
    findings: RefCell<BTreeMap<u64, Findings>>,
    /// Disks that have registered again since the last round. They may have lost data, so they are checked at once.
    restarted: RefCell<BTreeSet<u64>>,
}

impl InventoryChecker {
    pub(crate) fn new(context: &Rc<Context>) -> InventoryChecker {
        InventoryChecker { context: Rc::clone(context), findings: RefCell::default(), restarted: RefCell::default() }
    }

    pub(crate) fn findings(&self, disk: u64) -> Findings {
        self.findings.borrow().get(&disk).copied().unwrap_or_default()
    }

    pub(crate) fn set_unknown_shards(&self, disk: u64, count: u64) {
        self.findings.borrow_mut().entry(disk).or_default().unknown_shards = count;
    }

    pub(crate) fn retain_findings(&self, keep: impl Fn(u64) -> bool) {
        self.findings.borrow_mut().retain(|disk, _| keep(*disk));
    }

    pub(crate) fn note_restart(&self, disk: u64) {
        self.restarted.borrow_mut().insert(disk);
    }

    pub(crate) fn take_restarted(&self) -> BTreeSet<u64> {
        self.restarted.take()
    }

    /// Compares one page of a disk for `bixi fsck`. Changes nothing.
    pub(crate) async fn check_disk(&self, ask: CheckDisk) -> Result<DiskChecked, MetaServerError> {
        let disks = self.context.disks()?;
        let checked = self.check_page(ask.disk, &disks, ask.after).await?.checked;
        if checked.differences.is_empty() {
            return Ok(checked);
        }
        // Operations in flight cause transient differences, so report only those seen twice.
        self.context.platform.clock().sleep(RECHECK_PAUSE).await;
        let again = self.check_page(ask.disk, &disks, ask.after).await?.checked;
        let same = |found: &Difference| {
            again.differences.iter().any(|other| other.shard == found.shard && other.kind == found.kind)
        };
        let differences = checked.differences.into_iter().filter(same).collect();
        Ok(DiskChecked { differences, ..checked })
    }

    pub(crate) async fn check_page(
        &self,
        disk: u64,
        disks: &BTreeMap<u64, DiskRow>,
        after: u64,
    ) -> Result<CheckedPage, MetaServerError> {
        self.context.replica.read_barrier().await?;
        let (chunks, upto) = self.chunks_on(disk, after).await?;
        let page = self.list_shards(disks, disk, Inventory { after, upto, ..Inventory::default() }).await?;
        let found = compare(disk, &chunks, &page.shards, page.upto);
        let mut differences = self.damaged(disk, &page)?;
        if !found.is_empty() {
            self.context.replica.read_barrier().await?;
            if !self.context.replica.is_leader() {
                return Err(ReplicaError::NotLeader(self.context.replica.leader()).into());
            }
            for found in found {
                differences.extend(self.confirmed(disk, found)?);
            }
        }
        for name in shards_where(&chunks, page.upto, |shard| shard.disk == disk && shard.bad && !shard.is_absent) {
            // Also reports damage that was found earlier, if the shard has not been replaced yet.
            if !differences.iter().any(|found| found.shard.placement == name.placement) {
                differences.push(Difference { shard: name, kind: difference::DAMAGED, have: 0, want: 0 });
            }
        }
        let expected = chunks.range(..=page.upto).flat_map(|(_, row)| &row.shards);
        let expected = expected.filter(|shard| shard.disk == disk).count() as u64;
        let differing: BTreeSet<u64> = differences.iter().map(|found| found.shard.placement).collect();
        let is_back = |shard: &ShardRow| shard.disk == disk && shard.is_absent && !differing.contains(&shard.placement);
        let returned = shards_where(&chunks, page.upto, is_back);
        Ok(CheckedPage { checked: DiskChecked { differences, upto: page.upto, expected }, returned })
    }

    /// A page of the chunks above `after` with a shard on the disk, and the highest chunk number that it covers.
    async fn chunks_on(&self, disk: u64, after: u64) -> Result<(BTreeMap<u64, ChunkRow>, u64), MetaServerError> {
        let walk = Walk::new(&self.context, ChunkSet::on_disks([disk]).above(after), BTreeMap::new());
        let walk = walk.with_page_rows(PAGE).page(&self.context, Priority::Urgent).await?;
        let upto = walk.covered_upto();
        Ok((walk.visitor, upto))
    }

    /// Checks a difference against the current state, after the store has answered. `None` if it no longer exists.
    fn confirmed(&self, disk: u64, found: Difference) -> Result<Option<Difference>, MetaServerError> {
        let txn = Txn::new(self.context.replica.store());
        if found.kind == difference::UNKNOWN {
            if is_named(&txn, disk, &found.shard)? {
                return Ok(None);
            }
            let kind = if given_out(&txn, &found.shard)? { difference::UNKNOWN } else { difference::ALIEN };
            return Ok(Some(Difference { kind, ..found }));
        }
        let row = txn.get::<ChunkRow>(&keys::chunk(ChunkId(found.shard.chunk)))?;
        let here = row.iter().flat_map(|row| &row.shards).find(|shard| shard.placement == found.shard.placement);
        Ok(here.filter(|shard| shard.disk == disk).map(|_| found))
    }

    /// The shards that a store reports as damaged and that a chunk still references.
    pub(crate) fn damaged(&self, disk: u64, page: &InventoryPage) -> Result<Vec<Difference>, MetaServerError> {
        let mut out = Vec::new();
        for name in &page.damaged {
            if self.shard_row(disk, name)?.is_some() {
                out.push(Difference { shard: *name, kind: difference::DAMAGED, have: 0, want: 0 });
            }
        }
        Ok(out)
    }

    pub(crate) fn is_marked(&self, disk: u64, name: &ShardName) -> Result<bool, MetaServerError> {
        Ok(self.shard_row(disk, name)?.is_none_or(|shard| shard.bad && !shard.is_absent))
    }

    fn shard_row(&self, disk: u64, name: &ShardName) -> Result<Option<ShardRow>, MetaServerError> {
        let row = self.context.chunk(name.chunk)?;
        let named = |shard: &&ShardRow| shard.placement == name.placement && shard.disk == disk;
        Ok(row.and_then(|row| row.shards.iter().find(named).copied()))
    }

    /// Asks a disk what it holds.
    pub(crate) async fn list_shards(
        &self,
        disks: &BTreeMap<u64, DiskRow>,
        disk: u64,
        ask: Inventory,
    ) -> Result<InventoryPage, MetaServerError> {
        let Some((address, store)) = address_of(disks, disk) else {
            return Err(MetaServerError::new(class::GIVE_UP, code::OTHER, format!("no disk {}", DiskId(disk))));
        };
        let id = self.context.peers.new_request();
        let ask = Inventory { repair_share: self.context.cluster()?.repair_share, ..ask };
        let called = self.context.peers.call(&address, store, id, Request::Inventory(ask), Bytes::new(), TIMEOUT).await;
        let page = match called.map(|reply| reply.answer) {
            Ok(Answer::InventoryPage(page)) => page,
            Ok(_) => return Err(MetaServerError::new(class::RETRY, code::OTHER, "a store answered something else")),
            Err(error) => {
                let text = format!("disk {} does not answer: {error}", DiskId(disk));
                return Err(MetaServerError::new(class::RETRY, code::OTHER, text));
            }
        };
        if let Some(findings) = self.findings.borrow_mut().get_mut(&disk) {
            findings.scrub = page.scrub;
            findings.piece_bytes_per_s = page.piece_bytes_per_s;
        }
        Ok(page)
    }
}

/// Compares a page: `chunks` are all that should have a shard on `disk` up to `upto`.
fn compare(disk: u64, chunks: &BTreeMap<u64, ChunkRow>, held: &[HeldShard], upto: u64) -> Vec<Difference> {
    let mut out = Vec::new();
    let by_placement: BTreeMap<u64, &HeldShard> = held.iter().map(|shard| (shard.name.placement, shard)).collect();
    for (chunk, row) in chunks.range(..=upto) {
        for shard in row.shards.iter().filter(|shard| shard.disk == disk) {
            let want = bytes_due(row);
            let have = by_placement.get(&shard.placement).map(|held| held.len);
            if want == 0 || have.is_some_and(|have| have >= want) {
                continue;
            }
            let name = ShardName { placement: shard.placement, chunk: *chunk, index: shard.index };
            let kind = if have.is_none() { difference::MISSING } else { difference::SHORT };
            out.push(Difference { shard: name, kind, have: have.unwrap_or(0), want });
        }
    }
    for shard in held {
        let row = chunks.get(&shard.name.chunk);
        let pending = row.and_then(|row| row.pending_move.as_ref()).map_or(&[][..], |pending| &pending.shards);
        let named = row.map_or(&[][..], |row| &row.shards).iter().chain(pending);
        if !named.into_iter().any(|named| named.placement == shard.name.placement && named.disk == disk) {
            out.push(Difference { shard: shard.name, kind: difference::UNKNOWN, have: shard.len, want: 0 });
        }
    }
    out
}

fn shards_where(chunks: &BTreeMap<u64, ChunkRow>, upto: u64, is_wanted: impl Fn(&ShardRow) -> bool) -> Vec<ShardName> {
    let rows = chunks.range(..=upto);
    let shards = rows.flat_map(|(chunk, row)| row.shards.iter().map(move |shard| (*chunk, shard)));
    let wanted = shards.filter(|(_, shard)| is_wanted(shard));
    wanted.map(|(chunk, shard)| ShardName { placement: shard.placement, chunk, index: shard.index }).collect()
}

/// Bytes that every shard of the chunk must hold: all of it when sealed, what was committed while
/// it is open (each append was acknowledged by every shard).
fn bytes_due(row: &ChunkRow) -> u64 {
    match (row.state(), row.redundancy.policy()) {
        (ChunkState::Sealed, _) => row.sealed_len,
        (_, Some(policy)) => row.committed_len / policy.needed() as u64,
        (_, None) => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proto::chunk::{HeldShard, ShardName};
    use proto::plans::difference::{MISSING, SHORT, UNKNOWN};
    use proto::rows::{ChunkRow, ChunkState, MoveRow, ShardRow};
    use types::redundancy::Redundancy;

    use super::compare;

    fn row(state: ChunkState, sealed_len: u64, committed_len: u64, placement: u64) -> ChunkRow {
        ChunkRow {
            redundancy: Redundancy::Copies(2).into(),
            state: state.into(),
            sealed_len,
            committed_len,
            shards: vec![
                ShardRow { index: 0, placement, disk: 1, ..ShardRow::default() },
                ShardRow { index: 1, placement: placement + 1, disk: 2, ..ShardRow::default() },
            ],
            ..ChunkRow::default()
        }
    }

    fn held(chunk: u64, placement: u64, len: u64) -> HeldShard {
        HeldShard { name: ShardName { placement, chunk, index: 0 }, len }
    }

    #[test]
    fn comparison_finds_missing_short_and_unknown_shards_and_nothing_else() {
        let sealed = |placement| row(ChunkState::Sealed, 100, 100, placement);
        let open = |committed, placement| row(ChunkState::Open, 0, committed, placement);
        let moving = ChunkRow {
            pending_move: Some(MoveRow {
                id: 1,
                shards: vec![ShardRow { index: 1, placement: 99, disk: 1, ..ShardRow::default() }],
                ..MoveRow::default()
            }),
            ..sealed(60)
        };
        let chunks: BTreeMap<u64, ChunkRow> = [
            (1, sealed(10)),
            (2, sealed(20)),
            (3, sealed(30)),
            (4, open(0, 40)),
            (5, open(50, 50)),
            (6, moving),
            (9, sealed(90)),
        ]
        .into();
        let held =
            [held(1, 10, 100), held(2, 20, 99), held(5, 50, 49), held(6, 60, 130), held(6, 99, 7), held(7, 70, 5)];
        let found: Vec<(u64, u32)> =
            compare(1, &chunks, &held, 8).iter().map(|found| (found.shard.placement, found.kind)).collect();
        assert_eq!(found, [(20, SHORT), (30, MISSING), (50, SHORT), (70, UNKNOWN)]);
    }
}
