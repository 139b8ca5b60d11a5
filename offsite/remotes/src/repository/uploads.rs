//! The uploads of packs that are under way. They belong to the open repository, and outlast a writer that has failed.
//!
//! A request that is broken off may still be stored later. It would then take the room that a prune has just made.

use std::cell::Cell;
use std::rc::Rc;

use platform::tasks::{TaskHandle, Tasks};
use tokio::sync::Notify;

use crate::error::{RemoteError, Result};

/// Dropping it breaks all uploads off, so that a job which has ended sends nothing more.
#[derive(Default)]
pub(crate) struct RunningUploads(Rc<UploadsState>);

#[derive(Default)]
struct UploadsState {
    running_count: Cell<usize>,
    is_dropped: Cell<bool>,
    changed: Notify,
}

impl RunningUploads {
    /// The task must not be aborted, or it would count as running for ever.
    pub(super) fn begin<T: 'static>(
        &self,
        tasks: &Tasks,
        upload: impl Future<Output = Result<T>> + 'static,
    ) -> TaskHandle<Result<T>> {
        let state = Rc::clone(&self.0);
        state.running_count.update(|count| count + 1);
        tasks.spawn(async move {
            let result = tokio::select! {
                biased;
                () = state.until(|| state.is_dropped.get()) => Err(RemoteError::Unavailable("the job has ended".into())),
                result = upload => result,
            };
            state.running_count.update(|count| count - 1);
            state.changed.notify_waiters();
            result
        })
    }

    /// Returns when all uploads have ended, well or badly.
    pub async fn wait_for_all(&self) {
        self.0.until(|| self.0.running_count.get() == 0).await;
    }
}

impl Drop for RunningUploads {
    fn drop(&mut self) {
        self.0.is_dropped.set(true);
        self.0.changed.notify_waiters();
    }
}

impl UploadsState {
    async fn until(&self, holds: impl Fn() -> bool) {
        while !holds() {
            self.changed.notified().await;
        }
    }
}
