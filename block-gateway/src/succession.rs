//! Which forwarded clients may resume at an attachment without holding a link to it.
//!
//! A client that got no answer may have gone to another node and written newer data there. Its first node must not
//! repeat the old write then. So a client resumes only if no new client was admitted while its link was gone. Epochs
//! record that: an admission shuts out all earlier epochs, and follows a new epoch if the present one has lost a link.

use std::cell::Cell;

use client::volume::Ownership;
use platform::clock::Instant;
use types::ids::VolumeId;

pub(crate) struct Succession {
    volume: VolumeId,
    /// The lowest epoch from which clients may resume: no new client was admitted while a client of this or a later
    /// epoch had no link.
    resumes_from: Cell<u64>,
    /// The last epoch in which a link was dropped for its silence.
    expelled_in: Cell<Option<u64>>,
    /// New clients wait until this time, so that the clients of the previous owner can resume here first.
    pub admits_from: Cell<Option<Instant>>,
}

impl Succession {
    /// For a volume that was just attached. The clients of the owner before may resume.
    pub(crate) fn new(now: Ownership) -> Succession {
        Succession {
            volume: now.volume,
            resumes_from: Cell::new(now.epoch - 1),
            expelled_in: Cell::new(None),
            admits_from: Cell::new(None),
        }
    }

    pub(crate) fn may_resume(&self, since: Ownership) -> bool {
        since.volume == self.volume && since.epoch >= self.resumes_from.get()
    }

    pub(crate) fn note_expelled(&self, epoch: u64) {
        self.expelled_in.set(Some(epoch));
    }

    /// Admits a new client in `epoch`. Returns false if the epoch must rise first.
    #[must_use]
    pub(crate) fn admit(&self, epoch: u64) -> bool {
        self.resumes_from.set(epoch);
        self.expelled_in.get() != Some(epoch)
    }
}

#[cfg(test)]
mod tests {
    use types::ids::VolumeId;

    use super::{Ownership, Succession};

    fn at(epoch: u64) -> Ownership {
        Ownership { volume: VolumeId(7), epoch }
    }

    #[test]
    fn clients_of_the_owner_before_resume_until_a_new_client_is_admitted() {
        let succession = Succession::new(at(5));
        assert_eq!([3, 4, 5].map(|epoch| succession.may_resume(at(epoch))), [false, true, true]);
        assert!(!succession.may_resume(Ownership { volume: VolumeId(8), epoch: 5 }));
        assert!(succession.admit(5));
        assert_eq!([4, 5].map(|epoch| succession.may_resume(at(epoch))), [false, true]);
    }

    #[test]
    fn after_a_link_was_expelled_only_a_new_epoch_admits() {
        let succession = Succession::new(at(5));
        succession.note_expelled(5);
        assert!(succession.may_resume(at(5)));
        assert!(!succession.admit(5));
        assert!(succession.admit(6));
        assert!(!succession.may_resume(at(5)));
    }
}
