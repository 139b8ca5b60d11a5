//! Tries the disks and replicas that would remain after a stop or a removal. An answer from memory proves nothing about a
//! disk, so each must flush a write.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use proto::chunk::Inventory;
use proto::meta::Deleted;
use proto::operations::Body;
use proto::plans::MetaState;
use proto::rows::{ChunkRow, DiskRow, ShardRow};
use proto::service::{Request, code};
use proto::verdict::Probe;
use rpc::call::CallError;

use crate::server::context::{Context, address_of};
use crate::server::error::MetaServerError;
use crate::server::scan::walk::{ChunkSet, Priority, Visitor, Walk};

/// How long a disk or a replica may take to flush.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(1200);
const FLUSH_POLL: Duration = Duration::from_millis(5);
/// A voter that runs answers a leader within this time.
const VOTER_PATIENCE: Duration = Duration::from_secs(2);
/// Disks that are probed at once.
const DISKS_AT_ONCE: usize = 64;

/// The voters that have sent a message recently, without those whose disk hangs.
pub(super) fn answering_voters(context: &Context) -> Vec<u64> {
    let hanging = replicas_on(context, |disk| context.liveness.borrow().is_hanging(disk));
    context.replica.answering().into_iter().filter(|id| !hanging.contains(id)).collect()
}

/// The voters that a new or woken leader has had no time to hear, without those whose disk is known to be silent.
pub(super) fn awaited_voters(context: &Context) -> Vec<u64> {
    let now = context.platform.clock().now();
    let liveness = context.liveness_of_term();
    if liveness.listening_for(now) >= VOTER_PATIENCE {
        return Vec::new();
    }
    let silent = replicas_on(context, |disk| liveness.is_silent(disk, now, context.times.disk_silent));
    let answering = context.replica.answering();
    context.replica.voters().into_iter().filter(|id| !answering.contains(id) && !silent.contains(id)).collect()
}

/// The replicas in the directories of some disks.
pub(super) fn replicas_on(context: &Context, is_meant: impl Fn(u64) -> bool) -> BTreeSet<u64> {
    let disks = context.disks().unwrap_or_default();
    let is_there = |address: &String| disks.iter().any(|(disk, row)| row.replica == *address && is_meant(*disk));
    context.replica.members().into_iter().filter(|(_, address)| is_there(address)).map(|(id, _)| id).collect()
}

/// Commits a command that changes nothing, and returns the replicas that have flushed it, of those that have told their state.
pub(super) async fn flushing_replicas(
    context: &Context,
    states: &BTreeMap<u64, Option<MetaState>>,
) -> Result<BTreeSet<u64>, MetaServerError> {
    let clock = context.platform.clock();
    let hanging = replicas_on(context, |disk| context.liveness.borrow().is_hanging(disk));
    let takes_part = |id: &u64| states[id].as_ref().is_some_and(|state| !state.is_recovering) && !hanging.contains(id);
    let asked: Vec<u64> = states.keys().copied().filter(takes_part).collect();
    context.propose_own(Body::Deleted(Deleted::default())).await?;
    let index = context.replica.applied();
    let deadline = clock.now() + FLUSH_TIMEOUT;
    let has_flushed = |id: &u64| context.replica.matched(*id) >= index;
    while !asked.iter().all(has_flushed) && clock.now() < deadline {
        clock.sleep(FLUSH_POLL).await;
    }
    Ok(asked.into_iter().filter(has_flushed).collect())
}

/// Probes disks and returns those that do not answer. Heartbeats do not yet show a disk that has just died or begun to hang.
pub(super) async fn silent_among(
    context: &Context,
    disks: &BTreeMap<u64, DiskRow>,
    asked: &BTreeSet<u64>,
) -> BTreeSet<u64> {
    let probes = stream::iter(asked.iter().copied())
        .map(|disk| async move { (!flushes(context, disks, disk).await).then_some(disk) });
    probes.buffer_unordered(DISKS_AT_ONCE).filter_map(std::future::ready).collect().await
}

async fn flushes(context: &Context, disks: &BTreeMap<u64, DiskRow>, disk: u64) -> bool {
    let Some((address, store)) = address_of(disks, disk) else { return false };
    let peers = &context.peers;
    let call = |request| peers.call(&address, store, peers.new_request(), request, Bytes::new(), FLUSH_TIMEOUT);
    match call(Request::Probe(Probe {})).await {
        // An older node knows no probes, and can only show that it runs.
        Err(CallError::Refused(failure)) if failure.code == code::BAD_REQUEST => {
            call(Request::Inventory(Inventory { after: u64::MAX - 1, upto: u64::MAX, ..Inventory::default() }))
                .await
                .is_ok()
        }
        answer => answer.is_ok(),
    }
}

/// Counts the open chunks whose seal could wait without the `leaving` disks, because too many of their shards on `remaining`
/// ones are older than the starts of those stores.
pub(super) async fn count_waiting_seals(
    context: &Context,
    leaving: BTreeSet<u64>,
    remaining: BTreeSet<u64>,
) -> Result<u64, MetaServerError> {
    let marks = context.liveness.borrow().placement_marks();
    let search = WaitingSeals { leaving, remaining, marks, count: 0 };
    Ok(Walk::new(context, ChunkSet::open(), search).finish(context, Priority::Urgent).await?.count)
}

struct WaitingSeals {
    leaving: BTreeSet<u64>,
    remaining: BTreeSet<u64>,
    marks: BTreeMap<u64, u64>,
    count: u64,
}

impl Visitor for WaitingSeals {
    fn visit(&mut self, _: u64, row: &ChunkRow) {
        let Some(policy) = row.redundancy.policy() else { return };
        let left = row.shards.iter().filter(|shard| self.remaining.contains(&shard.disk));
        let remembers = |shard: &&ShardRow| self.marks.get(&shard.disk).is_none_or(|mark| shard.placement > *mark);
        // The shards of a store that has restarted may lack the last append, so the others must be enough for a read. A
        // chunk with too few shards of either kind is counted as lost, not here.
        let waits = left.clone().count() >= policy.needed() && left.filter(remembers).count() < policy.needed();
        self.count += u64::from(waits && row.shards.iter().any(|shard| self.leaving.contains(&shard.disk)));
    }
}
