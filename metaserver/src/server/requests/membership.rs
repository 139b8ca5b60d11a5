//! Requests of replicas to join or leave the Raft group.
//!
//! Replicas of one process name each other by addresses that mean nothing elsewhere; those of a cluster
//! of several nodes are reached at `HOST:PORT#REPLICA` (`rpc::peers::split_address`). A node holds one
//! of them once there are enough nodes, and none if it is drained or was removed.

use std::rc::Rc;
use std::time::Duration;

use proto::plans::{JoinReplica, LogEnd, LogEndRequest};
use proto::rows::{DiskRow, DiskState};
use proto::service::{class, code};
use rpc::peers::split_address;
use tokio::sync::{Mutex, MutexGuard};

use super::removal_checks::flushing_replicas;
use crate::server::context::Context;
use crate::server::error::MetaServerError;

/// How long a replica's removal may take, and the pause between two checks.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
const LEAVE_PAUSE: Duration = Duration::from_millis(50);
/// In a group of so many, each replica is on a node of its own.
const REPLICAS: usize = 3;
/// Why a removal is refused while an earlier one has left too few replicas.
pub(crate) const BEING_REPLACED: &str =
    "a replica of the metadata is still being replaced, whose disk was removed before";

pub(crate) struct Membership {
    context: Rc<Context>,
    /// Held while the removal of a disk or a replica is checked and carried out: two removals that are each safe may
    /// together cost the majority.
    removing: Mutex<()>,
}

impl Membership {
    pub(super) fn new(context: &Rc<Context>) -> Membership {
        Membership { context: Rc::clone(context), removing: Mutex::new(()) }
    }

