//! Checks of operators' commands that depend on which disks and replicas are alive, which `apply` cannot know.

use proto::class::SetClass;
use proto::level;
use proto::members::{DrainDisks, SetRedundancy};
use proto::rows::DiskState;
use proto::service::{class, code};
use types::redundancy::Redundancy;

use crate::consensus::replica::ReplicaError;
use crate::server::allocator::Allocator;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::placement::liveness::Presence;
use crate::server::placement::topology;
use crate::server::placement::topology::Candidate;

/// Every replica and every disk's node must know a feature level before it is raised, or it would be shut out.
pub(crate) async fn can_raise_level(context: &Context, wanted: u64) -> Result<(), MetaServerError> {
    let conflict = |text: String| Err(MetaServerError::new(class::GIVE_UP, code::CONFLICT, text));
    if wanted > context.known_level {
        return conflict(format!("this version knows feature levels up to {}", context.known_level));
    }
    for (id, state) in context.ask_replicas().await {
        let known = state.as_ref().map(|state| state.level.max(level::FIRST));
        if known.is_none_or(|known| known < wanted) {
            let name = state.map_or_else(|| format!("{id:x}"), |state| state.name);
            return conflict(format!("metaserver replica {name} is silent or of an older version"));
        }
    }
    require_heartbeats(context)?;
    let now = context.platform.clock().now();
    let liveness = context.liveness.borrow();
    for (disk, row) in context.disks()?.iter().filter(|(_, row)| row.state() == DiskState::In) {
        let heard = liveness.disk(*disk, now, context.times.disk_silent);
        if heard.is_none_or(|heard| heard.level.max(level::FIRST) < wanted) {
            return conflict(format!("disk {disk} of {} is silent or of an older version", row.node));
        }
    }
    Ok(())
}

/// The disks must be enough for a redundancy.
pub(crate) fn can_set_redundancy(
    context: &Context,
    allocator: &Allocator,
    body: &SetRedundancy,
) -> Result<(), MetaServerError> {
    let Some(policy) = body.redundancy.policy() else { return Ok(()) };
    require_heartbeats(context)?;
    let disks = allocator.candidates(&[])?;
    // Copies need a separate disk each, since a second copy on one disk is useless. An erasure-coded chunk may have two
    // shards on a disk and still survive its loss.
    let copies = if let Redundancy::Copies(copies) = policy { usize::from(copies) } else { 0 };
    if copies > disks.len() || topology::plan(policy, &disks).is_none() {
        let text =
            format!("the {} disks that can be written now are too few for {policy}; add some first", disks.len());
        return Err(MetaServerError::new(class::GIVE_UP, code::CONFLICT, text));
    }
    Ok(())
}

/// The disks of the device class that a storage class names must be enough for it, or its chunks would go elsewhere.
pub(crate) fn can_set_class(context: &Context, allocator: &Allocator, body: &SetClass) -> Result<(), MetaServerError> {
    let Some(redundancy) = body.redundancy else { return Ok(()) };
    can_set_redundancy(context, allocator, &SetRedundancy { redundancy })?;
    let (Some(policy), Some(name)) = (redundancy.policy(), body.device().name()) else { return Ok(()) };
    // Among disks of one class there is nothing to choose.
    let Some(devices) = context.disk_table()?.devices else { return Ok(()) };
    let candidates = allocator.candidates(&[])?;
    let is_fit = |disk: u64| devices.class_of(disk) == body.device();
    if topology::plan_on_devices(is_fit, policy, &candidates).is_some() {
        return Ok(());
    }
    let count = candidates.iter().filter(|at| is_fit(at.disk)).count();
    let text = format!(
        "the {count} disks of class {name} cannot spread {policy} as widely as all disks do; add some, or correct their \
         class with `bixi disk set`"
    );
    Err(MetaServerError::new(class::GIVE_UP, code::CONFLICT, text))
}

/// Draining must leave disks to write on.
pub(crate) fn can_drain(context: &Context, allocator: &Allocator, body: &DrainDisks) -> Result<(), MetaServerError> {
    let Some(policy) = context.cluster()?.redundancy.policy() else { return Ok(()) };
    require_heartbeats(context)?;
    if !body.draining {
        return Ok(());
    }
    // Check both the disks that are alive now and all disks: a silent disk may come back, but a drained one stays
    // drained.
    let now = (allocator.candidates(&[])?, allocator.candidates(&body.disks)?);
    let later = (remaining_disks(context, &[])?, remaining_disks(context, &body.disks)?);
    for (before, left) in [now, later] {
        if topology::plan(policy, &before).is_some() && topology::plan(policy, &left).is_none() {
            let text = format!("the {} disks that would be left are too few for {policy}; add one first", left.len());
            return Err(MetaServerError::new(class::GIVE_UP, code::CONFLICT, text));
        }
    }
    Ok(())
}

/// Fails until this leader has had time to receive a heartbeat from every disk.
pub(crate) fn require_heartbeats(context: &Context) -> Result<(), MetaServerError> {
    if !context.replica.is_leader() {
        return Err(ReplicaError::NotLeader(context.replica.leader()).into());
    }
    if context.undecided_disks()?.values().any(|presence| *presence == Presence::Awaited) {
        return Err(MetaServerError::disks_not_heard());
    }
    Ok(())
}

/// The disks that take new shards when they answer and have room.
fn remaining_disks(context: &Context, without: &[u64]) -> Result<Vec<Candidate>, MetaServerError> {
    let disks = context.disks()?;
    let stays = disks.iter().filter(|(disk, row)| row.takes_shards() && !without.contains(disk));
    Ok(stays.map(|(disk, row)| Candidate { disk: *disk, domain: row.domain.clone(), weight: 0, draw: 0 }).collect())
}
