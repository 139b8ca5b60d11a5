//! Snapshots: a leader copies its state into pages, a follower fetches them and puts them in place
//! of its own, atomically. A crash in the middle leaves the old state.

use std::time::Duration;

use bytes::Bytes;
use platform::injected::InjectedBug;
use proto::keys;
use proto::service::{Answer, Request};
use raft::prelude::{Message, Snapshot};
use tokio::sync::oneshot::{self, error::TryRecvError};
use types::ids::StoreId;

use super::local_rows::{applied_key, encode_applied, encode_incarnation, incarnation_key};
use super::replica::{Core, Image, Input, PendingImage, Replica};
use crate::store::{FrozenState, StoreFault};

/// Bytes of a page of a snapshot.
const PAGE_BYTES: usize = 512 << 10;
/// How long a follower waits for a page, and how often it asks. Shorter than `OFFER_QUIET`, and enough for a page at 1
/// Mbit/s.
const PAGE_WAIT: Duration = Duration::from_secs(5);
const PAGE_ASKS_MAX: usize = 3;
/// A snapshot offer is repeated if no page is requested for this long: the offer or its reply was lost.
const OFFER_QUIET: Duration = Duration::from_secs(8);
/// Only a backstop: a transfer that makes no progress ends after `OFFER_QUIET`.
pub(super) const OFFER_MAX: Duration = Duration::from_secs(24 * 3600);
/// The time that a follower gets for each page to install a snapshot and catch up. It is silent while it installs.
const INSTALL_PER_PAGE: Duration = Duration::from_secs(1);

impl Core {
    /// The index after which the log must be kept, or a follower would need the next snapshot as soon as it has installed
    /// this one. `excess_bytes` is what the log holds beyond its usual limit; at twice the snapshot, a new one is cheaper.
    pub(super) fn pinned_index(&self, excess_bytes: usize) -> Option<u64> {
        let built = self.image.as_ref().filter(|image| excess_bytes <= 2 * image.pages.len() * PAGE_BYTES);
        let pending = self.pending_image.as_ref().map(|pending| pending.snapshot.get_metadata().index);
        built.map(|image| image.index).or(pending)
    }
}

impl Replica {
    /// A page of the snapshot at `index` that this replica has offered.
    pub fn snapshot_page(&self, index: u64, page: usize) -> Option<Bytes> {
        self.0.pages_asked.set(self.0.pages_asked.get() + 1);
        let mut core = self.0.core.borrow_mut();
        let image = core.image.as_mut().filter(|image| image.index == index)?;
        image.used_at = self.0.platform.clock().now();
        image.pages.get(page).cloned()
    }

    /// Starts the snapshot that Raft wants, publishes one that is built, or frees one that is no longer used.
    pub(super) fn maintain_snapshot(&self, core: &mut Core) {
        let is_wanted = std::mem::take(&mut core.mem.0.borrow_mut().snapshot_wanted);
        let is_unused = |image: &mut Image| {
            let idle = self.0.platform.clock().now().saturating_since(image.used_at);
            idle > 2 * OFFER_QUIET + INSTALL_PER_PAGE * image.pages.len() as u32
        };
        if core.image.take_if(is_unused).is_some() {
            core.mem.0.borrow_mut().snapshot = None;
        }
        let progress = match core.pending_image.take() {
            Some(pending) => self.publish_snapshot(core, pending),
            None if is_wanted => self.start_snapshot(core),
            None => Ok(()),
        };
        if let Err(error) = progress {
            tracing::error!(%error, "snapshot could not be made");
        }
    }

    /// Has another thread copy the state as it is now, so that this one goes on sending heartbeats.
    fn start_snapshot(&self, core: &mut Core) -> Result<(), StoreFault> {
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = core.applied;
        metadata.term = core.applied_term;
        *metadata.mut_conf_state() = core.mem.0.borrow().conf_state.clone();
        let forgets = self.0.platform.injected(InjectedBug::SnapshotWithoutSessions);
        let (done, pages) = oneshot::channel();
        // Sending fails only if the replica has stopped.
        let job = move |state: &dyn FrozenState| _ = done.send(pages_of(state, forgets));
        self.0.store.read_frozen(&self.0.platform, Box::new(job))?;
        core.pending_image = Some(PendingImage { snapshot, began: self.0.platform.clock().now(), pages });
        Ok(())
    }

