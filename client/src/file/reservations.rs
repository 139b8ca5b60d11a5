//! When a mount gives reserved locks back: with their file's delegation, when they are recalled or idle, and when it unmounts.
//!
//! Another client's request for such a lock revokes the delegation or recalls the locks, and waits. If the mount does not
//! answer, the reservation counts as a lock that is held, so one that is not needed should not stay.

use std::rc::Rc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::tree::errno::Errno;
use proto::tree::query::{AskLockRecalls, Question};

use super::locks::{Confirmation, is_delegated};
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

    /// Waits a moment for recalls, and begins to give those locks back.
    async fn answer_recalls(&self) -> Result<(), Errno> {
        let platform = self.tree.meta().platform();
        let session = self.tree.meta().session();
        let confirmation = Confirmation::begin(platform.clock());
        let recalled = self.tree.ask(Question::LockRecalls(AskLockRecalls { session })).await?.recalled_inodes;
        self.files.with_reservation().iter().for_each(|file| file.locks.confirm(session, confirmation));
        for file in recalled.into_iter().filter_map(|inode| self.files.get(inode)) {
            let tree = self.tree.clone();
            // A file's writes may take long, and must not hold up the other files.
            platform.tasks().spawn(async move { file.locks.answer_recall(&tree, file.inode).await });
        }
        Ok(())
    }
}

impl DelegatedFiles for Reservations {
    fn send_writes(&self) {
        self.files.send_all();
    }

    fn return_locks(self: Rc<Self>) -> LocalBoxFuture<'static, ()> {
        async move { _ = self.give_back(|file| !file.locks.is_recallable() && !is_delegated(&self.tree, file.inode)).await }.boxed_local()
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

/// The worker that listens for recalls while the mount has reservations that belong to no delegation.
pub(super) struct RecallListener(pub Reservations);

impl Worker for RecallListener {
    fn name(&self) -> String {
        "mount-lock-recall".into()
    }

    fn state(&self) -> String {
        self.0.state()
    }

    async fn step(&mut self) -> StepResult {
        let files = &self.0.files;
        while !files.with_reservation().iter().any(|file| file.locks.is_recallable()) {
            files.reserved.notified().await;
        }
        let answered = self.0.answer_recalls().await;
        answered
            .map_err(|error| Problem::new("recalls of locks are not heard", error, IDLE_AFTER).without_backoff())?;
        Ok(Next::Now)
    }
}
