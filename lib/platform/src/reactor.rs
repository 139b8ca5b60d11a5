//! Reactors: the threads of a process that run tasks. Each has its own [`Platform`], runtime and io_uring.
//!
//! State belongs to one reactor. Another reactor reaches it by a message, which is a closure: the closure is `Send` and
//! the future that it makes is not, so the compiler refuses state that would leak. [`remote::Remote`] names a value on
//! its reactor.
//!
//! Invariants:
//! - messages of one sender begin in their order, and what has begun runs to its end even if the caller stops waiting;
//! - the queue has no limit, so callers bound what they have in flight;
//! - with one reactor, a call is a function call.

pub mod remote;

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use tokio::sync::oneshot;

use crate::mailbox::{Mailbox, Receiver};
use crate::meter::Meters;
use crate::{Machine, Platform, RunOptions};

/// With at least this many reactors, the first one is left to the metadata, which keeps it busy enough.
const MANY_REACTORS: usize = 4;

/// Whether so many reactors leave the first one to the metadata.
pub fn leave_first_to_metadata(count: usize) -> bool {
    count >= MANY_REACTORS
}

/// The reactors, out of `count`, over which stores, volumes, NFS clients and the connections of other nodes are spread.
/// With few cores they stay together on the first, because waking a thread for each disk request costs more than it gains.
pub fn storing(count: usize) -> Range<usize> {
    if count >= MANY_REACTORS { 1..count } else { 0..1 }
}

/// The reactors, out of `count`, over which S3 connections are spread.
pub fn serving(count: usize) -> Range<usize> {
    usize::from(count >= MANY_REACTORS)..count
}

/// The reactor, out of `count`, of the admin API and of the background work that it starts. It is not the last one, which
/// repairs.
pub fn administering(count: usize) -> usize {
    if count >= MANY_REACTORS { count - 2 } else { 0 }
}

/// The address of a reactor. Cheap to clone, and `Send`.
#[derive(Clone)]
pub struct Reactor(Arc<Mailbox>);

/// The reactor has ended. The message may or may not have been carried out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the process is stopping")]
pub struct ReactorEnded;

/// A platform's view of its own reactor.
pub(crate) struct OwnReactor {
    address: Reactor,
    /// Owned by the task that receives messages, because the values refer to the platform.
    values: Weak<SharedValues>,
}

/// The values of one reactor that have a [`remote::Remote`].
#[derive(Default)]
struct SharedValues {
    by_key: RefCell<BTreeMap<u64, Box<dyn Any>>>,
    next_key: Cell<u64>,
}

impl Reactor {
    /// Runs `message` on this reactor, without waiting. It is dropped if the reactor has ended.
    pub fn send(&self, message: impl FnOnce(&Platform) + Send + 'static) {
        self.0.push(Box::new(|platform| message(platform.downcast_ref().expect("the receiver passes its platform"))));
    }

    /// Messages that have not begun.
    pub fn queue_len(&self) -> usize {
        self.0.len()
    }

    /// For how long its thread has not been waiting for work. A simulated reactor is busy only if work has prices.
    pub fn busy_time(&self) -> std::time::Duration {
        self.0.busy_time()
    }

    /// Takes no more messages. The thread of a started reactor then drops its tasks and ends.
    pub fn end(&self) {
        self.0.close();
    }
}

impl PartialEq for Reactor {
    fn eq(&self, other: &Reactor) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Platform {
    /// The reactor that this platform belongs to.
    pub fn reactor(&self) -> &Reactor {
        &self.own_reactor().address
    }

    /// Starts another reactor of this process. It shares the clock's origin and the meters.
    ///
    /// # Errors
    /// The system refuses a thread.
    pub fn start_reactor(&self, name: &str) -> std::io::Result<Reactor> {
        let Machine::Real { engine, .. } = self.inner.machine else {
            return Ok(self.start_simulated_reactor().reactor().clone());
        };
        let address = Reactor(Arc::default());
        let own = address.clone();
        let meters = self.meters().clone();
        // The receiver must be a task: only a woken task keeps the runtime from parking.
        let main = move |platform: Platform| platform.tasks().spawn(platform.become_reactor(own, meters));
        self.blocking_pool().start_thread(name, move || _ = crate::run_with(RunOptions { engine }, main))?;
        Ok(address)
    }

    /// Starts another reactor of a simulated process. It runs on this thread, so checkers may use its platform.
    ///
    /// # Panics
    /// On a real machine.
    pub fn start_simulated_reactor(&self) -> Platform {
        let Machine::Simulated(process) = &self.inner.machine else { panic!("the machine is real") };
        let platform = Platform::simulated(process.clone(), Some(Rc::default()));
        platform.tasks().spawn(platform.become_reactor(Reactor(Arc::default()), self.meters().clone()));
        platform
    }

    /// Returns the task that receives its messages.
    fn become_reactor(&self, address: Reactor, meters: Meters) -> impl Future<Output = ()> + use<> {
        self.inner.meters.get_or_init(|| meters);
        let values = Rc::default();
        self.inner.reactor.get_or_init(|| OwnReactor { address: address.clone(), values: Rc::downgrade(&values) });
        receive(self.clone(), Receiver::new(address.0), values)
    }

    /// Runs the future that `make` returns as a task of `reactor`. The message is sent at once.
    pub fn run_on<F, M>(
        &self,
        reactor: &Reactor,
        make: M,
    ) -> impl Future<Output = Result<F::Output, ReactorEnded>> + use<F, M>
    where
        M: FnOnce(&Platform) -> F + Send + 'static,
        F: Future<Output: Send> + 'static,
    {
        let caller = self.reactor().clone();
        let (answer, answered) = oneshot::channel();
        reactor.send(move |platform| {
            let work = make(platform);
            platform.tasks().spawn(async move {
                let output = work.await;
                // The answer is a message too: waking the caller's task from here would cost a system call each time.
                caller.send(move |_| drop(answer.send(output)));
            });
        });
        async { answered.await.map_err(|_| ReactorEnded) }
    }

    /// The first reactor begins to receive when its address is first asked for.
    fn own_reactor(&self) -> &OwnReactor {
        self.inner.reactor.get_or_init(|| {
            let address = Reactor(Arc::default());
            let values = Rc::default();
            let own = OwnReactor { address: address.clone(), values: Rc::downgrade(&values) };
            self.tasks().spawn(receive(self.clone(), Receiver::new(address.0), values));
            own
        })
    }
}

/// Carries out messages until the mailbox is closed.
async fn receive(platform: Platform, receiver: Receiver, _values: Rc<SharedValues>) {
    match (&platform.inner.machine, platform.tasks().core()) {
        (Machine::Real { .. }, _) => receiver.attach_to_thread(),
        (Machine::Simulated(process), Some(core)) => process.world.cores.report_to(core, receiver.mailbox()),
        (Machine::Simulated(_), None) => {}
    }
    let mut batch = Vec::new();
    while receiver.take(&mut batch).await {
        if let Machine::Simulated(process) = &platform.inner.machine {
            crate::world::stalls::delay(process, platform.tasks().stalled_until(), batch.len()).await;
        }
        for message in batch.drain(..) {
            message(&platform);
        }
        // Otherwise a steady stream of messages would starve the tasks that they start.
        crate::tasks::yield_now().await;
    }
}
