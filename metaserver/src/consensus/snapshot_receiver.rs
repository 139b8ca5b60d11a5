//! The receiver's side of a snapshot; `snapshot_sender` has the drawing.
//!
//! Pages go into an empty staged state, while the replica votes and answers with the old one. Raft sees the message only
//! when the staged state is whole and durable, and that state takes over only if Raft then accepts the snapshot: the log
//! may have overtaken it meanwhile. A crash before that leaves the old state.

use std::cell::OnceCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{OptionFuture, join};
use platform::injected::InjectedBug;
use proto::plans::{AskSnapshotRows, SnapshotPage};
use proto::service::{Answer, Failure, Request, class, code};
use raft::prelude::{Message, Snapshot};
use rpc::call::{CallError, Reply};
use tokio::sync::Notify;
use types::ids::StoreId;

use super::local_rows::{applied_key, encode_applied, encode_incarnation, incarnation_key, read_members};
use super::replica::{Core, Input, Replica};
use super::snapshot_offer::Offer;
use super::snapshot_transfers::Fetch;
use crate::store::StoreFault;
use crate::store::page::push_row;
use crate::store::staged::StagedState;

/// How long a streamed offer waits for the end of the fetch before it is answered with "busy".
const OFFER_WAIT: Duration = Duration::from_millis(500);
/// How long one request for a page may take: enough for a page at 1 Mbit/s.
const PAGE_TIMEOUT: Duration = Duration::from_secs(5);
/// For how long a page is asked for, and the pause between two requests.
const PAGE_PATIENCE: Duration = Duration::from_secs(20);
const PAGE_PAUSE: Duration = Duration::from_millis(250);
/// Bytes that a staged state leaves available, so that the log and the state in use can go on.
const AVAILABLE_BYTES_MIN: u64 = 16 << 20;

/// A page, and the request for the one after it.
struct FetchedPage {
    rows: Bytes,
    next: Option<Request>,
    /// The sender's hash over all rows so far; the counted form has none.
    hash: Option<u64>,
}

impl Replica {
    /// Answers an offer with success once its snapshot was handed to Raft.
    pub(super) async fn take_offer(&self, message: Message) -> Result<(), Failure> {
        let unknown = || Failure::new(class::GIVE_UP, code::BAD_REQUEST, "snapshot of an unknown form");
        let offer = Offer::decode(&message.get_snapshot().data).ok_or_else(unknown)?;
        let busy = || Failure::new(class::RETRY, code::BUSY, "a snapshot is being fetched");
        let fetch = self.fetch_of(offer, message).ok_or_else(busy)?;
        match offer {
            _ if fetch.outcome.get().is_some() => {}
            Offer::Streamed { .. } => _ = self.0.platform.clock().timeout(OFFER_WAIT, fetch.ended.notified()).await,
            Offer::Counted { .. } => fetch.ended.notified().await,
        }
        fetch.outcome.get().cloned().unwrap_or_else(|| Err(busy()))
    }

    /// The fetch of a repeated offer, or a new one. `None` while another snapshot is being fetched.
    fn fetch_of(&self, offer: Offer, message: Message) -> Option<Rc<Fetch>> {
        let mut last = self.0.fetch.borrow_mut();
        match &*last {
            Some(fetch) if fetch.offer == offer && matches!(offer, Offer::Streamed { .. }) => return last.clone(),
            Some(fetch) if fetch.outcome.get().is_none() => return None,
            _ => {}
        }
        let fetch = Rc::new(Fetch { offer, outcome: OnceCell::new(), ended: Notify::new() });
        let this = self.clone();
        let running = Rc::clone(&fetch);
        self.0.platform.tasks().spawn(async move {
            let outcome = this.fetch(offer, message).await;
            match &outcome {
                Ok(()) => {}
                // Logged only as information, because the leader repeats its offer every few seconds and reports the
                // lack of space itself.
                Err(failure) if failure.code == code::FULL => tracing::info!(why = failure.text, "snapshot refused"),
                Err(failure) => tracing::warn!(why = failure.text, "snapshot was not fetched; the old state stays"),
            }
            running.outcome.get_or_init(|| outcome);
            running.ended.notify_waiters();
        });
        Some(Rc::clone(last.insert(fetch)))
    }

