//! What this gateway knows about one client.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use platform::clock::Instant;
use proto::nfs::NfsClientRow;
use tokio::sync::Mutex;

use super::session::{Session, SessionId, SessionStanding};

/// A client that asks for more begins anew, with a single session.
const SESSIONS_MAX: usize = 16;

/// Whether a client has sent RECLAIM_COMPLETE.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reclaim {
    Pending,
    /// It may have sent it to another gateway.
    Unknown,
    Complete,
}

pub(in crate::nfs) struct Client {
    /// The newest state that the leader has told. Until the client uses an export, this is the only copy.
    row: RefCell<Rc<NfsClientRow>>,
    /// Each with the sequence number of its CREATE_SESSION.
    sessions: RefCell<Vec<(u32, Rc<Session>)>>,
    /// The last session generation that has begun at this gateway.
    pub(super) own_generation: Cell<u64>,
    /// See [`Session::arrival`].
    pub(super) arrival: Cell<u64>,
    pub(super) reclaim: Cell<Reclaim>,
    /// The clients that this one was before its machine restarted.
    pub(super) predecessors: RefCell<Vec<u64>>,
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
            reclaim: Cell::new(match row.holder {
                0 => Reclaim::Pending,
                _ if row.has_reclaimed => Reclaim::Complete,
                _ => Reclaim::Unknown,
            }),
            row: RefCell::new(Rc::new(row)),
            sessions: RefCell::default(),
            own_generation: Cell::new(0),
            arrival: Cell::new(0),
            predecessors: RefCell::default(),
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

    /// A session at this gateway, unless the client is known to have begun one elsewhere since.
    pub(super) fn session(&self, id: SessionId) -> Option<Rc<Session>> {
        self.find_session(|_, session| session.id == id)
    }

    /// The session that its last CREATE_SESSION has made, if that had this sequence number.
    pub(super) fn repeated_session(&self, sequence: u32) -> Option<Rc<Session>> {
        self.find_session(|own, _| own == sequence && own == self.row().sequence)
    }

    pub(super) fn has_session(&self) -> bool {
        self.find_session(|_, _| true).is_some()
    }

    /// Whether a new session may share the generation of those that it has here. If so, the unfenced ones are doubted from now on.
    pub(super) fn prepare_to_share(&self) -> bool {
        let sessions = self.sessions.borrow();
        let unfenced =
            || sessions.iter().map(|(_, session)| session).filter(|one| one.standing.get() != SessionStanding::Fenced);
        let may_share = self.has_session() && sessions.len() < SESSIONS_MAX && !unfenced().any(|one| one.is_busy());
        if may_share {
            unfenced().for_each(|session| session.standing.set(SessionStanding::Doubted));
        }
        may_share
    }

    pub(super) fn begin_session(&self, sequence: u32, session: Rc<Session>) {
        self.own_generation.set(session.generation);
        let mut sessions = self.sessions.borrow_mut();
        sessions.retain(|(_, other)| other.generation == session.generation);
        sessions.push((sequence, session));
    }

    pub(super) fn end_session(&self, id: SessionId) {
        self.sessions.borrow_mut().retain(|(_, session)| session.id != id);
    }

    pub(super) fn end_all_sessions(&self) {
        self.sessions.take();
    }

    fn find_session(&self, test: impl Fn(u32, &Session) -> bool) -> Option<Rc<Session>> {
        let generation = self.row().session_generation;
        let sessions = self.sessions.borrow();
        let found =
            sessions.iter().find(|(sequence, session)| session.generation == generation && test(*sequence, session));
        found.map(|(_, session)| Rc::clone(session))
    }

    /// A client that waits for a reply need not send anything.
    pub(super) fn needs_renewal(&self) -> bool {
        self.heard_at.get() >= self.renewed_at.get() || self.find_session(|_, session| session.is_busy()).is_some()
    }
}
