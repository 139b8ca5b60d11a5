//! Remembers that a database has met damage, whichever thread was reading it.
//!
//! Most readers only pass their error on to a client, and a compaction has no reader at all. The replica looks here instead.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::fault::StoreFault;

/// The first damage that was found in one database. Clones share it.
#[derive(Clone, Default)]
pub struct DamageRecord(Arc<Mutex<Option<String>>>);

impl DamageRecord {
    pub(crate) fn get(&self) -> Option<String> {
        self.first().clone()
    }

    pub(crate) fn note(&self, why: &str) {
        self.first().get_or_insert_with(|| why.to_owned());
    }

    pub(crate) fn clear(&self) {
        self.first().take();
    }

    /// Passes a fault on, and notes it if it shows damage.
    pub(super) fn passing(&self, fault: StoreFault) -> StoreFault {
        if fault.is_damage() {
            self.note(&fault.0);
        }
        fault
    }

    fn first(&self) -> MutexGuard<'_, Option<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
