//! What this gateway knows about one client.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use platform::clock::Instant;
use proto::nfs::NfsClientRow;
use tokio::sync::Mutex;

use super::session::Session;

pub(in crate::nfs) struct Client {
    /// The newest state that the leader has told. Until the client uses an export, this is the only copy.
    row: RefCell<Rc<NfsClientRow>>,
    session: RefCell<Option<Rc<Session>>>,
    /// The client that this one was before its machine restarted.
    pub(super) predecessor: Cell<Option<u64>>,
    pub(super) heard_at: Cell<Instant>,
    /// When the last report was sent that the leader has answered.
    pub(super) renewed_at: Cell<Instant>,
    pub(super) told_expiry_count: Cell<u64>,
    /// Held while its row is stored or a session begins.
    pub(super) changing: Mutex<()>,
}

impl Client {
    pub(super) fn new(row: NfsClientRow, now: Instant) -> Client {
        Client {
            row: RefCell::new(Rc::new(row)),
            session: RefCell::default(),
            predecessor: Cell::default(),
            heard_at: Cell::new(now),
            renewed_at: Cell::new(now),
            told_expiry_count: Cell::new(0),
            changing: Mutex::new(()),
        }
    }

    pub fn row(&self) -> Rc<NfsClientRow> {
        Rc::clone(&self.row.borrow())
    }

    pub(super) fn is_stored(&self) -> bool {
        self.row.borrow().holder != 0
    }

    /// The leader's answers may arrive out of order.
    pub(super) fn observe(&self, row: NfsClientRow) {
        if row.generation >= self.row().generation {
            self.row.replace(Rc::new(row));
        }
    }

    /// Its session at this gateway, unless it is known to have begun a later one.
    pub(super) fn session(&self) -> Option<Rc<Session>> {
        self.session.borrow().clone().filter(|session| session.generation == self.row().session_generation)
    }

    pub(super) fn begin_session(&self, session: Rc<Session>) {
        self.session.replace(Some(session));
    }

    pub(super) fn end_session(&self) {
        self.session.take();
    }

    /// A client that waits for a reply need not send anything.
    pub(super) fn needs_renewal(&self) -> bool {
        self.heard_at.get() >= self.renewed_at.get() || self.session().is_some_and(|session| session.is_busy())
    }
}
