//! The root key of a process. `requests::volume_keys` wraps and unwraps the keys of volumes with it.

use std::cell::RefCell;
use std::rc::Rc;

use crypto::envelope::RootKey;

/// The root key of a process, once it has one. Cheap to clone; all clones share the key.
#[derive(Clone, Default)]
pub struct Keyring(Rc<RefCell<Option<RootKey>>>);

impl Keyring {
    /// Creates a keyring, with or without a key.
    pub fn new(root: Option<RootKey>) -> Keyring {
        Keyring(Rc::new(RefCell::new(root)))
    }

    pub fn root(&self) -> Option<RootKey> {
        self.0.borrow().clone()
    }

    /// Sets the key for all clones.
    pub fn set(&self, root: RootKey) {
        *self.0.borrow_mut() = Some(root);
    }
}
