//! The leader's side of a snapshot.
//!
//! ```text
//! leader                                        receiver (`snapshot_receiver`)
//! freezes a view, pins the log behind it
//!    -- offer, repeated while "busy" -------->  checks its room, begins an empty state
//!    <- asks for the page at a key -----------  writes one page while it fetches the next
//!    -- rows, next key, hash so far --------->  at the end: checks the hash, flushes, tells Raft
//!    <- "done" -------------------------------
//! drops the view; the pin ends when the receiver has caught up
//! ```
//!
//! A receiver that does not understand the offer has an older program, and gets the counted form.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use proto::plans::{AskSnapshotRows, SnapshotPage, SnapshotRows};
use proto::query::health::ReplicaWithoutRoom;
use proto::service::{Failure, Request, class, code};
use raft::prelude::{Message, Snapshot};
use rpc::call::CallError;
use types::ids::StoreId;

use super::replica::{Core, Input, Replica};
use super::snapshot_offer::Offer;
use super::snapshot_source::SnapshotSource;
use super::snapshot_transfers::{NoRoom, Sent};
use super::transport;
use crate::store::StoreFault;

/// How long the answer to a streamed offer may take, and the pause before it is repeated.
const OFFER_TIMEOUT: Duration = Duration::from_secs(2);
const OFFER_PAUSE: Duration = Duration::from_millis(250);
/// A transfer ends if no page is asked for during this time. The receiver's disk may stall it for a while.
const STREAMED_QUIET: Duration = Duration::from_secs(30);
/// A transfer in the counted form ends if no page is asked for during this time. Its offer is not repeated, and the
/// offer or the answer may be lost.
const COUNTED_QUIET: Duration = Duration::from_secs(8);
/// The answer to a counted offer comes after the last page, so this is only a backstop.
const COUNTED_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// The pause after a transfer that failed, and after one that found no room.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const NO_ROOM_PAUSE: Duration = Duration::from_secs(5);
/// How long a lack of room is reported without a further refusal.
const NO_ROOM_LIFE: Duration = Duration::from_secs(15);
/// A receiver that is silent for this long counts as absent. An older program is silent while it installs.
const PIN_SILENCE: Duration = Duration::from_secs(60);

impl Replica {
    /// Returns the next page of a streamed snapshot. Fails if the transfer has ended or the state cannot be read.
    pub async fn snapshot_rows(&self, ask: &AskSnapshotRows) -> Result<(SnapshotRows, Bytes), Failure> {
        let source =
            self.source(|source| source.transfer == ask.transfer).map_err(|failure| match self.is_leader() {
                true => failure,
                // A backup's client moves to the next replica after one slow answer. This error sends it back to the
                // leader.
                false => Failure::new(class::ELSEWHERE, code::NOT_LEADER, "not the leader"),
            })?;
        let page = source.page_from(&ask.from).await.map_err(unreadable)?.ok_or_else(no_such_page)?;
        Ok((SnapshotRows { next: page.next, hash: page.hash }, page.rows))
    }

    /// Returns a page of a snapshot in the counted form. Fails if the transfer has ended or the state cannot be read.
    pub async fn snapshot_page(&self, ask: SnapshotPage) -> Result<Bytes, Failure> {
        // The request does not name its sender, and views of one index have the same pages.
        let is_meant = |source: &SnapshotSource| source.index == ask.index && source.is_counted();
        for source in self.0.core.borrow().transfers.sending.values().filter(|source| is_meant(source)) {
            source.used_at.set(self.0.platform.clock().now());
        }
        self.source(is_meant)?.counted_page(ask.page).await.map_err(unreadable)?.ok_or_else(no_such_page)
    }

    /// The members that have recently refused a snapshot for lack of room. Only a leader knows any.
    pub fn members_without_room(&self) -> Vec<ReplicaWithoutRoom> {
        let core = self.0.core.borrow();
        let describe = |(id, refusal): (&u64, &NoRoom)| {
            Some(ReplicaWithoutRoom { address: core.members.get(id)?.clone(), lacking_bytes: refusal.lacking_bytes })
        };
        core.transfers.without_room.iter().filter_map(describe).collect()
    }

