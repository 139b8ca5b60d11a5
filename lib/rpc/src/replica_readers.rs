//! The parts of the metadata's replicas that serve on every reactor of their process.
//!
//! A replica registers how its reader is made. Each reactor makes its own when the first call for it arrives there.

use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use platform::shared::Shared;

/// Makes the reader `R` of one replica, on the reactor that calls it.
pub type MakeReader<R> = Arc<dyn Fn() -> R + Send + Sync>;

struct Registered<R> {
    address: String,
    /// The numbers by which calls name the replica.
    numbers: [u64; 2],
    make: MakeReader<R>,
}

/// The replicas of a process. Clones are shared by its reactors.
pub(crate) struct Registry<R>(Shared<Vec<Registered<R>>>);

impl<R> Clone for Registry<R> {
    fn clone(&self) -> Registry<R> {
        Registry(self.0.clone())
    }
}

/// A reader, and what has made it.
type Made<R> = (MakeReader<R>, R);

/// The readers of one reactor.
pub(crate) struct ReplicaReaders<R: ?Sized> {
    registry: OnceCell<Registry<Rc<R>>>,
    made: RefCell<Vec<Made<Rc<R>>>>,
}

impl<R: ?Sized> ReplicaReaders<R> {
    pub(crate) fn new() -> ReplicaReaders<R> {
        ReplicaReaders { registry: OnceCell::new(), made: RefCell::default() }
    }

    pub(crate) fn registry(&self) -> &Registry<Rc<R>> {
        self.registry.get_or_init(|| Registry(Shared::default()))
    }

    /// Makes this reactor serve the replicas of another one. It must not have served any before.
    pub(crate) fn join(&self, registry: Registry<Rc<R>>) {
        self.registry.get_or_init(|| registry);
    }

    /// Replaces the earlier replica of this address.
    pub(crate) fn register(&self, address: &str, numbers: [u64; 2], make: MakeReader<Rc<R>>) {
        let mut replicas = self.registry().0.lock();
        replicas.retain(|replica| replica.address != address);
        replicas.push(Registered { address: address.to_owned(), numbers, make });
    }

    /// The reader of the replica with this number. For 0 it is that of the replica that has started last.
    pub(crate) fn get(&self, number: u64) -> Option<Rc<R>> {
        let replicas = self.registry().0.lock();
        let wanted = replicas.iter().rfind(|replica| number == 0 || replica.numbers.contains(&number))?;
        let mut made = self.made.borrow_mut();
        if let Some((_, reader)) = made.iter().find(|(make, _)| Arc::ptr_eq(make, &wanted.make)) {
            return Some(Rc::clone(reader));
        }
        made.retain(|(make, _)| replicas.iter().any(|replica| Arc::ptr_eq(make, &replica.make)));
        let reader = (wanted.make)();
        made.push((Arc::clone(&wanted.make), Rc::clone(&reader)));
        Some(reader)
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Rc, ReplicaReaders};

    #[test]
    fn each_reactor_has_one_reader_of_the_replica_that_runs_now() {
        let first = ReplicaReaders::<str>::new();
        let second = ReplicaReaders::<str>::new();
        second.join(first.registry().clone());
        first.register("a#1", [1, 1], Arc::new(|| "old".into()));
        first.register("a#2", [2, 2], Arc::new(|| "other".into()));
        let old = second.get(1).expect("it is registered");
        assert!(Rc::ptr_eq(&old, &second.get(1).expect("it is kept")));
        assert!(!Rc::ptr_eq(&old, &first.get(1).expect("it is made there too")));
        first.register("a#1", [1, 7], Arc::new(|| "new".into()));
        let found = [0, 1, 2, 7, 8].map(|number| second.get(number).map(|reader| reader.to_string()));
        assert_eq!(
            found.each_ref().map(Option::as_deref),
            [Some("new"), Some("new"), Some("other"), Some("new"), None]
        );
        assert_eq!(Rc::strong_count(&old), 1);
    }
}
