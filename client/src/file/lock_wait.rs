//! Waiting for a lock, in the leader's queue for its file.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use futures_util::future::select;
use proto::tree::change::SetLock;
use proto::tree::errno::Errno;
use proto::tree::query::Question;
use proto::tree::rows::{Lock, LockKind};

use super::handle::Handle;
use crate::trees::Result;

/// How often a waiter looks whether it was interrupted. Under a leader without queues, it also tests the lock this often.
const POLL: Duration = Duration::from_millis(20);

impl Handle {
    /// Waits for a lock, or fails with EINTR once `is_interrupted` is set. Waiters of all mounts get it in the order of their calls.
    #[boxed(?Send)]
    pub async fn wait_for_lock(&self, lock: Lock, is_interrupted: &Cell<bool>) -> Result<()> {
        let tree = &self.context.tree;
        let locks = &self.file.locks;
        // The leader cannot keep a call behind the waiters of its own mount. A conversion by `flock` must be tried at once,
        // because it gives up the old lock.
        let converts = lock.is_flock && locks.holds((lock.owner, true));
        if !locks.has_waiters() || converts || lock.kind() == LockKind::Unlocked {
            match self.try_lock(lock).await {
                Err(Errno::WouldBlock) => {}
                done => return done,
            }
        }
        let _waiting = Rc::clone(&locks.waiters);
        {
            let _turn = locks.turn.lock().await;
            locks.return_reservation(tree, self.inode()).await?;
        }
        loop {
            let wanted = SetLock { inode: self.inode(), lock: Lock { session: tree.session().await?, ..lock } };
            let asked =
                select(pin!(self.interruption(is_interrupted)), pin!(self.ask_for_turn(wanted))).await.factor_first().0;
            match if asked.is_ok() { self.try_lock(lock).await } else { asked } {
                Err(Errno::WouldBlock) => {}
                done => return done.inspect_err(|_| self.leave_queue(wanted)),
            }
        }
    }

    async fn interruption(&self, is_interrupted: &Cell<bool>) -> Result<()> {
        while !is_interrupted.get() && !self.is_released.get() {
            self.context.platform().clock().sleep(POLL).await;
        }
        Err(Errno::Interrupted)
    }

    /// Fails with EAGAIN after a moment, unless the lock should be tried now.
    async fn ask_for_turn(&self, wanted: SetLock) -> Result<()> {
        let tree = &self.context.tree;
        match tree.ask(Question::AwaitLock(wanted)).await {
            Err(Errno::Unsupported) => {
                self.context.platform().clock().sleep(POLL).await;
                tree.ask(Question::TestLock(wanted)).await?.conflict.map_or(Ok(()), |_| Err(Errno::WouldBlock))
            }
            answer => answer.map(drop),
        }
    }

    /// If this message is lost, the place runs out within a second.
    fn leave_queue(&self, mut wanted: SetLock) {
        wanted.lock.set_kind(LockKind::Unlocked);
        let tree = self.context.tree.clone();
        self.context.platform().tasks().spawn(async move { _ = tree.ask(Question::AwaitLock(wanted)).await });
    }
}
