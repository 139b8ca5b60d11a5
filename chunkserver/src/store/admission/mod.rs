//! Admits background work by the disk's measured busy time, as Ceph's mClock does: only the store sees all requests.
//!
//! An executor, or the scrub, asks for the turn of a piece and then sends its requests. Requests themselves never wait
//! here, so a wait holds no payload and runs into no timeout. `schedule` decides.

mod schedule;

use std::cell::{RefCell, RefMut};
use std::time::Duration;

use platform::clock::Instant;
use proto::background::{Admit, AdmitAnswer, RepairShare};
use tokio::sync::Notify;
use types::ids::RequestId;

use self::schedule::{BackgroundPiece, Begun, Schedule, Ticket};
use super::Store;

/// The longest time for which a call is held before its caller has to ask again.
const HELD_MAX: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Admission {
    schedule: RefCell<Schedule>,
    /// Woken when a background request ends or a piece leaves the queue.
    changed: Notify,
}

/// A read or an append that shares the disk's time until this is dropped.
pub(crate) struct CountedRequest<'a> {
    store: &'a Store,
    /// `None` for a client's request.
    background: Option<Begun>,
    bytes: Option<u64>,
}

impl CountedRequest<'_> {
    pub(crate) fn succeed(mut self, len: usize) {
        self.bytes = Some(len as u64);
    }
}

impl Drop for CountedRequest<'_> {
    fn drop(&mut self) {
        let Some(begun) = self.background else { return self.store.schedule().end_client() };
        self.store.schedule().end_background(begun, self.bytes);
        self.store.0.admission.changed.notify_waiters();
    }
}

struct Queued<'a> {
    store: &'a Store,
    ticket: Ticket,
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.store.schedule().leave(self.ticket);
        self.store.0.admission.changed.notify_waiters();
    }
}

impl Store {
    /// Waits a while for the turn of the piece whose requests will have this id.
    pub(crate) async fn admit(&self, request: RequestId, ask: Admit) -> AdmitAnswer {
        let clock = self.0.platform.clock();
        let began = clock.now();
        self.learn_share(ask.repair_share);
        if !self.wait_for_link(ask, began + HELD_MAX).await {
            let held_ms = clock.now().saturating_since(began).as_millis() as u64;
            return AdmitAnswer { is_admitted: false, held_ms, has_clients: true };
        }
        let piece = BackgroundPiece { request, rank: ask.rank(), bytes: ask.bytes };
        let queued =
            Queued { store: self, ticket: self.schedule().enqueue(piece, Duration::from_millis(ask.waited_ms)) };
        let is_admitted = loop {
            let changed = self.0.admission.changed.notified();
            let Err(pause) = self.schedule().try_admit(queued.ticket) else { break true };
            let left = (began + HELD_MAX).saturating_since(clock.now());
            if left.is_zero() {
                // The pieces of a disk that hangs are admitted, so that they fail instead of waiting.
                break self.0.disk.activity().hangs(clock.now());
            }
            // The timeout is no failure: it is the time to try again.
            let _ = clock.timeout(pause.max(Duration::from_micros(100)).min(left), changed).await;
        };
        let held_ms = clock.now().saturating_since(began).as_millis() as u64;
        AdmitAnswer { is_admitted, held_ms, has_clients: self.has_clients() }
    }

    /// Many executors may want pieces of this machine, so it guards its own link. Returns false if that has no room until `deadline`.
    async fn wait_for_link(&self, ask: Admit, deadline: Instant) -> bool {
        let clock = self.0.platform.clock();
        let share = RepairShare::stated(ask.repair_share).thousandths(ask.rank());
        loop {
            let wait = self.0.platform.meters().link_share.wait_for(share, clock.now());
            if wait.is_zero() || clock.now() >= deadline {
                return wait.is_zero();
            }
            clock.sleep_until(deadline.min(clock.now() + wait)).await;
        }
    }

    pub(crate) fn count_client_request(&self) -> CountedRequest<'_> {
        self.schedule().begin_client();
        CountedRequest { store: self, background: None, bytes: None }
    }

    pub(crate) fn count_background_request(&self, request: RequestId) -> CountedRequest<'_> {
        CountedRequest { store: self, background: Some(self.schedule().begin_background(request)), bytes: None }
    }

    /// Whether it has served a client within the last second.
    pub(crate) fn has_clients(&self) -> bool {
        self.schedule().has_clients()
    }

    /// Whether a request of `len` bytes belongs to an admitted piece that has further requests.
    pub(super) fn is_part_of_larger_piece(&self, request: RequestId, len: usize) -> bool {
        self.0.admission.schedule.borrow().admitted_bytes(request).is_some_and(|bytes| bytes > len as u64)
    }

    /// Whether it has admitted a piece of a repair or a drain within the last seconds.
    pub(super) fn is_repairing(&self) -> bool {
        self.schedule().is_repairing()
    }

    /// See [`proto::chunk::InventoryPage::piece_bytes_per_s`].
    pub(super) fn piece_bytes_per_s(&self) -> Option<u64> {
        self.schedule().piece_bytes_per_s()
    }

    pub(super) fn learn_share(&self, percent: Option<u32>) {
        if percent.is_some() {
            self.schedule().share = RepairShare::stated(percent);
        }
    }

    fn schedule(&self) -> RefMut<'_, Schedule> {
        let now = self.0.platform.clock().now();
        let mut schedule = self.0.admission.schedule.borrow_mut();
        schedule.advance(now, self.0.disk.activity().busy(now));
        schedule
    }
}
