//! A session: the slots through which a client's calls run exactly once, for as long as it stays with this gateway.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use platform::fair_budget::Portion;
use tokio::sync::{Mutex, MutexGuard};

use super::status::{Result, Status, require};
use crate::nfs::request::RECORD_LEN_MAX;
use crate::nfs::xdr::{Reader, Writer};

pub const OPERATIONS_MAX: u32 = 16;
pub(super) const KEPT_REPLY_LEN_MAX: u32 = 4096;
const SLOTS_MAX: u32 = 32;
/// No call with its SEQUENCE is shorter, and no reply.
const MESSAGE_LEN_MIN: u32 = 88;
/// Half of the slots may wait for locks.
const WAITERS_DIVISOR: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SessionId {
    pub client: u64,
    /// Its upper half has the session generation, and the rest is random.
    pub nonce: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct ChannelLimits {
    pub(super) request_len: u32,
    pub(super) reply_len: u32,
    pub(super) kept_reply_len: u32,
    pub(super) operations: u32,
    pub(super) slots: u32,
}

pub(super) struct Session {
    pub id: SessionId,
    /// The client's session generation, which its other sessions at this gateway share.
    pub generation: u64,
    /// The generation since which the client has used no other gateway.
    pub arrival: u64,
    pub limits: ChannelLimits,
    pub standing: Cell<SessionStanding>,
    slots: Vec<Mutex<Slot>>,
    lock_waiters: Rc<()>,
}

/// A gateway that refuses a session can fence it only if its client has a row. So a client may have abandoned a session from before that
/// time unnoticed, and calls of it may still arrive.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SessionStanding {
    /// It began, or was still in use, after its client was stored.
    Fenced,
    Unfenced,
    /// It is unfenced, and a later session shares its generation. It changes nothing until the client shows that it still uses it.
    Doubted,
}

#[derive(Default)]
pub(super) struct Slot {
    sequence: u32,
    /// Whether the client was stored when the last call was answered.
    pub was_client_stored: bool,
    /// Of the last call; `None` before the first.
    fingerprint: Option<u64>,
    pub reply: Option<(Bytes, Portion)>,
}

impl SessionId {
    pub(super) fn new(client: u64, generation: u64, random: u32) -> SessionId {
        SessionId { client, nonce: generation << 32 | u64::from(random) }
    }

    pub(super) fn is_of_generation(self, generation: u64) -> bool {
        self.nonce >> 32 == generation & u64::from(u32::MAX)
    }

    pub(super) fn decode(reader: &mut Reader) -> Option<SessionId> {
        Some(SessionId { client: reader.fixed()?, nonce: reader.fixed()? })
    }

    pub(super) fn encode(self, out: &mut Writer) -> &mut Writer {
        out.hyper(self.client).hyper(self.nonce)
    }
}

impl ChannelLimits {
    /// Reads what a client asks for, and lowers it to what the server grants.
    pub(super) fn decode(reader: &mut Reader) -> Option<ChannelLimits> {
        let _padding = reader.word()?;
        let limits = ChannelLimits {
            request_len: reader.word()?.min(RECORD_LEN_MAX as u32),
            reply_len: reader.word()?.min(RECORD_LEN_MAX as u32),
            kept_reply_len: reader.word()?.min(KEPT_REPLY_LEN_MAX),
            operations: reader.word()?.min(OPERATIONS_MAX),
            slots: reader.word()?.min(SLOTS_MAX),
        };
        reader.list(1, Reader::word).map(|_rdma| limits)
    }

    pub(super) fn encode(self, out: &mut Writer) {
        out.word(0).word(self.request_len).word(self.reply_len).word(self.kept_reply_len);
        out.word(self.operations).word(self.slots).word(0);
    }

    pub(super) fn is_usable(self) -> bool {
        self.request_len.min(self.reply_len) >= MESSAGE_LEN_MIN && self.operations > 0 && self.slots > 0
    }
}

impl Session {
    pub fn new(id: SessionId, generation: u64, arrival: u64, limits: ChannelLimits) -> Session {
        Session {
            id,
            generation,
            arrival,
            limits,
            standing: Cell::new(SessionStanding::Unfenced),
            slots: (0..limits.slots).map(|_| Mutex::default()).collect(),
            lock_waiters: Rc::default(),
        }
    }

    /// Waits for the call that runs in this slot. Linux would pause for 15 seconds if it were told to try again.
    pub async fn slot(&self, index: u32) -> Result<MutexGuard<'_, Slot>> {
        Ok(self.slots.get(index as usize).ok_or(Status::BADSLOT)?.lock().await)
    }

    pub fn is_busy(&self) -> bool {
        self.slots.iter().any(|slot| slot.try_lock().is_err())
    }

    /// The permission for a call to wait for a lock. Other slots stay free for the calls that release locks.
    pub fn lock_waiter(&self) -> Option<Rc<()>> {
        (Rc::strong_count(&self.lock_waiters) <= self.slots.len() / WAITERS_DIVISOR)
            .then(|| Rc::clone(&self.lock_waiters))
    }
}

impl Slot {
    /// Returns true for a new call, and false for the last one again.
    pub fn advance(&mut self, sequence: u32, fingerprint: u64) -> Result<bool> {
        if let Some(last) = self.fingerprint.filter(|_| sequence == self.sequence) {
            return require(last == fingerprint, Status::SEQ_FALSE_RETRY).map(|()| false);
        }
        require(sequence == self.sequence.wrapping_add(1), Status::SEQ_MISORDERED)?;
        *self = Slot { sequence, fingerprint: Some(fingerprint), reply: None, ..*self };
        Ok(true)
    }
}
