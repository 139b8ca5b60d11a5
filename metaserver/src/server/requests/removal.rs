//! Whether disks and nodes can be removed right now: gathers which disks and replicas respond, and has
//! `removal_impact` count the consequences. Whatever cannot be verified counts as unsafe.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use proto::chunk::Inventory;
use proto::members::{AskSafety, RemoveDisk, Safety};
use proto::rows::{DiskRow, DiskState, SPACE_MIN};
use proto::service::{class, code};
use proto::{keys, level};
use types::ids::DiskId;
use types::redundancy::Redundancy;

use super::membership::BEING_REPLACED;
use super::preconditions::require_heartbeats;
use super::removal_checks::{count_waiting_seals, flushing_replicas, replicas_on, silent_among};
use super::removal_count::RemovalCount;
use super::removal_impact::{RemovalImpact, UnverifiedChunk, Votes, judge};
use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::inventory::InventoryChecker;
use crate::server::placement::disk_view::DiskView;
use crate::server::placement::liveness::Presence;
use crate::server::placement::topology::{self, Candidate};
use crate::store::FrozenState;

/// How long disks may take to report their shards of open chunks.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// Open chunks that disks are asked for at once.
const ASKED_AT_ONCE: usize = 16;
/// The most sick parts that a refusal names.
const NAMED_MAX: usize = 8;
/// The leader has sealed the open chunks of a machine this long after its return, unless something is wrong.
const RETURN_PATIENCE: Duration = Duration::from_secs(8);
/// The removal of a disk with more shards than this is refused without a proposal, since apply would have to read all
/// their chunks.
const COUNTED_BY_APPLY_MAX: usize = 2000;

/// Answers `bixi safe-to-remove`.
pub(crate) async fn safety(
    context: &Context,
    inventory: &InventoryChecker,
    count: &Rc<RemovalCount>,
    ask: AskSafety,
) -> Result<Safety, MetaServerError> {
    let replicas = context.ask_replicas().await;
    require_heartbeats(context)?;
    let flushing = flushing_replicas(context, &replicas).await?;
    // Asking took time, so confirm leadership and state again.
    context.replica.read_barrier().await?;
    require_heartbeats(context)?;
    let disks = context.disks()?;
    let unknown = |name: String| Ok(Safety { unknown: name, ..Safety::default() });
    let mut leaving: BTreeSet<u64> = ask.disks.iter().copied().collect();
    if let Some(disk) = leaving.iter().find(|disk| !disks.contains_key(disk)) {
        return unknown(format!("disk {disk}"));
    }
    let members = context.replica.members();
    let mut votes = Votes { voters: context.replica.voters().into_iter().collect(), ..Votes::default() };
    for node in &ask.nodes {
        let own = disks.iter().filter(|(_, row)| row.node == *node && !row.removed).map(|(disk, _)| *disk);
        let before = leaving.len() + votes.leaving.len();
        let named = |id: &&u64| {
            let state = replicas.get(id).and_then(Option::as_ref);
            state.is_some_and(|state| state.name == *node) || members.get(id) == Some(node)
        };
        let own_replicas: Vec<u64> = members.keys().filter(named).copied().collect();
        // A node whose disks were all removed is still known.
        let found = disks.values().any(|row| row.node == *node) || !own_replicas.is_empty();
        leaving.extend(own);
        votes.leaving.extend(own_replicas);
        if !found && before == leaving.len() + votes.leaving.len() {
            return unknown(format!("node {node}"));
        }
    }
    let beside = |address: &str| leaving.iter().any(|disk| disks.get(disk).is_some_and(|row| row.replica == address));
    votes.leaving.extend(members.iter().filter(|(_, address)| beside(address)).map(|(id, _)| *id));
    let (mut silent, mut not_counted) = sick_among_remaining(context, &disks, &leaving);
    votes.answering = &flushing - &replicas_on(context, |disk| silent.contains(&disk));
    let mut impact = count.impact_of(&leaving, &silent).await?;
    let unanswered = silent_among(context, &disks, &impact.relied).await;
    if !unanswered.is_empty() {
        not_counted.extend(unanswered.iter().map(|disk| format!("disk {disk} has not flushed a write")));
        silent.extend(unanswered);
        impact = count.impact_of(&leaving, &silent).await?;
    }
    verify_open_chunks(context, inventory, &disks, &mut impact).await;
    let mut safety = judge(&impact, &votes);
    let away = &leaving | &silent;
    if let Some(policy) = blocked_policy(context, &away)? {
        refuse(&mut safety, &format!("writes would be refused: too few disks with room would be left for {policy}"));
    }
    if safety.safe {
        refuse_if_seals_would_wait(context, &mut safety, leaving, &away).await?;
    }
    if !safety.safe {
        // The leader may have been paused since it began to count.
        require_heartbeats(context)?;
        let undecided = context.undecided_disks()?;
        let mut staying = undecided.iter().filter(|(disk, _)| !away.contains(disk));
        if let Some((disk, _)) = staying.find(|(_, presence)| **presence == Presence::Starting) {
            refuse(&mut safety, &format!("disk {disk} is still starting, and does not count yet: ask again later"));
        }
    }
    if !safety.safe && !not_counted.is_empty() {
        not_counted.truncate(NAMED_MAX);
        refuse(
            &mut safety,
            &format!("sick parts do not count as remaining ({}): see bixi status", not_counted.join(", ")),
        );
    }
    Ok(safety)
}

