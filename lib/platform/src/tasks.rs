//! Tasks: futures that run beside each other on this thread.
//!
//! Futures need not be `Send`. Dropping a [`TaskHandle`] lets the task run on; a panic in a task is a broken
//! invariant and is never swallowed: it aborts the process (real) or fails the run (simulated).

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

pub use crate::join::Cancelled;
use crate::join::{BoxedTask, Join, joined};
use crate::mailbox;
use crate::world::cores::CoreId;
use crate::world::executor::TaskKey;
use crate::world::stalls::{StalledUntil, stallable};
use crate::world::{DRIVER, Process};

/// Builds a large future in its box. `Box::pin` builds it on the stack first, and then copies all of it.
#[inline(always)]
pub fn pin_in_place<F: Future>(build: impl FnOnce() -> F) -> Pin<Box<F>> {
    /// The optimiser lets a function that is not inlined return its value straight into the box.
    #[inline(never)]
    fn call<F>(build: impl FnOnce() -> F) -> F {
        build()
    }
    Box::into_pin(Box::write(Box::new_uninit(), call(build)))
}

#[derive(Clone)]
pub struct Tasks {
    kind: Kind,
}

#[derive(Clone)]
enum Kind {
    Real,
    Simulated { process: Rc<Process>, stall: Option<StalledUntil>, core: Option<CoreId> },
}

/// A running task; as a future, its result.
pub struct TaskHandle<T> {
    join: Rc<Join<T>>,
    task: Started,
}

enum Started {
    Real(tokio::task::AbortHandle),
    /// A task of a simulation. It has no key if its process was already dead when it was spawned.
    Simulated {
        process: Rc<Process>,
        key: Option<TaskKey>,
    },
}

impl Tasks {
    pub(crate) fn real() -> Tasks {
        Tasks { kind: Kind::Real }
    }

    pub(crate) fn simulated(process: Rc<Process>, stall: Option<StalledUntil>) -> Tasks {
        let world = &process.world;
        let core = (world.options.prices.is_some() && process.host != DRIVER).then(|| world.cores.add());
        Tasks { kind: Kind::Simulated { process, stall, core } }
    }

    pub(crate) fn core(&self) -> Option<CoreId> {
        match &self.kind {
            Kind::Real => None,
            Kind::Simulated { core, .. } => *core,
        }
    }

    pub(crate) fn stalled_until(&self) -> Option<&StalledUntil> {
        match &self.kind {
            Kind::Real => None,
            Kind::Simulated { stall, .. } => stall.as_ref(),
        }
    }

    /// Starts `future`; it first runs when the caller next waits.
    pub fn spawn<F>(&self, future: F) -> TaskHandle<F::Output>
    where
        F: Future + 'static,
    {
        let join = Join::new();
        let task = self.start(joined(future, join.clone()));
        TaskHandle { join, task }
    }

    fn start(&self, task: BoxedTask) -> Started {
        match &self.kind {
            Kind::Real => Started::Real(tokio::task::spawn_local(AbortOnPanic { future: task }).abort_handle()),
            Kind::Simulated { process, stall, core } => {
                let task = match stall {
                    Some(until) => stallable(task, process.clone(), until.clone()),
                    None => task,
                };
                let key = process.is_alive().then(|| process.world.executor.spawn(process.clone(), *core, task));
                Started::Simulated { process: process.clone(), key }
            }
        }
    }
}

impl<T> TaskHandle<T> {
    /// Drops the task's future at its next chance; nothing if it has finished.
    pub fn abort(&self) {
        match &self.task {
            Started::Real(handle) => handle.abort(),
            Started::Simulated { process, key } => {
                if let Some(key) = key {
                    process.world.executor.abort(*key);
                }
            }
        }
    }

    /// Whether it has returned or was dropped.
    pub fn is_finished(&self) -> bool {
        self.join.is_finished()
    }

    /// Lets it continue without a handle.
    pub fn detach(self) {}
}

impl<T> Future for TaskHandle<T> {
    type Output = Result<T, Cancelled>;
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.join.poll(cx)
    }
}

/// Lets the other tasks that are ready run first.
pub async fn yield_now() {
    let mut yielded = false;
    std::future::poll_fn(|cx| {
        if std::mem::replace(&mut yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Turns a panic of the task into the end of the process: half-changed state must not serve on.
struct AbortOnPanic {
    future: BoxedTask,
}

impl Future for AbortOnPanic {
    type Output = ();
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let bomb = AbortWhenDropped;
        let result = self.future.as_mut().poll(cx);
        std::mem::forget(bomb);
        mailbox::after_poll();
        result
    }
}

/// Aborts the process when it is dropped. That happens only while a panic unwinds, by which time the panic's message
/// has been printed.
pub(crate) struct AbortWhenDropped;

impl Drop for AbortWhenDropped {
    fn drop(&mut self) {
        std::process::abort();
    }
}
