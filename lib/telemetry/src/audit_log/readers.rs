//! Runs reads of the audit log on threads of their own. A check reads gigabytes, and on the blocking pool it would hold
//! up the log's writer and the metadata store.

use std::io;
use std::rc::Rc;

use platform::Platform;
use tokio::sync::{Semaphore, oneshot};

const READERS_MAX: usize = 4;

/// Bounds the threads that read the log. Clones share the bound.
#[derive(Clone)]
pub struct LogReaders(Rc<Semaphore>);

impl Default for LogReaders {
    fn default() -> LogReaders {
        LogReaders(Rc::new(Semaphore::new(READERS_MAX)))
    }
}

impl LogReaders {
    /// Runs `read`, which may block, once it is its turn.
    pub async fn run<T: Send + 'static>(
        &self,
        platform: &Platform,
        read: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let permit = self.0.acquire().await.map_err(io::Error::other)?;
        let permits = Rc::clone(&self.0);
        let (answer, answered) = oneshot::channel();
        platform.blocking_pool().start_thread("audit-read", move || drop(answer.send(read())))?;
        // A separate task returns the permit when the thread ends, because the thread keeps running even if the client
        // disconnects.
        permit.forget();
        let task = platform.tasks().spawn(async move {
            let result = answered.await;
            permits.add_permits(1);
            result.map_err(io::Error::other)?
        });
        task.await.unwrap_or(Err(io::ErrorKind::Interrupted.into()))
    }
}
