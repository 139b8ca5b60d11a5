//! How the result of a task reaches the holder of its handle.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// What both executors run. One type for all tasks: else the code of the executor would be compiled once for each
/// future that is ever spawned.
pub(crate) type BoxedTask = Pin<Box<dyn Future<Output = ()>>>;

/// The task was aborted, or its machine stopped, before it finished.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the task was cancelled")]
pub struct Cancelled;

/// Where a task leaves its result.
pub(crate) struct Join<T> {
    state: RefCell<JoinState<T>>,
}

enum JoinState<T> {
    Running(Option<Waker>),
    Finished(Result<T, Cancelled>),
    Taken,
}

impl<T> Join<T> {
    pub(crate) fn new() -> Rc<Join<T>> {
        Rc::new(Join { state: RefCell::new(JoinState::Running(None)) })
    }

    pub(crate) fn is_finished(&self) -> bool {
        !matches!(&*self.state.borrow(), JoinState::Running(_))
    }

    pub(crate) fn poll(&self, cx: &mut Context<'_>) -> Poll<Result<T, Cancelled>> {
        let mut state = self.state.borrow_mut();
        match std::mem::replace(&mut *state, JoinState::Taken) {
            JoinState::Running(_) => {
                *state = JoinState::Running(Some(cx.waker().clone()));
                Poll::Pending
            }
            JoinState::Finished(result) => Poll::Ready(result),
            JoinState::Taken => panic!("a task handle was polled after its end"),
        }
    }

    /// The result, if there is one to take.
    pub(crate) fn take(&self) -> Option<Result<T, Cancelled>> {
        match self.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => Some(result),
            Poll::Pending => None,
        }
    }

    fn finish(&self, result: Result<T, Cancelled>) {
        let old = std::mem::replace(&mut *self.state.borrow_mut(), JoinState::Finished(result));
        match old {
            JoinState::Running(waker) => {
                if let Some(waker) = waker {
                    waker.wake();
                }
            }
            // The task had already finished, so dropping it changes nothing.
            other => *self.state.borrow_mut() = other,
        }
    }
}

/// `future` with its result put into `join`, or `Cancelled` if it is dropped before it has returned. The future is
/// moved once, into its box: futures are large.
pub(crate) fn joined<F: Future + 'static>(future: F, join: Rc<Join<F::Output>>) -> BoxedTask {
    Box::pin(Joined { future, join })
}

struct Joined<F: Future> {
    future: F,
    join: Rc<Join<F::Output>>,
}

impl<F: Future> Future for Joined<F> {
    type Output = ();
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        // SAFETY: `future` is only ever reached through this pin and not moved by Drop; `join` is not pinned.
        let (future, join) = unsafe {
            let this = self.get_unchecked_mut();
            (Pin::new_unchecked(&mut this.future), &this.join)
        };
        future.poll(cx).map(|result| join.finish(Ok(result)))
    }
}

impl<F: Future> Drop for Joined<F> {
    fn drop(&mut self) {
        self.join.finish(Err(Cancelled));
    }
}
