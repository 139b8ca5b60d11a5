//! Raft membership: new replicas join as learners, in place of those that are gone, and vote once they have caught up
//! (joint consensus, by raft-rs).

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use platform::worker::{Next, StepResult, Worker};
use prost_old::Message as _;
use proto::plans::{JoinReplica, LogEnd, LogEndRequest};
use proto::service::{Answer, Request};
use raft::StateRole;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, EntryType};
use raft::prelude::Entry;
use rpc::peers::split_address;
use types::ids::StoreId;

use super::local_rows::member_key;
use super::replica::{Core, Input, Replica};
use crate::apply::txn::Txn;
use crate::store::StoreFault;

/// Rounds without a leader after which a replica queries its peers.
const LEADERLESS_ROUNDS: u32 = 4;
/// Pause between two attempts to join.
const ASK_PAUSE: Duration = Duration::from_secs(1);
/// How long an answer may take.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the leader waits for each address of a member that asks to move. That member waits meanwhile.
const MOVE_PROBE_TIMEOUT: Duration = Duration::from_millis(750);

impl Replica {
    /// Adds a new replica as a learner, in place of `replaces` (0 = none) and of any older one at the same address.
    pub fn admit(&self, raft_id: u64, address: &str, replaces: u64) {
        let mut core = self.0.core.borrow_mut();
        let known = core.raw.raft.prs().conf().to_conf_state();
        let votes = known.voters.contains(&raft_id);
        if votes || known.learners.contains(&raft_id) {
            if self.decided_address(raft_id).is_some_and(|known| known != address) {
                // The member's address has changed.
                let kind = if votes { ConfChangeType::AddNode } else { ConfChangeType::AddLearnerNode };
                let mut change = ConfChangeV2 { context: address.as_bytes().to_vec(), ..ConfChangeV2::default() };
                change.changes.push(single(kind, raft_id));
                core.inbox.push_back(Input::Change(change));
                drop(core);
                self.0.work.notify_one();
            }
            return;
        }
        let old: Vec<u64> = core
            .members
            .iter()
            .filter(|(id, member)| *member == address || **id == replaces)
            .map(|(id, _)| *id)
            .collect();
        let mut change = ConfChangeV2 { context: address.as_bytes().to_vec(), ..ConfChangeV2::default() };
        change.changes.push(single(ConfChangeType::AddLearnerNode, raft_id));
        for id in old {
            if known.voters.contains(&id) || known.learners.contains(&id) {
                change.changes.push(single(ConfChangeType::RemoveNode, id));
            }
        }
        core.inbox.push_back(Input::Change(change));
        drop(core);
        self.0.work.notify_one();
    }

    /// The committed address of a member that asks to move to `address`, if another process runs that member there. The asker is
    /// then a copy, such as an old image. It cannot see that itself if it reaches the leader but not the original.
    pub async fn address_of_original(&self, raft_id: u64, address: &str) -> Option<String> {
        let decided = self.decided_address(raft_id).filter(|decided| decided != address)?;
        let original = self.probe_member(&decided, raft_id, MOVE_PROBE_TIMEOUT).await?;
        // Two addresses may reach one process, such as a name and its IP address.
        let asker = self.probe_member(address, raft_id, MOVE_PROBE_TIMEOUT).await;
        asker.is_none_or(|asker| asker.start != original.start).then_some(decided)
    }

    /// Whether a membership change is pending.
    pub fn is_changing(&self) -> bool {
        let core = self.0.core.borrow();
        let is_change = |input: &Input| matches!(input, Input::Change(_));
        core.raw.raft.has_pending_conf() || core.inbox.iter().any(is_change)
    }

    /// Starts removing a member. Call it again until it returns `true`: the member has left. A leader transfers
    /// leadership before it leaves.
    pub fn dismiss(&self, raft_id: u64) -> bool {
        let mut core = self.0.core.borrow_mut();
        let known = core.raw.raft.prs().conf().to_conf_state();
        if !known.voters.contains(&raft_id) && !known.learners.contains(&raft_id) {
            return true;
        }
        if raft_id == self.0.config.raft_id {
            let best = known.voters.iter().filter(|id| **id != raft_id).copied();
            let best = best.max_by_key(|id| core.raw.raft.prs().get(*id).map_or(0, |progress| progress.matched));
            if let Some(next) = best {
                core.raw.transfer_leader(next);
            }
        } else {
            let mut change = ConfChangeV2::default();
            change.changes.push(single(ConfChangeType::RemoveNode, raft_id));
            core.inbox.push_back(Input::Change(change));
        }
        drop(core);
        self.0.work.notify_one();
        false
    }

