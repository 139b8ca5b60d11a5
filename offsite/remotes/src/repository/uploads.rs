//! The uploads of packs that are under way. They belong to the open repository, and outlast a writer that has failed.
//!
//! A request that is broken off may still be stored later. It would then take the room that a prune has just made.

use std::sync::Arc;

use platform::tasks::{TaskHandle, Tasks};
use tokio::sync::{Notify, RwLock};

use crate::error::{RemoteError, Result};

/// Dropping it breaks all uploads off, so that a job which has ended sends nothing more.
#[derive(Default)]
pub(crate) struct RunningUploads {
    /// Each upload holds it for reading.
    running: Arc<RwLock<()>>,
    dropped: Arc<Notify>,
}

impl RunningUploads {
    pub(super) fn begin<T: 'static>(
        &self,
        tasks: &Tasks,
        upload: impl Future<Output = Result<T>> + 'static,
    ) -> TaskHandle<Result<T>> {
        let running = Arc::clone(&self.running).try_read_owned();
        let dropped = Arc::clone(&self.dropped).notified_owned();
        tasks.spawn(async move {
            let _running = running;
            tokio::select! {
                biased;
                () = dropped => Err(RemoteError::Unavailable("the job has ended".into())),
                result = upload => result,
            }
        })
    }

    /// Returns when the uploads that have begun before this call have ended, well or badly.
    pub async fn wait_for_all(&self) {
        drop(self.running.write().await);
    }
}

impl Drop for RunningUploads {
    fn drop(&mut self) {
        self.dropped.notify_waiters();
    }
}