    pub(super) async fn lock_removals(&self) -> MutexGuard<'_, ()> {
        self.removing.lock().await
    }

    /// Admits a replica and returns the group's members.
    pub(crate) async fn join(&self, ask: &JoinReplica) -> Result<LogEnd, MetaServerError> {
        self.context.replica.read_barrier().await?;
        if ask.raft_id == 0 || ask.address.is_empty() {
            return Err(MetaServerError::new(class::GIVE_UP, code::BAD_REQUEST, "raft id or address missing"));
        }
        if let Some(why) = self.reason_to_refuse(ask)? {
            return Err(MetaServerError::new(class::GIVE_UP, code::CONFLICT, why));
        }
        if let Some(original) = self.context.replica.address_of_original(ask.raft_id, &ask.address).await {
            let text = format!("this replica is a copy: the same replica runs at {original}");
            return Err(MetaServerError::new(class::GIVE_UP, code::CONFLICT, text));
        }
        let replaces = self.replaced_replica(ask).await;
        self.context.replica.admit(ask.raft_id, &ask.address, replaces);
        Ok(self.context.replica.log_end(LogEndRequest { raft_id: 0, last_index: 0 }))
    }

    fn reason_to_refuse(&self, ask: &JoinReplica) -> Result<Option<&'static str>, MetaServerError> {
        let disks = self.context.disks()?;
        if disks.values().any(|row| row.removed && row.replica == ask.address) {
            return Ok(Some("the replica's directory was removed"));
        }
        let group = self.context.replica.group();
        let (machine, replica) = split_address(&ask.address);
        if replica == 0 || group.contains_key(&ask.raft_id) {
            return Ok(None);
        }
        let mut own = disks.values().filter(|row| row.address == machine).peekable();
        let is_known = own.peek().is_some();
        if is_known && !own.any(|row| row.state() == DiskState::In && !row.draining) {
            return Ok(Some("the replica's node is drained or was removed"));
        }
        // The member at the same address is replaced in any case. A replica whose vote state is damaged may not know its id.
        let stays = |id: &u64, address: &String| *id != ask.replaces && *address != ask.address;
        let has_another = group.iter().any(|(id, address)| split_address(address).0 == machine && stays(id, address));
        let fitness =
            |address: &String| disks.values().find(|row| row.replica == *address).map(DiskRow::replica_fitness);
        let is_worse = |address: &String| fitness(&ask.address).is_some_and(|new| Some(new) < fitness(address));
        let moves_to_a_better_disk = group.values().filter(|address| split_address(address).0 == machine).all(is_worse);
        if has_another && group.len() >= REPLICAS && !group.contains_key(&ask.replaces) && !moves_to_a_better_disk {
            return Ok(Some("another replica of the node belongs to the group"));
        }
        Ok(None)
    }

    /// The replica that a joining one replaces. The request may name one that left long ago, because its successor is
    /// unknown to the sender. Then a voter that does not answer is replaced, or else the group would grow.
    async fn replaced_replica(&self, ask: &JoinReplica) -> u64 {
        let group = self.context.replica.group();
        let is_known = group.contains_key(&ask.raft_id)
            || group.contains_key(&ask.replaces)
            || group.values().any(|address| *address == ask.address);
        let voters = self.context.replica.voters();
        if ask.replaces == 0 || is_known || voters.len() < 3 {
            return ask.replaces;
        }
        let replicas = self.context.ask_replicas().await;
        let silent = |id: &u64| replicas.get(id).is_some_and(Option::is_none);
        voters.into_iter().find(silent).unwrap_or(ask.replaces)
    }

    /// A replica may leave only if the remaining ones have a quorum, at least to admit a replacement.
    async fn can_leave(&self, raft_id: u64) -> Result<(), MetaServerError> {
        let replicas = self.context.ask_replicas().await;
        let flushing = flushing_replicas(&self.context, &replicas).await?;
        // Asking took time, so confirm leadership and state again.
        self.context.replica.read_barrier().await?;
        let mut voters = self.context.replica.voters();
        let before = voters.len();
        voters.retain(|id| *id != raft_id);
        if voters.len() == before {
            return Ok(());
        }
        let members = self.context.replica.members();
        let needed = voters.len() / 2 + 1;
        let is_recovering =
            |id: &u64| replicas.get(id).and_then(Option::as_ref).is_some_and(|state| state.is_recovering);
        let silent: Vec<u64> =
            voters.iter().filter(|id| !flushing.contains(id) && !is_recovering(id)).copied().collect();
        if voters.len() - silent.len() < needed {
            let places = silent.iter().map(|id| members.get(id).map_or("an unknown address", String::as_str));
            let places: Vec<&str> = places.collect();
            let text = format!(
                "of the {} metadata replicas that would be left only {} answer; bring back or remove first \
                 what is at {}",
                voters.len(),
                voters.len() - silent.len(),
                places.join(", ")
            );
            return Err(MetaServerError::new(class::GIVE_UP, code::CONFLICT, text));
        }
        // A replica whose directory was removed answers until its process learns of that, so it must not count as
        // staying.
        let disks = self.context.disks()?;
        let is_removed = |id: &u64| {
            members.get(id).is_some_and(|address| disks.values().any(|row| row.removed && row.replica == *address))
        };
        let staying = voters.iter().filter(|id| !silent.contains(id) && !is_removed(id)).count();
        if !is_removed(&raft_id) && staying < needed {
            return Err(MetaServerError::new(class::RETRY, code::OTHER, BEING_REPLACED));
        }
        Ok(())
    }

    /// Removes a replica from the group permanently.
    pub(crate) async fn leave(&self, raft_id: u64) -> Result<(), MetaServerError> {
        let _removal = self.lock_removals().await;
        self.context.replica.read_barrier().await?;
        let voters = self.context.replica.voters();
        if voters == [raft_id] {
            let text = "it is the last replica of the metadata";
            return Err(MetaServerError::new(class::GIVE_UP, code::CONFLICT, text));
        }
        self.can_leave(raft_id).await?;
        let clock = self.context.platform.clock();
        let deadline = clock.now() + LEAVE_TIMEOUT;
        while clock.now() < deadline {
            if self.context.replica.dismiss(raft_id) {
                return Ok(());
            }
            clock.sleep(LEAVE_PAUSE).await;
            // After a transfer of leadership, this fails and names the new leader.
            self.context.replica.read_barrier().await?;
        }
        Err(MetaServerError::new(class::RETRY, code::OTHER, "the replica has not left yet"))
    }
}
