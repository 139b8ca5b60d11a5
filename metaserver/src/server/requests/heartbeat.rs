//! Heartbeats of disks and sessions.

use proto::keys::{self, Counter};
use proto::plans::{Heartbeat, HeartbeatAck, WriteAdvice};
use proto::revoked_hosts::{KnownRevocations, RevokedHostsRow};
use proto::rows::CounterRow;
use types::ids::{Partition, SessionId};

use crate::apply::sessions::{self, SessionState};
use crate::apply::txn::Txn;
use crate::consensus::replica::ReplicaError;
use crate::server::context::Context;
use crate::server::error::MetaServerError;

/// An answer names at most so many chunks to release. The others follow when these are released.
const RELEASES_MAX: usize = 1024;

/// Records a heartbeat. The answer names the sender's ended sessions, its removed disks, and the sick parts.
///
/// Each list of the answer has a fixed bound, or is a part of one in the heartbeat.
pub(crate) async fn receive(context: &Context, beat: Heartbeat) -> Result<HeartbeatAck, MetaServerError> {
    if !context.replica.is_leader() {
        return Err(ReplicaError::NotLeader(context.replica.leader()).into());
    }
    let lacks_mark =
        beat.measures.iter().flat_map(|measures| &measures.disks).any(|disk| disk.placement_mark.is_none());
    // The counter is read before the disks count as alive, so that all chunks which they get from now on lie above it.
    let placement_mark = if lacks_mark { Some(placement_counter(context).await?) } else { None };
    let revoked_hosts = match beat.revocations {
        Some(known) => newer_revocations(context, known).await?,
        None => None,
    };
    let now = context.platform.clock().now();
    let term = context.replica.term();
    let table = context.disk_table()?;
    let mut verdicts = context.verdicts();
    verdicts.record(&beat, &table, now);
    let sick_parts = verdicts.for_node(&beat.node, &table, now).map(Box::new);
    // Between two heartbeats a node may report the room of disks without measuring them. It then starts no echoes.
    let starts_echoes = beat.measures.as_ref().is_some_and(|measures| measures.disks.len() >= beat.disks.len());
    let echo_targets = starts_echoes.then(|| verdicts.next_echo_targets(&beat.node, context.times.echo_bytes));
    let mut ended = Vec::new();
    let mut chunks_to_release = Vec::new();
    let removed = {
        let mut liveness = context.liveness.borrow_mut();
        liveness.begin(term, now);
        let txn = Txn::new(context.replica.store());
        for session in beat.sessions {
            match sessions::state(&txn, SessionId(session))? {
                SessionState::Live => {
                    liveness.record_session(session, now);
                    context.space.programs.borrow_mut().note_session(session, beat.known_level);
                    chunks_to_release.extend(context.space.to_release.borrow().get(&session).into_iter().flatten());
                }
                SessionState::Ended => ended.push(session),
                SessionState::NotRegistered => {}
            }
        }
        beat.starting_disks.iter().for_each(|disk| liveness.record_starting(*disk, now));
        beat.measures.iter().for_each(|measures| liveness.record_measures(&measures.disks, now));
        liveness.record_disks(beat.disks, &table.rows, now)
    };
    chunks_to_release.truncate(RELEASES_MAX);
    let has_mixed_devices = table.devices.is_some();
    let advice = WriteAdvice {
        has_mixed_devices,
        is_state_large: context.is_state_large.get(),
        is_short_of_room: context.space.is_short.get(),
        admits_compactions: true,
    };
    let redundancy = context.cluster().ok().map(|cluster| cluster.redundancy);
    Ok(HeartbeatAck {
        ended,
        term,
        removed,
        level: context.level(),
        trust: context.peers.trust(),
        advice,
        redundancy,
        sick_parts,
        placement_mark,
        echo_targets: echo_targets.unwrap_or_default(),
        chunks_to_release,
        replicas: super::contacts::replicas(context.replica.group().into_values(), &table),
        admin_addresses: Vec::new(),
        revoked_hosts,
        is_reclaiming: context.space.reclaim.borrow().chunks(now).is_some(),
    })
}

/// The list of revoked hosts, unless the sender has it. Its first list is read behind a barrier, since it admits hosts by that.
async fn newer_revocations(
    context: &Context,
    known: KnownRevocations,
) -> Result<Option<Box<RevokedHostsRow>>, MetaServerError> {
    if known.version.is_none() {
        context.replica.read_barrier().await?;
    }
    let row: RevokedHostsRow = context.row(&keys::revoked_hosts())?.unwrap_or_default();
    Ok((Some(row.version) > known.version).then(|| Box::new(row)))
}

/// The last placement that was granted before this call.
async fn placement_counter(context: &Context) -> Result<u64, MetaServerError> {
    context.replica.read_barrier().await?;
    let key = keys::counter(Partition(0), Counter::Placement);
    Ok(Txn::new(context.replica.store()).get::<CounterRow>(&key)?.map_or(0, |row| row.last))
}