fn refuse(safety: &mut Safety, why: &str) {
    safety.reason = if safety.safe { why.to_owned() } else { format!("{}; {why}", safety.reason) };
    safety.safe = false;
}

/// The disks that stay but cannot be counted on, and the verdicts that say so.
fn sick_among_remaining(
    context: &Context,
    disks: &BTreeMap<u64, DiskRow>,
    leaving: &BTreeSet<u64>,
) -> (BTreeSet<u64>, Vec<String>) {
    let staying = || disks.iter().filter(|(disk, row)| row.state() == DiskState::In && !leaving.contains(disk));
    let running: BTreeSet<&str> = staying().map(|(_, row)| row.node.as_str()).collect();
    let mut sick = BTreeSet::new();
    let mut reasons = Vec::new();
    for verdict in context.verdicts().all() {
        let discounted =
            staying().filter(|(disk, row)| verdict.discounts(&row.node, **disk, |node| !running.contains(node)));
        let discounted: Vec<u64> = discounted.map(|(disk, _)| *disk).collect();
        reasons.extend((!discounted.is_empty()).then(|| verdict.to_string()));
        sick.extend(discounted);
    }
    (sick, reasons)
}

/// Just after a machine has returned, the leader is still sealing such chunks, and the caller is made to wait for that.
async fn refuse_if_seals_would_wait(
    context: &Context,
    safety: &mut Safety,
    leaving: BTreeSet<u64>,
    away: &BTreeSet<u64>,
) -> Result<(), MetaServerError> {
    let waiting = count_waiting_seals(context, leaving, &context.disk_states()?.working - away).await?;
    if waiting == 0 {
        return Ok(());
    }
    let why = format!(
        "{waiting} open chunks are from before the last start of a machine, and volumes could stall until they are sealed: \
         ask again in a minute"
    );
    let now = context.platform.clock().now();
    if context.liveness.borrow().last_start().is_some_and(|started| now < started + RETURN_PATIENCE) {
        return Err(MetaServerError::new(class::RETRY, code::OTHER, why));
    }
    refuse(safety, &why);
    Ok(())
}

/// A redundancy in use for which new chunks can be placed now, but not without these disks.
fn blocked_policy(context: &Context, without: &BTreeSet<u64>) -> Result<Option<Redundancy>, MetaServerError> {
    let cluster = context.cluster()?;
    let table = context.disk_table()?;
    let liveness = context.liveness.borrow();
    let now = context.platform.clock().now();
    let silent = context.times.disk_silent;
    let view = DiskView { table: &table, liveness: &liveness, now, silent };
    let before = view.candidates(&[], SPACE_MIN, &BTreeMap::new(), &mut || 0);
    let after: Vec<Candidate> = before.iter().filter(|candidate| !without.contains(&candidate.disk)).cloned().collect();
    let rows = std::iter::once(cluster.redundancy).chain(cluster.classes.iter().map(|class| class.redundancy));
    // Where stripes cannot be placed, writers write copies.
    let fits = |policy: Redundancy, disks: &[Candidate]| {
        topology::plan(policy, disks).is_some()
            || cluster.feature_level >= level::SICK_PARTS && topology::plan(policy.small().policy, disks).is_some()
    };
    let is_blocked = |policy: &Redundancy| fits(*policy, &before) && !fits(*policy, &after);
    Ok(rows.filter_map(|row| row.policy()).find(is_blocked))
}