    async fn fetch(&self, offer: Offer, message: Message) -> Result<(), Failure> {
        let platform = &self.0.platform;
        // An offer shows that the group has admitted this replica, so leftover states in its directory are not the last
        // copy and can be removed.
        self.0.store.remove_leftovers(platform);
        let state_bytes = match offer {
            Offer::Streamed { state_bytes, .. } => state_bytes,
            Offer::Counted { pages } => pages.saturating_mul(self.0.config.catch_up.page_bytes as u64),
        };
        // An eighth more, for compactions.
        self.check_room(state_bytes.saturating_add(state_bytes / 8))?;
        let mut staged = StagedState::beside(&self.0.store, platform).map_err(unwritable)?;
        platform.cover("snapshot begins");
        let pages = self.fetch_pages(offer, &message, &mut staged).await?;
        staged.write(self.own_rows(message.get_snapshot())).await.map_err(unwritable)?;
        platform.cover("snapshot written");
        if !platform.injected(InjectedBug::SnapshotNotFlushed) {
            staged.flush(platform).await.map_err(unwritable)?;
        }
        self.check_running()?;
        platform.cover("snapshot fetched");
        tracing::info!(index = message.get_snapshot().get_metadata().index, pages, "snapshot fetched");
        self.0.core.borrow_mut().inbox.push_back(Input::Snapshot(Box::new(message), staged));
        self.0.work.notify_one();
        Ok(())
    }

    /// Writes all pages and checks their hash. Returns their count.
    async fn fetch_pages(&self, offer: Offer, message: &Message, staged: &mut StagedState) -> Result<u64, Failure> {
        let first = match offer {
            Offer::Streamed { transfer, .. } => Request::SnapshotRows(AskSnapshotRows { transfer, from: Vec::new() }),
            Offer::Counted { .. } => {
                Request::SnapshotPage(SnapshotPage { index: message.get_snapshot().get_metadata().index, page: 0 })
            }
        };
        let mut page = self.fetch_page(offer, message, first).await?;
        let mut count = 1;
        loop {
            let FetchedPage { rows, next, hash } = page;
            self.check_room(rows.len() as u64)?;
            let next = OptionFuture::from(next.map(|ask| self.fetch_page(offer, message, ask)));
            let (written, next) = join(staged.write(rows), next).await;
            written.map_err(unwritable)?;
            self.0.platform.cover("snapshot page written");
            if hash.is_some_and(|hash| hash != staged.hash()) {
                return Err(Failure::new(class::RETRY, code::ROT, "the rows do not have the leader's hash"));
            }
            let Some(next) = next else { return Ok(count) };
            (page, count) = (next?, count + 1);
        }
    }

    async fn fetch_page(&self, offer: Offer, message: &Message, ask: Request) -> Result<FetchedPage, Failure> {
        let clock = self.0.platform.clock();
        let peers = &self.0.peers;
        let deadline = clock.now() + PAGE_PATIENCE;
        loop {
            self.check_running()?;
            let address = self.0.core.borrow().members.get(&message.from).cloned();
            let address = address.ok_or_else(|| not_fetched("the leader's address is not known"))?;
            let leader = StoreId(message.from);
            let request = peers.new_request();
            let error = match peers.call(&address, leader, request, ask.clone(), Bytes::new(), PAGE_TIMEOUT).await {
                Ok(reply) => return page_of(offer, &ask, reply).ok_or_else(|| not_fetched("the answer is no page")),
                Err(error) => error,
            };
            let is_final = matches!(&error, CallError::Refused(failure) if failure.class == class::GIVE_UP);
            // The leader of a later term has its own snapshot to offer.
            if is_final || self.term() > message.term || clock.now() >= deadline {
                return Err(not_fetched(format!("a page did not come: {error}")));
            }
            clock.sleep(PAGE_PAUSE).await;
        }
    }

