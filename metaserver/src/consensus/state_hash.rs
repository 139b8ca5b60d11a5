//! Whether the states of all replicas are alike. Each takes a hash of its state at the same entries of the log, and
//! the service compares them (`server/likeness.rs`): rot that no checksum sees, and a mistake that made replicas
//! differ, cost the one that is outvoted its state, which the others fill anew.
//!
//! The moments: whenever the time that leaders write into commands passes a multiple of `ReplicaConfig::hash_every`.

use super::replica::{Core, Replica};
use crate::store::StoreFault;
use crate::store::row_hash::{OWN_ROWS, RowHash};

/// A state's hash and the index of the entry behind which it was taken; the reason if it could not be read.
pub type Hashed = (u64, Result<u64, String>);

impl Replica {
    /// A hash over the whole state except what is the replica's own; equal at equal applied index.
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

    /// The last hash that was taken at a moment that all replicas have in common.
    pub fn hashed(&self) -> Option<Hashed> {
        self.0.hashed.borrow().clone()
    }

    /// Whether the state is hashed behind a command of this time.
    pub(super) fn is_hash_due(&self, core: &mut Core, now_ms: u64) -> bool {
        let round = now_ms / (self.0.config.hash_every.as_millis() as u64).max(1);
        // After its start a replica does not know whether it is the first of its round.
        let is_due = core.hash_round > 0 && round > core.hash_round;
        core.hash_round = core.hash_round.max(round);
        is_due
    }

    /// Takes the hash of the state as it is now, behind this replica's back.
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

    /// Gives up the state, of which the others have another one, and stops: the next start is filled by them.
    pub fn drop_state(&self, why: &str) {
        self.stop(why.to_owned());
        if let Err(fault) = self.0.store.replace(&[]) {
            tracing::error!(%fault, "the state of a replica that differs from the others stays");
        }
    }

    /// Lets go of the files of a replica that has stopped, so that it can be started again. `false`: something of it
    /// still reads or writes; ask again later.
    pub fn let_go(&self) -> bool {
        if self.stopped().is_none() || self.0.writing.get().is_some() {
            return false;
        }
        drop(self.0.writer.borrow_mut().take());
        self.0.store.close(&self.0.platform);
        // Who writes log segments ahead ends when the writer is gone.
        self.0.ahead.strong_count() == 0
    }
}