/// Asks the leaving disks for their shards of unverified open chunks; an empty shard loses nothing. A disk that does
/// not answer is assumed to hold data.
async fn verify_open_chunks(
    context: &Context,
    inventory: &InventoryChecker,
    disks: &BTreeMap<u64, DiskRow>,
    impact: &mut RemovalImpact,
) {
    let clock = context.platform.clock();
    let deadline = clock.now() + ASK_TIMEOUT;
    let holds = |chunk: u64, dead: u64, disk: u64| async move {
        let ask =
            inventory.list_shards(disks, disk, Inventory { after: chunk - 1, upto: chunk, ..Inventory::default() });
        match clock.timeout(deadline.saturating_since(clock.now()), ask).await {
            Ok(Ok(page)) => page.shards.iter().any(|held| held.len > dead),
            _ => true,
        }
    };
    let unverified = std::mem::take(&mut impact.unverified);
    let asked = stream::iter(unverified).map(|open| async move {
        let answers = open.leaving.iter().map(|disk| holds(open.chunk, open.dead, *disk));
        (futures_util::future::join_all(answers).await.contains(&true), open)
    });
    let asked: Vec<(bool, UnverifiedChunk)> = asked.buffered(ASKED_AT_ONCE).collect().await;
    for (is_held, open) in asked {
        if is_held {
            impact.lose(open.chunk, 0, open.left, open.needed);
        } else {
            impact.chunks_empty += 1;
        }
    }
}

/// Checks the removal of a disk. The metadata replica in its directory stops with it, so the others must keep a quorum.
/// The caller holds `Membership::lock_removals`.
pub(crate) async fn can_remove(
    context: &Context,
    count: &Rc<RemovalCount>,
    body: &RemoveDisk,
) -> Result<(), MetaServerError> {
    can_spare_replica(context, body).await?;
    if body.lost {
        can_spare_shards(context, count, body.disk).await
    } else {
        refuse_if_last_hope(context, count, body.disk).await?;
        refuse_if_far_from_drained(context, body.disk).await
    }
}

/// Refuses to remove a given-up disk that holds shards of unreadable chunks. No chunk needed the disk when it was given
/// up, but other disks may have failed since.
async fn refuse_if_last_hope(context: &Context, count: &Rc<RemovalCount>, disk: u64) -> Result<(), MetaServerError> {
    if !context.disks()?.get(&disk).is_some_and(|row| row.may_return) {
        return Ok(());
    }
    require_heartbeats(context)?;
    let needing = count.impact_of(&BTreeSet::from([disk]), &BTreeSet::new()).await?.chunks_lost;
    if needing == 0 {
        return Ok(());
    }
    let text = format!(
        "{needing} chunks cannot be read now, and disk {disk} has shards of them; bring disks back, or give that data up with \
         bixi disk remove {disk} --lost --yes"
    );
    Err(MetaServerError::new(class::GIVE_UP, code::CONFLICT, text))
}

/// Refuses early to remove a disk that still holds many shards. `apply` would refuse too, but only after every replica
/// had read all the disk's chunks.
async fn refuse_if_far_from_drained(context: &Context, disk: u64) -> Result<(), MetaServerError> {
    let disks = context.disks()?;
    let Some(row) = disks.get(&disk).filter(|row| row.state() == DiskState::In) else { return Ok(()) };
    let read = move |state: &dyn FrozenState| {
        Txn::new(state).scan_prefix(&keys::disk_chunks(DiskId(disk)), COUNTED_BY_APPLY_MAX + 1)
    };
    let listed = context.replica.store().look_up(&context.platform, read).await?;
    if listed.len() <= COUNTED_BY_APPLY_MAX {
        return Ok(());
    }
    let what = if row.draining { "is not drained yet" } else { "is in use; drain it first" };
    let text = format!("disk {disk} {what}: it holds more than {COUNTED_BY_APPLY_MAX} shards");
    Err(MetaServerError::new(class::GIVE_UP, code::CONFLICT, text))
}

