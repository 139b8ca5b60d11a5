//! When a mount gives reserved locks back: with their file's delegation, when they are idle, and when it unmounts.
//!
//! Another client's request for such a lock revokes the delegation and waits. If the mount does not answer, the reservation
//! counts as a lock that is held, so one that is not needed should not stay.

use std::rc::Rc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::tree::errno::Errno;

use super::locks::is_delegated;
use super::open_files::{OpenFile, OpenFiles};
use crate::lease_renewer::DelegatedFiles;
use crate::trees::TreeClient;

const IDLE_AFTER: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(super) struct Reservations {
    pub tree: TreeClient,
    pub files: Rc<OpenFiles>,
}

impl Reservations {
    /// Gives back the lock reservations of the files for which `is_due` holds. One that fails is tried again in the
    /// next round.
    pub async fn give_back(&self, is_due: impl Fn(&OpenFile) -> bool) -> Result<(), Errno> {
        let mut result = Ok(());
        for file in self.files.with_reservation().into_iter().filter(|file| is_due(file)) {
            let _turn = file.locks.turn.lock().await;
            result = result.and(file.locks.return_reservation(&self.tree, file.inode).await.map_err(Errno::from));
        }
        result
    }
}

impl DelegatedFiles for Reservations {
    fn send_writes(&self) {
        self.files.send_all();
    }

    fn return_locks(self: Rc<Self>) -> LocalBoxFuture<'static, ()> {
        async move { _ = self.give_back(|file| !is_delegated(&self.tree, file.inode)).await }.boxed_local()
    }
}

impl Worker for Reservations {
    fn name(&self) -> String {
        "mount-lock-return".into()
    }

    fn state(&self) -> String {
        format!("bucket {}: locks of {} files reserved", self.tree.bucket().0, self.files.with_reservation().len())
    }

    async fn step(&mut self) -> StepResult {
        let now = self.tree.meta().platform().clock().now();
        let is_idle = |file: &OpenFile| file.locks.reserved_at().is_some_and(|used_at| used_at + IDLE_AFTER <= now);
        self.give_back(is_idle)
            .await
            .map_err(|error| Problem::new("reserved locks are not given back", error, IDLE_AFTER).without_backoff())?;
        Ok(Next::After(IDLE_AFTER))
    }
}