    fn source(&self, is_meant: impl Fn(&SnapshotSource) -> bool) -> Result<Rc<SnapshotSource>, Failure> {
        let core = self.0.core.borrow();
        let mut sources = core.transfers.sending.values().chain(core.transfers.backups.snapshots());
        sources.find(|source| is_meant(source)).cloned().ok_or_else(no_such_page)
    }

    /// Forgets the transfers that are over, and begins those that Raft wants.
    pub(super) fn maintain_transfers(&self, core: &mut Core) {
        let wanted = std::mem::take(&mut core.mem.0.borrow_mut().snapshot_wanted);
        let mut transfers = std::mem::take(&mut core.transfers);
        if !core.leads() {
            return;
        }
        let now = self.0.platform.clock().now();
        transfers.sending.retain(|id, _| core.raw.raft.prs().get(*id).is_some());
        transfers.without_room.retain(|id, refusal| core.is_behind(*id) && now < refusal.at + NO_ROOM_LIFE);
        transfers.sent.retain(|id, sent| {
            let heard = core.heard.get(id).map_or(sent.at, |heard| sent.at.max(*heard));
            core.is_behind(*id) && now < heard + PIN_SILENCE
        });
        transfers.backups.expire(now);
        core.transfers = transfers;
        for member in wanted {
            if core.raw.raft.prs().get(member).is_some()
                && let Err(error) = self.begin_transfer(core, member)
            {
                tracing::error!(%error, "snapshot could not be made");
            }
        }
    }

    /// Freezes the state and has Raft send the offer, which comes to [`Replica::offer`].
    fn begin_transfer(&self, core: &mut Core, member: u64) -> Result<(), StoreFault> {
        let store = &self.0.store;
        let page_bytes = self.0.config.catch_up.page_bytes;
        let source = SnapshotSource::new(&self.0.platform, store, core.applied, page_bytes)?;
        let offer = Offer::Streamed { transfer: source.transfer, state_bytes: store.size_bytes() };
        let mut snapshot = Snapshot { data: offer.encode(), ..Snapshot::default() };
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = (core.applied, core.applied_term);
        *metadata.mut_conf_state() = core.mem.0.borrow().conf_state.clone();
        core.mem.0.borrow_mut().snapshot = Some(snapshot);
        core.raw.raft.send_append(member);
        // If Raft has not taken the snapshot, the member no longer needs one, and no transfer begins.
        if core.mem.0.borrow_mut().snapshot.take().is_none() {
            core.transfers.sending.insert(member, Rc::new(source));
        }
        Ok(())
    }

    /// Sends Raft's snapshot message until the transfer has ended, and tells Raft how.
    pub(super) fn offer(&self, core: &Core, message: Message) {
        let this = self.clone();
        let member = message.to;
        let Some(source) = core.transfers.sending.get(&member).cloned() else { return };
        self.0.platform.tasks().spawn(async move {
            let outcome = this.offer_streamed(&source, message).await;
            let Some(pause) = this.end_transfer(member, &source, &outcome) else { return };
            drop(source);
            this.0.platform.clock().sleep(pause).await;
            let core = &mut *this.0.core.borrow_mut();
            if !core.transfers.sending.contains_key(&member) {
                core.inbox.push_back(Input::SnapshotSent(member, outcome.is_ok()));
                this.0.work.notify_one();
            }
        });
    }

    async fn offer_streamed(&self, source: &SnapshotSource, message: Message) -> Result<(), Failure> {
        loop {
            match self.send_offer(&message, OFFER_TIMEOUT).await {
                Ok(()) => return Ok(()),
                Err(CallError::Refused(Failure { class: class::GIVE_UP, code: code::BAD_REQUEST, .. })) => {
                    return self.offer_counted(source, message).await;
                }
                Err(CallError::Refused(failure)) if failure.code != code::BUSY => return Err(failure),
                // The receiver's fetch outlives a broken connection.
                Err(_) => self.0.platform.clock().sleep(OFFER_PAUSE).await,
            }
            self.check_progress(message.to, source, STREAMED_QUIET)?;
        }
    }