    /// Fails unless `bytes` more fit on the disk, without its reserve.
    fn check_room(&self, bytes: u64) -> Result<(), Failure> {
        let space = self.0.disk.space().map_err(|error| Failure::new(class::RETRY, code::DISK, error.to_string()))?;
        let lacking = bytes.saturating_add(AVAILABLE_BYTES_MIN).saturating_sub(space.available);
        if lacking == 0 {
            return Ok(());
        }
        self.0.platform.cover("no room for a snapshot");
        let dir = self.0.disk.path().display();
        let text = format!("{dir} needs {lacking} more free bytes to hold a snapshot beside its state");
        Err(Failure { hint: lacking, ..Failure::new(class::RETRY, code::FULL, text) })
    }

    /// This replica's own rows, as a page. They overwrite the leader's.
    fn own_rows(&self, snapshot: &Snapshot) -> Bytes {
        let metadata = snapshot.get_metadata();
        let mut page = Vec::new();
        push_row(&mut page, &applied_key(), &encode_applied(metadata.index, metadata.term, metadata.get_conf_state()));
        push_row(&mut page, &incarnation_key(), &encode_incarnation(self.0.config.raft_id, metadata.index));
        Bytes::from(page)
    }

    /// Shows Raft the message of a fetched snapshot. If Raft accepts it, the same turn installs `staged`.
    pub(super) fn step_snapshot(&self, core: &mut Core, message: Message, staged: StagedState) {
        let index = message.get_snapshot().get_metadata().index;
        self.step(core, message);
        if core.raw.snap().is_some_and(|accepted| accepted.get_metadata().index == index) {
            core.staged = Some(staged);
            return;
        }
        self.0.platform.cover("snapshot is ignored");
        if self.0.platform.injected(InjectedBug::SnapshotWithoutRaft) {
            _ = staged.activate(&self.0.platform);
        }
    }

    pub(super) fn install(&self, core: &mut Core, snapshot: &Snapshot) -> Result<(), StoreFault> {
        let metadata = snapshot.get_metadata();
        let staged = core.staged.take().ok_or_else(|| StoreFault("snapshot without its rows".into()))?;
        staged.activate(&self.0.platform)?;
        // A running state hash is cancelled, because its view would keep the old state on the disk.
        core.hashing = None;
        self.disks_changed();
        self.0.platform.cover("snapshot in place");
        core.mem.0.borrow_mut().reset(metadata.index, metadata.term, metadata.get_conf_state().clone());
        core.applied = metadata.index;
        core.applied_term = metadata.term;
        core.flushed = metadata.index;
        core.snapshot = metadata.index;
        read_members(&self.0.store, &mut core.members)?;
        self.0.installed.set(self.0.installed.get() + 1);
        tracing::info!(index = metadata.index, "snapshot installed");
        Ok(())
    }
}

/// `None` if the reply does not answer `ask`.
fn page_of(offer: Offer, ask: &Request, reply: Reply) -> Option<FetchedPage> {
    let (next, hash) = match (offer, ask, reply.answer) {
        (Offer::Streamed { transfer, .. }, _, Answer::SnapshotRows(rows)) => {
            (rows.next.map(|from| Request::SnapshotRows(AskSnapshotRows { transfer, from })), Some(rows.hash))
        }
        (Offer::Counted { pages }, Request::SnapshotPage(ask), Answer::Data(_)) => {
            let page = ask.page + 1;
            ((page < pages).then_some(Request::SnapshotPage(SnapshotPage { page, ..*ask })), None)
        }
        _ => return None,
    };
    Some(FetchedPage { rows: reply.payload, next, hash })
}

fn not_fetched(why: impl Into<String>) -> Failure {
    Failure::new(class::RETRY, code::OTHER, why)
}

fn unwritable(fault: StoreFault) -> Failure {
    Failure::new(class::RETRY, code::DISK, fault.to_string())
}
