//! Decides when a mount reserves the locks of a file that is not delegated to it. No IO.
//!
//! A reservation hides who holds which lock, and blocks other clients while its mount stalls. So only locks that change often
//! are reserved, and only as long as no other client has shown an interest in them.

use std::time::Duration;

use platform::clock::Instant;
use proto::tree::rows::Lock;

/// Locks are reserved when this many changes of them were committed within this time.
const BUSY_CHANGES: u32 = 8;
const BUSY_WITHIN: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct LockUse {
    /// The locks of this mount in the leader's row, which a reservation takes over.
    held: Vec<Lock>,
    change_count: u32,
    counted_since: Instant,
    is_ruled_out: bool,
}

impl LockUse {
    /// The leader has granted or released this lock.
    pub fn note_committed(&mut self, lock: Lock, now: Instant) {
        if self.is_ruled_out || tree::locks::set_among(&mut self.held, lock).is_err() {
            return self.rule_out();
        }
        if now >= self.counted_since + BUSY_WITHIN {
            self.change_count = 0;
            self.counted_since = now;
        }
        self.change_count += 1;
    }

    /// A reservation has become these locks.
    pub fn note_returned(&mut self, held: Vec<Lock>) {
        self.held = held;
    }

    /// Another client uses the locks too, or it is unknown which of them this mount has.
    pub fn rule_out(&mut self) {
        self.is_ruled_out = true;
    }

    pub fn is_ruled_out(&self) -> bool {
        self.is_ruled_out
    }

    /// The locks with which a reservation begins, if one is due.
    pub fn to_reserve(&self, now: Instant) -> Option<Vec<Lock>> {
        let is_busy = self.change_count >= BUSY_CHANGES && now < self.counted_since + BUSY_WITHIN;
        (is_busy && !self.is_ruled_out).then(|| self.held.clone())
    }
}
