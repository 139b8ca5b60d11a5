//! The root key of a process. `requests::volume_keys` wraps and unwraps the keys of volumes with it.

use std::cell::RefCell;
use std::rc::Rc;

use crypto::envelope::RootKey;

/// The root key of a process, once it has one. Cheap to clone; all clones are the same.
#[derive(Clone, Default)]
pub struct Keyring(Rc<RefCell<Option<RootKey>>>);

impl Keyring {
    /// One that has a key, or not yet.
    pub fn new(root: Option<RootKey>) -> Keyring {
        Keyring(Rc::new(RefCell::new(root)))
    }

    /// The key.
    pub fn root(&self) -> Option<RootKey> {
        self.0.borrow().clone()
    }

    /// From now on this is the key.
    pub fn set(&self, root: RootKey) {
        *self.0.borrow_mut() = Some(root);
    }
}
