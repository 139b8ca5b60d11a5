//! State hashes. All replicas hash their state at the same log entries, and `server::maintenance::state_hash_check`
//! compares the results. This finds corruption that no checksum sees, and bugs that make replicas diverge. An outvoted
//! replica drops its state and is rebuilt from its peers.
//!
//! A hash is taken whenever the time that leaders write into commands passes a multiple of `ReplicaConfig::hash_every`.

use super::replica::{Core, Replica};
use crate::store::StoreFault;
use crate::store::row_hash::{OWN_ROWS, RowHash};

/// The index of the entry after which the state was hashed, and the hash or the read error.
pub type Hashed = (u64, Result<u64, String>);

impl Replica {
    /// A hash over the whole state except the replica's local rows; equal at equal applied index.
    ///
    /// # Errors
    /// The state is damaged.
    pub fn state_hash(&self) -> Result<(u64, u64), StoreFault> {
        let mut hash = RowHash::default();
        self.0.store.scan(&[], Some(OWN_ROWS), &mut |key, value| {
            hash.add(key, value);
            true
        })?;
        Ok((self.applied(), hash.finish()))
    }

    /// The latest of the hashes that all replicas take at the same entries.
    pub fn hashed(&self) -> Option<Hashed> {
        self.0.hashed.borrow().clone()
    }

    /// Whether the state is hashed after a command with this timestamp.
    pub(super) fn is_hash_due(&self, core: &mut Core, now_ms: u64) -> bool {
        let round = now_ms / (self.0.config.hash_every.as_millis() as u64).max(1);
        // Just after its start, a replica cannot know whether a command is the first of its interval.
        let is_due = core.hash_round > 0 && round > core.hash_round;
        core.hash_round = core.hash_round.max(round);
        is_due
    }

    /// Hashes the current state in the background.
    pub(super) fn hash_state(&self, index: u64) {
        let hashing = self.0.store.hash(&self.0.platform);
        let this = self.clone();
        self.0.platform.tasks().spawn(async move {
            let hashed = match hashing {
                Ok(hashing) => hashing.await.unwrap_or_else(|_| Err(StoreFault("the hash was given up".into()))),
                Err(fault) => Err(fault),
            };
            *this.0.hashed.borrow_mut() = Some((index, hashed.map_err(|fault| fault.to_string())));
        });
    }

    /// Discards a state that differs from the majority's, and stops. The next start rebuilds it from the peers.
    pub fn drop_state(&self, why: &str) {
        self.stop(why.to_owned());
        if let Err(fault) = self.0.store.clear(&self.0.platform) {
            tracing::error!(%fault, "the state of a replica that differs from the others stays");
        }
    }

    /// Closes the files of a stopped replica, so that it can be started again. Returns `false` while IO is still in
    /// flight; call it again later.
    pub fn let_go(&self) -> bool {
        if self.stopped().is_none() || self.0.writing.get().is_some() || self.0.segments.is_trimming() {
            return false;
        }
        drop(self.0.writer.borrow_mut().take());
        let is_closed = self.0.store.close(&self.0.platform);
        // The segment prewriter ends once the writer is dropped.
        is_closed && self.0.ahead.strong_count() == 0
    }
}