    async fn offer_counted(&self, source: &SnapshotSource, mut message: Message) -> Result<(), Failure> {
        self.0.platform.cover("snapshot is offered in the counted form");
        let member = message.to;
        let goes_on = || self.0.core.borrow().transfers.is_sending(member, source);
        let pages = source.count_pages(goes_on).await.map_err(unreadable)?.ok_or_else(no_such_page)?;
        message.mut_snapshot().data = Offer::Counted { pages }.encode();
        let mut call = std::pin::pin!(self.send_offer(&message, COUNTED_TIMEOUT));
        loop {
            match self.0.platform.clock().timeout(OFFER_PAUSE, &mut call).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(CallError::Refused(failure))) => return Err(failure),
                Ok(Err(error)) => return Err(Failure::new(class::RETRY, code::OTHER, error.to_string())),
                Err(_elapsed) => self.check_progress(member, source, COUNTED_QUIET)?,
            }
        }
    }

    async fn send_offer(&self, message: &Message, timeout: Duration) -> Result<(), CallError> {
        let Some(address) = self.0.core.borrow().members.get(&message.to).cloned() else {
            return Err(CallError::Refused(Failure::new(class::RETRY, code::OTHER, "its address is not known")));
        };
        let ask = Request::Raft(Bytes::from(transport::join(std::slice::from_ref(message))));
        let peers = &self.0.peers;
        peers.call(&address, StoreId(message.to), peers.new_request(), ask, Bytes::new(), timeout).await.map(drop)
    }

    fn check_progress(&self, member: u64, source: &SnapshotSource, quiet_max: Duration) -> Result<(), Failure> {
        if !self.0.core.borrow().transfers.is_sending(member, source) {
            return Err(no_such_page());
        }
        if self.0.platform.clock().now() > source.used_at.get() + quiet_max {
            self.0.platform.cover("snapshot offer is repeated");
            return Err(Failure::new(class::RETRY, code::OTHER, "it asks for no more pages"));
        }
        Ok(())
    }

    /// Returns how long to wait before Raft is told, or `None` if Raft no longer waits for this transfer.
    fn end_transfer(&self, member: u64, source: &SnapshotSource, outcome: &Result<(), Failure>) -> Option<Duration> {
        let core = &mut *self.0.core.borrow_mut();
        if !core.transfers.is_sending(member, source) {
            return None;
        }
        core.transfers.sending.remove(&member);
        let index = source.index;
        let at = self.0.platform.clock().now();
        let replica = format!("{member:x}");
        match outcome {
            Ok(()) => {
                tracing::info!(replica, index, "snapshot sent");
                // The member may have caught up before its answer arrived, and then needs no entry behind the snapshot.
                let matched = core.raw.raft.prs().get(member).map_or(0, |progress| progress.matched);
                if core.mem.0.borrow().oldest_index() > index.max(matched) {
                    self.0.platform.cover("log behind a snapshot is gone");
                    tracing::warn!(replica, index, "the log behind this snapshot is gone, so another one must follow");
                }
                core.transfers.without_room.remove(&member);
                core.transfers.sent.insert(member, Sent { index, at });
                Some(Duration::ZERO)
            }
            Err(Failure { code: code::FULL, hint, text, .. }) => {
                if core.transfers.without_room.insert(member, NoRoom { lacking_bytes: *hint, at }).is_none() {
                    tracing::warn!(replica, why = text, "a replica has no room for the snapshot that it needs");
                }
                Some(NO_ROOM_PAUSE)
            }
            Err(failure) => {
                tracing::info!(replica, index, why = failure.text, "snapshot was not taken");
                Some(RETRY_PAUSE)
            }
        }
    }
}

fn no_such_page() -> Failure {
    Failure::new(class::GIVE_UP, code::OTHER, "no such page")
}

fn unreadable(fault: StoreFault) -> Failure {
    tracing::error!(%fault, "a page of a snapshot cannot be read");
    Failure::new(class::GIVE_UP, code::DISK, fault.to_string())
}
