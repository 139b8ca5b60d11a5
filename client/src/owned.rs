//! The volumes that this reactor has attached. An operation that attaches a volume briefly checks here, so that it does
//! not fence the reactor's own clients.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use types::ids::VolumeId;

/// The volumes of a reactor, by number.
#[derive(Default)]
pub(crate) struct Owned(RefCell<BTreeMap<VolumeId, Weak<dyn StopReason>>>);

/// Tells whether a volume's owner has stopped, without depending on the volume layer's error type.
trait StopReason {
    fn is_set(&self) -> bool;
}

impl<E> StopReason for RefCell<Option<E>> {
    fn is_set(&self) -> bool {
        self.borrow().is_some()
    }
}

impl Owned {
    /// Records that this reactor owns a volume, until the stop reason is set or dropped.
    pub(crate) fn note<E: 'static>(&self, volume: VolumeId, stop_reason: &Rc<RefCell<Option<E>>>) {
        let mut all = self.0.borrow_mut();
        all.retain(|_, stop_reason| stop_reason.strong_count() > 0);
        all.insert(volume, Rc::<RefCell<Option<E>>>::downgrade(stop_reason));
    }

    /// Whether this reactor has a volume attached.
    pub(crate) fn has(&self, volume: VolumeId) -> bool {
        let stop_reason = self.0.borrow().get(&volume).and_then(Weak::upgrade);
        stop_reason.is_some_and(|stop_reason| !stop_reason.is_set())
    }

    /// Whether this reactor still has a handle to the volume, even one that was fenced.
    pub(crate) fn is_held(&self, volume: VolumeId) -> bool {
        self.0.borrow().get(&volume).is_some_and(|stop_reason| stop_reason.strong_count() > 0)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;

    use types::ids::VolumeId;

    use super::Owned;

    #[test]
    fn volume_is_owned_until_it_is_fenced_or_dropped() {
        let owned = Owned::default();
        let first = Rc::new(RefCell::new(None::<&str>));
        let second = Rc::new(RefCell::new(None::<&str>));
        owned.note(VolumeId(1), &first);
        owned.note(VolumeId(2), &second);
        assert!(owned.has(VolumeId(1)) && owned.has(VolumeId(2)) && !owned.has(VolumeId(3)));
        *first.borrow_mut() = Some("fenced");
        drop(second);
        assert!(!owned.has(VolumeId(1)) && !owned.has(VolumeId(2)));
        assert!(owned.is_held(VolumeId(1)) && !owned.is_held(VolumeId(2)) && !owned.is_held(VolumeId(3)));
        assert_eq!(Rc::strong_count(&first), 1);
    }
}
