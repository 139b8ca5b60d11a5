//! One flush serves every append that has been written by the time it starts.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use platform::disk::DiskError;
use tokio::sync::oneshot;

use super::data_files::DataFiles;

type Outcome = Result<(), Rc<DiskError>>;

#[derive(Default)]
pub(super) struct Flusher {
    waiting: RefCell<Vec<oneshot::Sender<Outcome>>>,
    running: Cell<bool>,
}

/// Clears `running`, also if the caller that leads the flush is dropped midway.
struct Running<'a>(&'a Flusher);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.running.set(false);
        // Dropping their senders wakes the remaining waiters, which then retry.
        self.0.waiting.borrow_mut().clear();
    }
}

impl Flusher {
    /// Whether no flush is under way.
    pub fn is_idle(&self) -> bool {
        !self.running.get()
    }

    /// Returns when a flush that started after this call has succeeded.
    ///
    /// # Errors
    /// The flush failed: nothing written since the last one may be relied on.
    pub async fn flush(&self, data: &DataFiles) -> Outcome {
        let mut again = false;
        loop {
            if self.running.get() {
                let (sender, receiver) = oneshot::channel();
                self.waiting.borrow_mut().push(sender);
                match receiver.await {
                    Ok(outcome) => return outcome,
                    // This caller arrived during a flush and needs another one. The first waiter to wake leads it.
                    Err(_) => {
                        again = true;
                        continue;
                    }
                }
            }
            self.running.set(true);
            let guard = Running(self);
            if again {
                // Let the other woken waiters join this flush.
                platform::tasks::yield_now().await;
            }
            let group = std::mem::take(&mut *self.waiting.borrow_mut());
            let outcome = data.flush().await.map_err(Rc::new);
            for waiter in group {
                // The send fails if the caller has stopped waiting, which is harmless.
                let _ = waiter.send(outcome.clone());
            }
            drop(guard);
            return outcome;
        }
    }
}
