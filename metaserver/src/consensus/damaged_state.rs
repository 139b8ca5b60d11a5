//! A replica whose state has met damage is set aside, and a new incarnation is refilled in its place.
//!
//! ```text
//! a read or a compaction fails -> the store notes it -> the file `state-damaged` -> the others are a majority: it stops
//!                                                                               `-> all rows read again: it forgets
//! ```
//!
//! Until one of the two happens it serves what it can: its vote may be needed, and most of its rows are sound. Only an entry that
//! needs the damaged rows stops it at once. The node's supervisor starts the new incarnation.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, join_all, select};
use platform::disk::{Disk, DiskError};
use proto::disk::vote_state::Phase;
use proto::plans::MetaStateRequest;
use proto::service::{Answer, Request};
use types::ids::StoreId;

use super::failed_entry::REMEDY_FOR_DAMAGE;
use super::replica::Replica;
use crate::store::paced_hash::paced_hash;
use crate::store::view::FrozenView;

/// Holds the Raft id of the damaged incarnation in hex, a line feed and the error. Without it a restart would forget the damage
/// until the same rows are read again.
const FILE: &str = "state-damaged";
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest pause before the others are asked. It is random, so that two damaged replicas do not count on each other.
const ASK_PAUSE_MS: u64 = 500;
/// The next leader may be damaged too, so they must not take turns all the time.
const HAND_OVER_PERIOD: Duration = Duration::from_secs(30);
const REREAD_PERIOD: Duration = Duration::from_secs(60);

/// The damage that an earlier start has found in the state of this incarnation.
pub(super) async fn recorded_damage(disk: &Disk, raft_id: u64) -> Option<String> {
    let text = String::from_utf8(disk.read_file(FILE).await.ok()??).ok()?;
    text.strip_prefix(&format!("{raft_id:x}\n")).map(str::to_owned)
}

impl Replica {
    /// The damage that was found in its state. A new incarnation has no state of its own before its first snapshot.
    pub fn damage(&self) -> Option<String> {
        self.0.store.damage().get().filter(|_| self.applied() > 0)
    }

    /// Why its predecessor was set aside, for as long as this incarnation does not vote.
    pub fn awaited_refill(&self) -> Option<String> {
        let vote_state = self.0.vote_state.get();
        let why = || self.0.predecessors_damage.clone().unwrap_or_else(|| "an earlier start found it damaged".into());
        (vote_state.phase == Phase::Joining && vote_state.first_segment > 0).then(why)
    }

    /// Whether it is a new incarnation that has written nothing. Its predecessor can then be started again.
    pub fn is_unadmitted(&self) -> bool {
        self.0.kept.get().is_none() && self.0.writing.get().is_none()
    }

    /// Whether it knows of a replica that might refill it.
    pub fn has_peers(&self) -> bool {
        self.members().values().any(|address| *address != self.0.config.address)
    }

    /// Makes [`Replica::damage`] known to the next start.
    pub async fn record_damage(&self) {
        let Some(why) = self.damage() else { return };
        if let Err(error) = self.0.disk.write_file(FILE, format!("{:x}\n{why}", self.raft_id()).as_bytes()).await {
            tracing::warn!(%error, "the next start will have to find the damage again");
        }
    }

    /// Removes the record of damage that is gone. One of an earlier incarnation would only mislead an operator.
    pub(super) async fn forget_damage(&self) {
        match self.0.disk.remove(FILE).await {
            Ok(()) | Err(DiskError::NotFound { .. }) => {}
            Err(error) => tracing::warn!(%error, "the record of earlier damage stays"),
        }
    }

    /// Begins to deal with damage that is new. Called at every tick.
    pub(super) fn look_for_damage(&self) {
        if let Some(why) = self.damage()
            && !self.0.handles_damage.replace(true)
        {
            self.0.platform.tasks().spawn(self.clone().handle_damage(why));
        }
    }

    async fn handle_damage(self, why: String) {
        tracing::error!(why, "the state of this metadata replica is damaged. {REMEDY_FOR_DAMAGE}");
        self.record_damage().await;
        let is_spared = match select(pin!(self.wait_until_spared()), pin!(self.wait_until_readable())).await {
            Either::Left((is_spared, _)) => is_spared,
            Either::Right(_) => false,
        };
        if self.stopped().is_some() {
            return;
        }
        if is_spared {
            self.0.platform.cover("damaged replica is set aside");
            return self.stop(format!("it is set aside, to be refilled by the others: {why}"));
        }
        tracing::warn!("all rows of this metadata replica can be read again");
        self.0.store.damage().clear();
        self.forget_damage().await;
        self.0.handles_damage.set(false);
    }

    /// Returns true when the other voters can admit a successor, and false if the replica stops or gets a snapshot first.
    async fn wait_until_spared(&self) -> bool {
        let clock = self.0.platform.clock();
        let mut next_hand_over = clock.now();
        loop {
            clock.sleep(Duration::from_millis(self.0.platform.random().below(ASK_PAUSE_MS))).await;
            let working = self.working_voters().await;
            if self.stopped().is_some() || self.damage().is_none() {
                return false;
            }
            // Also if it cannot be spared: the others can answer all queries, and send a snapshot.
            if self.is_leader()
                && clock.now() >= next_hand_over
                && let Some(successor) = working.iter().max_by_key(|id| self.matched(**id))
            {
                self.transfer_leadership(*successor);
                next_hand_over = clock.now() + HAND_OVER_PERIOD;
            } else if working.len() * 2 > self.voters().len() {
                return true;
            }
        }
    }

    /// The other voters that run, and are not recovering.
    async fn working_voters(&self) -> Vec<u64> {
        let voters = self.voters();
        let peers = &self.0.peers;
        let others = self.group().into_iter().filter(|(id, _)| *id != self.raft_id() && voters.contains(id));
        let asks = others.map(|(id, address)| async move {
            let ask = Request::MetaState(MetaStateRequest {});
            let reply = peers.call(&address, StoreId(id), peers.new_request(), ask, Bytes::new(), ASK_TIMEOUT).await;
            let Answer::MetaState(state) = reply.ok()?.answer else { return None };
            (state.raft_id == id && !state.is_recovering).then_some(id)
        });
        join_all(asks).await.into_iter().flatten().collect()
    }

    /// A loose cable looks like damage, and must not leave the advice to recover standing.
    async fn wait_until_readable(&self) {
        let platform = &self.0.platform;
        loop {
            platform.clock().sleep(REREAD_PERIOD).await;
            if let Ok(view) = FrozenView::of(&self.0.store, platform)
                && paced_hash(view, platform.clock()).await.is_ok()
            {
                return;
            }
        }
    }
}