    /// Asks a voter to take over. Raft refuses proposals until it has, and gives up after an election timeout.
    pub fn transfer_leadership(&self, raft_id: u64) {
        self.0.core.borrow_mut().raw.transfer_leader(raft_id);
        self.0.work.notify_one();
    }

    /// Says whether this replica's disk, machine or one of its links is sick. It then campaigns later than the others, and
    /// votes as before.
    pub fn set_sick(&self, is_sick: bool) {
        self.0.is_sick.set(is_sick);
    }

    /// Whether this replica is a member, according to its own configuration.
    fn belongs(&self) -> bool {
        let core = self.0.core.borrow();
        let conf = core.raw.raft.prs().conf().to_conf_state();
        let own = self.0.config.raft_id;
        conf.voters.contains(&own) || conf.learners.contains(&own)
    }

    /// Whether the group has an outdated address for this replica.
    fn has_moved(&self) -> bool {
        self.decided_address(self.0.config.raft_id).is_some_and(|known| known != self.0.config.address)
    }

    /// A member's committed address, which is what a restart uses. `Core::members` may be newer, because it includes
    /// addresses that this replica has discovered itself. `None` for a founder until the first membership change.
    fn decided_address(&self, raft_id: u64) -> Option<String> {
        match self.0.store.get(&member_key(raft_id)) {
            Ok(row) => row.map(|address| String::from_utf8_lossy(&address).into_owned()),
            Err(error) => {
                tracing::warn!(%error, "it cannot be read where a member is");
                None
            }
        }
    }

    fn others(&self) -> BTreeSet<String> {
        self.members().into_values().filter(|address| *address != self.0.config.address).collect()
    }

    /// Whether this replica has moved away from `address`, where another member still looks for it. A founder cannot always see
    /// that in its own state: if it applies the first change of the membership again after a crash, it stores its present address.
    async fn is_founder_that_left(&self, address: &str) -> bool {
        let config = &self.0.config;
        // If the member answers there, this replica is an old image of it, and must not take its place.
        address != config.address
            && config.founders.contains_key(&config.raft_id)
            && self.probe_member(address, config.raft_id, ASK_TIMEOUT).await.is_none()
    }

    /// Asks the other replicas for the membership. Returns whether one has an outdated address for this replica, or a more
    /// up-to-date one excludes it, which happens if it was replaced and then came back.
    async fn is_missing_from_group(&self) -> bool {
        let own = self.0.config.raft_id;
        let mut is_missing = false;
        for address in self.others() {
            let ask = LogEndRequest { raft_id: own, last_index: self.matching_index() };
            let request = self.0.peers.new_request();
            let call =
                self.0.peers.call(&address, StoreId(0), request, Request::LogEnd(ask), Bytes::new(), ASK_TIMEOUT);
            if let Ok(Answer::LogEnd(end)) = call.await.map(|reply| reply.answer) {
                self.0.core.borrow_mut().learn_members(&end);
                is_missing |= match end.member_ids.iter().zip(&end.members).find(|(id, _)| **id == own) {
                    Some((_, known)) => self.is_founder_that_left(known).await,
                    None => end.applied > self.applied() && !end.voters.is_empty(),
                };
            }
        }
        is_missing
    }

    /// Probes for the other members at their last addresses and on the machines that an operator has named. If all
    /// addresses changed at once, there is no other source.
    async fn look_for_others(&self) {
        for (id, known) in self.group().into_iter().filter(|(id, _)| *id != self.0.config.raft_id) {
            if let Some(end) = self.probe_member(&known, id, ASK_TIMEOUT).await {
                self.0.core.borrow_mut().learn_members(&end);
                continue;
            }
            for machine in &self.0.config.machines {
                let address = format!("{machine}#{:016x}", split_address(&known).1);
                if let Some(end) = self.probe_member(&address, id, ASK_TIMEOUT).await {
                    let core = &mut *self.0.core.borrow_mut();
                    core.found.insert(id, address);
                    core.learn_members(&end);
                    break;
                }
            }
        }
    }

    /// The log end of member `raft_id`, if it is the replica that answers at `address`.
    async fn probe_member(&self, address: &str, raft_id: u64, timeout: Duration) -> Option<LogEnd> {
        let ask = Request::LogEnd(LogEndRequest { raft_id: 0, last_index: 0 });
        let request = self.0.peers.new_request();
        let called = self.0.peers.call(address, StoreId(0), request, ask, Bytes::new(), timeout).await;
        match called.map(|reply| reply.answer) {
            Ok(Answer::LogEnd(end)) if end.raft_id == raft_id => Some(end),
            _ => None,
        }
    }

