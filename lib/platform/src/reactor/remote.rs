//! A handle, usable from any reactor, on a value that stays on its own.

use std::marker::PhantomData;
use std::sync::Arc;

use super::{Reactor, ReactorEnded};
use crate::Platform;

/// Names a value that need not be `Send`. The value is dropped on its reactor after the last clone of the handle.
#[derive(Clone)]
pub struct Remote<T> {
    place: Arc<Place>,
    value: PhantomData<fn() -> T>,
}

struct Place {
    reactor: Reactor,
    key: u64,
}

impl<T: Clone + 'static> Remote<T> {
    /// Keeps `value`, which should be cheap to clone, on the reactor of `platform`.
    pub fn new(platform: &Platform, value: T) -> Remote<T> {
        let own = platform.own_reactor();
        let values = own.values.upgrade().unwrap_or_default();
        let key = values.next_key.replace(values.next_key.get() + 1);
        values.by_key.borrow_mut().insert(key, Box::new(value));
        Remote { place: Arc::new(Place { reactor: own.address.clone(), key }), value: PhantomData }
    }

    /// The reactor that has the value.
    pub fn reactor(&self) -> &Reactor {
        &self.place.reactor
    }

    /// The value, if it is on the reactor of `platform`.
    pub fn local(&self, platform: &Platform) -> Option<T> {
        let own = Some(platform.own_reactor()).filter(|own| own.address == self.place.reactor)?;
        own.values.upgrade()?.by_key.borrow().get(&self.place.key)?.downcast_ref().cloned()
    }

    /// Runs `message` with the value, without waiting.
    pub fn send(&self, message: impl FnOnce(T) + Send + 'static) {
        let this = self.clone();
        self.reactor().send(move |platform| message(this.at_home(platform)));
    }

    /// Runs the future that `make` returns beside the value. On the caller's own reactor this is a plain call, which
    /// ends if the caller stops waiting.
    pub async fn call<F>(
        &self,
        caller: &Platform,
        make: impl FnOnce(T) -> F + Send + 'static,
    ) -> Result<F::Output, ReactorEnded>
    where
        F: Future<Output: Send> + 'static,
    {
        if let Some(value) = self.local(caller) {
            return Ok(make(value).await);
        }
        let this = self.clone();
        caller.run_on(self.reactor(), move |platform| make(this.at_home(platform))).await
    }

    /// The value, for code that runs on its reactor.
    ///
    /// # Panics
    /// On another reactor.
    pub fn at_home(&self, platform: &Platform) -> T {
        self.local(platform).expect("a value stays while it has a handle and its reactor receives")
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let key = self.key;
        self.reactor.send(move |platform| {
            drop(platform.own_reactor().values.upgrade().and_then(|values| values.by_key.borrow_mut().remove(&key)));
        });
    }
}
