//! A thread for notifications that wait in the kernel for requests in flight, which the reactor must remain free to answer.

use std::io;

use platform::Platform;
use tokio::sync::{mpsc, oneshot};

use super::notifier::Notifier;

type Job = Box<dyn FnOnce(&Notifier) + Send>;

/// The thread ends with this handle.
pub(super) struct NotifierThread(mpsc::UnboundedSender<Job>);

impl NotifierThread {
    pub fn start(platform: &Platform, name: &str, notifier: Notifier) -> io::Result<NotifierThread> {
        let (jobs, mut queue) = mpsc::unbounded_channel::<Job>();
        platform.blocking_pool().start_thread(name, move || {
            while let Some(job) = queue.blocking_recv() {
                job(&notifier);
            }
        })?;
        Ok(NotifierThread(jobs))
    }

    /// Runs `notify` after the earlier calls, unless the caller has stopped waiting by then. Returns whether it succeeded.
    pub async fn run(&self, notify: impl FnOnce(&fuser::Notifier) -> io::Result<()> + Send + 'static) -> bool {
        let (done, outcome) = oneshot::channel();
        let job = move |notifier: &Notifier| {
            if !done.is_closed() && notifier.send(notify).is_ok() {
                _ = done.send(());
            }
        };
        self.0.send(Box::new(job)).is_ok() && outcome.await.is_ok()
    }
}