async fn can_spare_replica(context: &Context, body: &RemoveDisk) -> Result<(), MetaServerError> {
    let replicas = context.ask_replicas().await;
    let answering = flushing_replicas(context, &replicas).await?;
    // Asking took time, so confirm leadership and state again.
    context.replica.read_barrier().await?;
    let disks = context.disks()?;
    let Some(row) = disks.get(&body.disk).filter(|row| !row.replica.is_empty()) else { return Ok(()) };
    let group = context.replica.group();
    let voters: BTreeSet<u64> = context.replica.voters().into_iter().collect();
    let beside = |of: &dyn Fn(&DiskRow) -> bool| -> BTreeSet<u64> {
        let holds = |address: &String| disks.values().any(|row| row.replica == *address && of(row));
        let held = group.iter().filter(|(id, address)| voters.contains(id) && holds(address));
        held.map(|(id, _)| *id).collect()
    };
    let own = beside(&|other| other.replica == row.replica);
    if own.is_empty() {
        return Ok(());
    }
    if context.replica.is_changing() {
        return Err(MetaServerError::new(class::RETRY, code::OTHER, "a replica of the metadata is coming or leaving"));
    }
    // Replicas of disks that were removed a moment ago stop as well.
    let before = beside(&|other| other.removed);
    let votes = Votes { voters, answering, leaving: own.union(&before).copied().collect() };
    if votes.left() >= votes.majority() {
        return Ok(());
    }
    if !before.is_subset(&own) {
        return Err(MetaServerError::new(class::RETRY, code::OTHER, BEING_REPLACED));
    }
    if replicas.values().flatten().any(|state| state.is_recovering) {
        return Err(MetaServerError::new(class::RETRY, code::OTHER, "a replica of the metadata is catching up"));
    }
    // The disk's process moves the last replica to another of its directories.
    let can_host_replica =
        |other: &DiskRow| other.address == row.address && other.state() == DiskState::In && !other.draining;
    if row.draining && votes.voters.len() < 3 && disks.values().any(can_host_replica) {
        let text = "the metadata's replica in its directory is still moving to another one";
        return Err(MetaServerError::new(class::RETRY, code::OTHER, text));
    }
    let text = format!(
        "the directory of disk {} holds a replica of the metadata that cannot be spared: {} of {} would answer, {} are \
             needed; if it is the only one, bixi disk replace {} DIR has it move to another directory",
        body.disk,
        votes.left(),
        votes.voters.len(),
        votes.majority(),
        body.disk
    );
    Err(MetaServerError::new(class::GIVE_UP, code::CONFLICT, text))
}

/// Refuses to declare a healthy disk lost if it holds the only copy of data: the operator may have mistyped its number.
async fn can_spare_shards(context: &Context, count: &Rc<RemovalCount>, disk: u64) -> Result<(), MetaServerError> {
    require_heartbeats(context)?;
    let now = context.platform.clock().now();
    let is_in = context.disks()?.get(&disk).is_some_and(|row| row.state() == DiskState::In);
    let answers = {
        let liveness = context.liveness.borrow();
        liveness.disk(disk, now, context.times.disk_silent).is_some_and(|heard| !heard.failed)
    };
    if !is_in || !answers {
        return Ok(());
    }
    // An open chunk that is empty now may be written to, and be named by a commit, before the disk is gone.
    let impact = count.impact_of(&BTreeSet::from([disk]), &BTreeSet::new()).await?;
    let given_up = impact.chunks_lost - impact.chunks_damaged + impact.unverified.len() as u64;
    if given_up == 0 {
        return Ok(());
    }
    let text = format!(
        "disk {disk} answers, and {given_up} chunks could not be read without it: bixi disk drain {disk} moves them"
    );
    Err(MetaServerError::new(class::GIVE_UP, code::CONFLICT, text))
}
