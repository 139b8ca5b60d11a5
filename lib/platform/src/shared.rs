//! The few values that all reactors of a process use. Everything else belongs to one reactor.
//!
//! `cargo xtask tidy` lists the files that may use this type, and clippy refuses a lock that is held across an `await`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A value behind a lock that is held only briefly. Clones name the same value.
#[derive(Default, Debug)]
pub struct Shared<T>(Arc<Mutex<T>>);

impl<T> Shared<T> {
    /// Shares `value`.
    pub fn new(value: T) -> Shared<T> {
        Shared(Arc::new(Mutex::new(value)))
    }

    /// A panic ends the process, so a poisoned lock needs no handling.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set(&self, value: T) {
        *self.lock() = value;
    }
}

impl<T: Clone> Shared<T> {
    /// A copy of the value.
    pub fn get(&self) -> T {
        self.lock().clone()
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Shared<T> {
        Shared(Arc::clone(&self.0))
    }
}
