//! The queue of a reactor's messages.
//!
//! Waking a task on another thread costs a system call, so a sender wakes the receiver only if its thread is parked. A
//! running thread looks for messages after each poll of a task, and once more before it parks.

use std::any::Any;
use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

/// A closure for the receiving reactor to run. It gets that reactor's `Platform` as `dyn Any`, because `Platform` is
/// built on this module.
type Message = Box<dyn FnOnce(&dyn Any) + Send>;

thread_local! {
    /// The mailbox of the real reactor on this thread.
    static OF_THREAD: RefCell<Option<Arc<Mailbox>>> = const { RefCell::new(None) };
}

#[derive(Default)]
pub(crate) struct Mailbox {
    queue: Mutex<MessageQueue>,
    /// Set when a sender has not woken the receiver because its thread was running. It is only a hint: the decision to
    /// park is made under the lock.
    is_wake_due: AtomicBool,
}

#[derive(Default)]
struct MessageQueue {
    messages: Vec<Message>,
    receiver: Option<Waker>,
    /// `None` while the thread is parked, and for a simulated reactor.
    running_since: Option<Instant>,
    /// For how long the thread has run before that.
    busy: Duration,
    is_closed: bool,
}

/// The receiving end; closes the mailbox when it is dropped.
pub(crate) struct Receiver(Arc<Mailbox>);

impl Mailbox {
    pub(crate) fn push(&self, message: Message) {
        let mut queue = self.lock();
        if queue.is_closed {
            return;
        }
        queue.messages.push(message);
        if queue.running_since.is_some() { self.is_wake_due.store(true, Ordering::Relaxed) } else { wake(queue) }
    }

    pub(crate) fn len(&self) -> usize {
        self.lock().messages.len()
    }

    pub(crate) fn busy_time(&self) -> Duration {
        self.lock().busy_time()
    }

    /// For a simulated reactor.
    pub(crate) fn add_busy_time(&self, time: Duration) {
        self.lock().busy += time;
    }

    pub(crate) fn close(&self) {
        let mut queue = self.lock();
        queue.is_closed = true;
        // Dropped after the lock is released, because dropping a message may send another.
        let _undelivered = std::mem::take(&mut queue.messages);
        wake(queue);
    }

    fn lock(&self) -> MutexGuard<'_, MessageQueue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl MessageQueue {
    fn busy_time(&self) -> Duration {
        self.busy + self.running_since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

impl Receiver {
    pub(crate) fn new(mailbox: Arc<Mailbox>) -> Receiver {
        Receiver(mailbox)
    }

    pub(crate) fn mailbox(&self) -> Arc<Mailbox> {
        self.0.clone()
    }

    /// Lets this thread's runtime look for messages.
    pub(crate) fn attach_to_thread(&self) {
        OF_THREAD.set(Some(self.0.clone()));
    }

    /// Waits for messages and moves all of them into the empty `batch`; false once the mailbox is closed.
    pub(crate) async fn take(&self, batch: &mut Vec<Message>) -> bool {
        std::future::poll_fn(|context| {
            let mut queue = self.0.lock();
            if queue.messages.is_empty() && !queue.is_closed {
                queue.receiver = Some(context.waker().clone());
                return Poll::Pending;
            }
            self.0.is_wake_due.store(false, Ordering::Relaxed);
            std::mem::swap(batch, &mut queue.messages);
            Poll::Ready(!queue.is_closed)
        })
        .await
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Called after each poll of a real task.
pub(crate) fn after_poll() {
    with_own(|mailbox| {
        if mailbox.is_wake_due.load(Ordering::Relaxed) {
            mailbox.is_wake_due.store(false, Ordering::Relaxed);
            wake(mailbox.lock());
        }
    });
}

/// Called by the runtime, which does not park if this wakes a task.
pub(crate) fn before_park() {
    with_own(|mailbox| {
        let mut queue = mailbox.lock();
        queue.busy = queue.busy_time();
        queue.running_since = None;
        if !queue.messages.is_empty() {
            wake(queue);
        }
    });
}

/// Called by the runtime.
pub(crate) fn after_unpark() {
    with_own(|mailbox| mailbox.lock().running_since = Some(Instant::now()));
}

fn with_own(look: impl FnOnce(&Mailbox)) {
    OF_THREAD.with_borrow(|own| own.as_deref().map(look));
}

fn wake(mut queue: MutexGuard<'_, MessageQueue>) {
    let receiver = queue.receiver.take();
    drop(queue);
    if let Some(receiver) = receiver {
        receiver.wake();
    }
}