    /// Sends a join request to each peer until the leader accepts it.
    async fn ask_to_join(&self) {
        let join = JoinReplica {
            raft_id: self.0.config.raft_id,
            address: self.0.config.address.clone(),
            replaces: self.0.vote_state.get().replaces,
        };
        if self.is_leader() && self.belongs() {
            if self.address_of_original(join.raft_id, &join.address).await.is_none() {
                self.admit(join.raft_id, &join.address, 0);
            }
            return;
        }
        for address in self.others() {
            let ask = Request::JoinReplica(join.clone());
            let request = self.0.peers.new_request();
            let asked = self.0.peers.call(&address, StoreId(0), request, ask, Bytes::new(), ASK_TIMEOUT).await;
            match asked.map(|reply| reply.answer) {
                Ok(Answer::LogEnd(end)) => return self.0.core.borrow_mut().learn_members(&end),
                Ok(_) => {}
                Err(error) => tracing::debug!(address, %error, "not let in yet"),
            }
        }
    }

    /// Promotes a learner that has caught up to voter.
    pub(super) fn promote(&self, core: &mut Core) {
        if core.raw.raft.state != StateRole::Leader || core.raw.raft.has_pending_conf() {
            return;
        }
        let committed = core.raw.raft.raft_log.committed;
        let ready = core.raw.raft.prs().conf().to_conf_state().learners.into_iter().find(|learner| {
            core.raw
                .raft
                .prs()
                .get(*learner)
                .is_some_and(|progress| progress.matched + 100 >= committed && progress.matched > 0)
        });
        if let Some(learner) = ready {
            let mut change = ConfChangeV2::default();
            change.changes.push(single(ConfChangeType::AddNode, learner));
            core.inbox.push_back(Input::Change(change));
        }
    }

    pub(super) fn apply_change(&self, core: &mut Core, txn: &mut Txn<'_>, entry: &Entry) -> Result<(), StoreFault> {
        let change = match entry.entry_type() {
            EntryType::EntryConfChangeV2 => {
                ConfChangeV2::decode(entry.data.as_slice()).map_err(|error| StoreFault(error.to_string()))?
            }
            _ => return Err(StoreFault("membership change of an unknown kind".into())),
        };
        let conf = core.raw.apply_conf_change(&change).map_err(|error| StoreFault(error.to_string()))?;
        core.mem.0.borrow_mut().conf_state = conf;
        for single in &change.changes {
            match single.change_type() {
                ConfChangeType::RemoveNode => {
                    core.members.remove(&single.node_id);
                    txn.delete(member_key(single.node_id));
                }
                ConfChangeType::AddLearnerNode | ConfChangeType::AddNode if !change.context.is_empty() => {
                    let address = String::from_utf8_lossy(&change.context).into_owned();
                    txn.put_bytes(member_key(single.node_id), address.clone().into_bytes());
                    core.members.insert(single.node_id, address);
                    core.found.remove(&single.node_id);
                }
                _ => {}
            }
        }
        // Founders are written too, so that a joining replica learns all members. Committed addresses are not
        // overwritten, because discovered ones differ between replicas.
        for (id, address) in &core.members {
            if txn.get_bytes(&member_key(*id))?.is_none() {
                txn.put_bytes(member_key(*id), address.clone().into_bytes());
            }
        }
        Ok(())
    }
}

/// Asks to join for as long as this replica is not a member. Also queries the other replicas when it has no leader or
/// has received a message from an unknown sender.
pub(super) struct PeerDiscovery {
    replica: Replica,
    leaderless_rounds: u32,
}

impl PeerDiscovery {
    pub(super) fn new(replica: Replica) -> PeerDiscovery {
        PeerDiscovery { replica, leaderless_rounds: 0 }
    }
}

impl Worker for PeerDiscovery {
    fn name(&self) -> String {
        "peer-discovery".to_owned()
    }

    fn state(&self) -> String {
        let role = if self.replica.belongs() { "member" } else { "asking to join" };
        format!("replica {:x}: {role}", self.replica.raft_id())
    }

    async fn step(&mut self) -> StepResult {
        let replica = &self.replica;
        if replica.stopped().is_some() {
            return Ok(Next::Done);
        }
        self.leaderless_rounds = if replica.leader() == 0 { self.leaderless_rounds + 1 } else { 0 };
        if self.leaderless_rounds >= LEADERLESS_ROUNDS && !replica.0.config.machines.is_empty() {
            replica.look_for_others().await;
        }
        let ask_around = replica.0.saw_unknown_sender.replace(false) || self.leaderless_rounds >= LEADERLESS_ROUNDS;
        if !replica.belongs() || replica.has_moved() || ask_around && replica.is_missing_from_group().await {
            replica.ask_to_join().await;
        }
        Ok(Next::After(ASK_PAUSE))
    }
}

fn single(kind: ConfChangeType, id: u64) -> ConfChangeSingle {
    let mut single = ConfChangeSingle::default();
    single.set_change_type(kind);
    single.node_id = id;
    single
}