    fn publish_snapshot(&self, core: &mut Core, mut pending: PendingImage) -> Result<(), StoreFault> {
        let pages = match pending.pages.try_recv() {
            Err(TryRecvError::Empty) => {
                core.pending_image = Some(pending);
                return Ok(());
            }
            ended => ended.map_err(|error| StoreFault(error.to_string()))??,
        };
        let (mut snapshot, mut mem) = (pending.snapshot, core.mem.0.borrow_mut());
        // A replica that has joined meanwhile would reject it. Raft asks for another one.
        if *snapshot.get_metadata().get_conf_state() != mem.conf_state {
            return Ok(());
        }
        let (index, now) = (snapshot.get_metadata().index, self.0.platform.clock().now());
        let bytes: usize = pages.iter().map(Bytes::len).sum();
        tracing::info!(index, bytes, took_ms = now.saturating_since(pending.began).as_millis(), "snapshot made");
        snapshot.data = (pages.len() as u64).to_be_bytes().to_vec();
        mem.snapshot = Some(snapshot);
        core.image = Some(Image { index, pages, used_at: now });
        Ok(())
    }

    /// Waits for the reply to a snapshot offer, which comes once the follower has all pages. Gives up when pages are no
    /// longer requested.
    pub(super) async fn is_offer_taken<T, E>(&self, call: impl Future<Output = Result<T, E>>) -> bool {
        let mut call = std::pin::pin!(call);
        loop {
            let asked = self.0.pages_asked.get();
            match self.0.platform.clock().timeout(OFFER_QUIET, &mut call).await {
                Ok(answer) => return answer.is_ok(),
                Err(_elapsed) if self.0.pages_asked.get() == asked => {
                    self.0.platform.cover("snapshot offer is repeated");
                    return false;
                }
                Err(_elapsed) => {}
            }
        }
    }

    /// A leader offers a snapshot: fetch its pages, then let Raft see the message. Refused while
    /// another one is being fetched.
    pub(super) async fn fetch_snapshot(&self, message: Message) -> bool {
        if self.0.fetching.replace(true) {
            return false;
        }
        let fetching = Fetching(self);
        let pages = self.fetch_pages(&message).await;
        drop(fetching);
        let Some(pages) = pages else { return false };
        self.0.fetched.borrow_mut().insert(message.get_snapshot().get_metadata().index, pages);
        self.0.core.borrow_mut().inbox.push_back(Input::Messages(vec![message], None));
        self.0.work.notify_one();
        true
    }

    async fn fetch_pages(&self, message: &Message) -> Option<Vec<Bytes>> {
        let snapshot = message.get_snapshot();
        let index = snapshot.get_metadata().index;
        let count = u64::from_be_bytes(snapshot.data.as_slice().try_into().ok()?);
        let address = self.0.core.borrow().members.get(&message.from).cloned()?;
        let mut pages = Vec::new();
        for page in 0..count {
            pages.push(self.fetch_page(&address, StoreId(message.from), index, page).await?);
        }
        self.0.platform.cover("snapshot fetched");
        Some(pages)
    }

    async fn fetch_page(&self, address: &str, leader: StoreId, index: u64, page: u64) -> Option<Bytes> {
        for _ in 0..PAGE_ASKS_MAX {
            let ask = Request::SnapshotPage(proto::plans::SnapshotPage { index, page });
            let request = self.0.peers.new_request();
            match self.0.peers.call(address, leader, request, ask, Bytes::new(), PAGE_WAIT).await {
                Ok(reply) if matches!(reply.answer, Answer::Data(_)) => return Some(reply.payload),
                // The leader has another snapshot by now.
                Ok(_) => return None,
                Err(error) => tracing::debug!(%error, page, "a page of a snapshot did not come"),
            }
        }
        None
    }

