//! Heartbeats of disks and sessions.

use proto::plans::{Heartbeat, HeartbeatAck, WriteAdvice};
use types::ids::SessionId;

use crate::apply::sessions::{self, SessionState};
use crate::apply::txn::Txn;
use crate::consensus::replica::ReplicaError;
use crate::server::context::Context;
use crate::server::error::MetaServerError;

/// Records a heartbeat. The answer names the sender's ended sessions and removed disks.
pub(crate) async fn receive(context: &Context, beat: Heartbeat) -> Result<HeartbeatAck, MetaServerError> {
    if !context.replica.is_leader() {
        return Err(ReplicaError::NotLeader(context.replica.leader()).into());
    }
    let now = context.platform.clock().now();
    let term = context.replica.term();
    let disks = context.disks()?;
    let mut ended = Vec::new();
    let removed = {
        let mut liveness = context.liveness.borrow_mut();
        liveness.begin(term, now);
        let txn = Txn::new(context.replica.store());
        for session in beat.sessions {
            match sessions::state(&txn, SessionId(session))? {
                SessionState::Live => liveness.record_session(session, now),
                SessionState::Ended => ended.push(session),
                SessionState::NotRegistered => {}
            }
        }
        beat.starting_disks.iter().for_each(|disk| liveness.record_starting(*disk, now));
        liveness.record_disks(beat.disks, &disks, now)
    };
    let has_mixed_devices = context.disk_table()?.devices.is_some();
    let advice = WriteAdvice { has_mixed_devices, is_state_large: context.is_state_large.get() };
    let redundancy = context.cluster().ok().map(|cluster| cluster.redundancy);
    Ok(HeartbeatAck { ended, term, removed, level: context.level(), trust: context.peers.trust(), advice, redundancy })
}