    pub(super) fn install(&self, core: &mut Core, snapshot: &Snapshot) -> Result<(), StoreFault> {
        let metadata = snapshot.get_metadata();
        let fetched = std::mem::take(&mut *self.0.fetched.borrow_mut()).remove(&metadata.index);
        let Some(pages) = fetched else { return Err(StoreFault("snapshot without its pages".into())) };
        let mut rows = Vec::new();
        for page in &pages {
            rows.push(rows_of(page).ok_or_else(|| StoreFault("snapshot page is damaged".into()))?);
        }
        // Replace the leader's local rows, which may describe later entries, by this replica's own.
        let applied = encode_applied(metadata.index, metadata.term, metadata.get_conf_state());
        let own = vec![
            (applied_key(), applied),
            (incarnation_key(), encode_incarnation(self.0.config.raft_id, metadata.index)),
        ];
        for page in &mut rows {
            page.retain(|(key, _)| own.iter().all(|(known, _)| known != key));
        }
        rows.push(own);
        self.0.store.replace(&rows)?;
        self.disks_changed();
        self.0.platform.cover("snapshot in place");
        core.mem.0.borrow_mut().reset(metadata.index, metadata.term, metadata.get_conf_state().clone());
        core.applied = metadata.index;
        core.applied_term = metadata.term;
        core.flushed = metadata.index;
        core.snapshot = metadata.index;
        for (key, value) in rows.iter().flatten() {
            if key.starts_with(&[keys::table::APPLIED, 1])
                && let Some(id) = keys::last_u64(key)
            {
                core.members.insert(id, String::from_utf8_lossy(value).into_owned());
            }
        }
        self.0.installed.set(self.0.installed.get() + 1);
        tracing::info!(index = metadata.index, "snapshot installed");
        Ok(())
    }
}

/// Clears `fetching` when dropped, because the fetch is cancelled if the offering leader disconnects.
struct Fetching<'a>(&'a Replica);

impl Drop for Fetching<'_> {
    fn drop(&mut self) {
        self.0.0.fetching.set(false);
    }
}

fn pages_of(state: &dyn FrozenState, forgets_sessions: bool) -> Result<Vec<Bytes>, StoreFault> {
    let (mut pages, mut page) = (Vec::new(), Vec::new());
    state.scan(&[], None, &mut |key, value| {
        if forgets_sessions && matches!(key.first(), Some(&keys::table::SESSION | &keys::table::OUTCOME)) {
            return true;
        }
        push_row(&mut page, key, value);
        if page.len() >= PAGE_BYTES {
            pages.push(Bytes::from(std::mem::take(&mut page)));
        }
        true
    })?;
    pages.push(Bytes::from(page));
    Ok(pages)
}

/// A row of a page: length of the key (u32), key, length of the value (u32), value.
fn push_row(page: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    for bytes in [key, value] {
        page.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
        page.extend_from_slice(bytes);
    }
}

fn rows_of(page: &[u8]) -> Option<Vec<(Vec<u8>, Vec<u8>)>> {
    let mut rows = Vec::new();
    let mut rest = page;
    while !rest.is_empty() {
        let mut take = || {
            let (len, tail) = rest.split_first_chunk::<4>()?;
            let len = u32::from_le_bytes(*len) as usize;
            let (bytes, tail) = tail.split_at_checked(len)?;
            rest = tail;
            Some(bytes.to_vec())
        };
        let key = take()?;
        let value = take()?;
        rows.push((key, value));
    }
    Some(rows)
}

#[cfg(test)]
mod tests {
    use super::super::local_rows::{applied_key, encode_applied, member_key};
    use super::{push_row, rows_of};
    use raft::prelude::ConfState;

    #[test]
    fn golden_bytes_of_a_snapshot_page() {
        let mut page = Vec::new();
        push_row(&mut page, b"k", b"abc");
        push_row(&mut page, b"l", b"");
        assert_eq!(page, *b"\x01\0\0\0k\x03\0\0\0abc\x01\0\0\0l\0\0\0\0");
        assert_eq!(rows_of(&page), Some(vec![(b"k".to_vec(), b"abc".to_vec()), (b"l".to_vec(), Vec::new())]));
        let cuts = (1..page.len()).filter(|len| rows_of(&page[..*len]).is_some());
        assert_eq!(cuts.collect::<Vec<_>>(), [12], "a page cut anywhere but between rows is refused");
    }

    #[test]
    fn golden_bytes_of_the_applied_row() {
        let conf = ConfState { voters: vec![1, 2], learners: vec![3], ..ConfState::default() };
        let bytes = encode_applied(5, 2, &conf);
        assert_eq!(bytes, *b"\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x02\x0a\x02\x01\x02\x12\x01\x03");
        assert_eq!(applied_key(), [0xf0]);
        assert_eq!(member_key(0x0102), [0xf0, 1, 0, 0, 0, 0, 0, 0, 1, 2]);
    }
}
