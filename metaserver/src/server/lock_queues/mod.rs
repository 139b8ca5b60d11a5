//! The order in which mounts get the locks that they wait for.
//!
//! Apply alone decides who has a lock. The leader only tells each waiter when to ask, and delays a newcomer for that moment. So the
//! queues are in memory, and a waiter that dies inherits no lock.

mod recalls;
mod waiters;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use platform::Platform;
use proto::tree::change::SetLock;
use proto::tree::rows::{Lock, LockKind};
use types::ids::BucketId;

use self::recalls::Recalls;
use self::waiters::Waiters;
use crate::consensus::replica::Replica;

/// How long one question of a waiter is held, and how long its place is kept after that question has arrived.
const QUESTION_WAIT: Duration = Duration::from_millis(250);
const PLACE_KEPT: Duration = Duration::from_secs(1);

pub(crate) struct LockQueues {
    platform: Platform,
    replica: Replica,
    /// By tree and inode.
    files: RefCell<BTreeMap<(BucketId, u64), Waiters>>,
    pub recalls: Recalls,
}

impl LockQueues {
    pub fn new(platform: Platform, replica: Replica) -> LockQueues {
        LockQueues {
            recalls: Recalls::new(platform.clone(), replica.clone()),
            platform,
            replica,
            files: RefCell::default(),
        }
    }

    /// Answers `Question::AwaitLock`. Returns whether it is the waiter's turn.
    pub async fn wait(&self, bucket: BucketId, wanted: SetLock) -> bool {
        if wanted.lock.kind() == LockKind::Unlocked {
            self.note_change(bucket, wanted);
            return true;
        }
        let file = (bucket, wanted.inode);
        let expires = self.platform.clock().now() + PLACE_KEPT;
        let called = self.files.borrow_mut().entry(file).or_default().enter(wanted.lock, expires);
        let has_turn = || self.files.borrow().get(&file).is_some_and(|waiters| waiters.has_turn(&wanted.lock));
        self.advance(bucket, wanted.inode);
        if !has_turn() {
            self.recalls.begin(bucket, wanted);
            _ = self.platform.clock().timeout(QUESTION_WAIT, called.notified()).await;
        }
        // Only a command revokes the delegation under which locks are reserved.
        has_turn()
            || held(&self.replica, bucket, wanted.inode).iter().any(|lock| lock.is_reservation && !lock.is_recallable)
    }

    /// Delays a command that takes a lock until the waiters whose turn it is have taken theirs, or for a second at most.
    pub async fn yield_to_waiters(&self, bucket: BucketId, SetLock { inode, lock }: SetLock) {
        let deadline = self.platform.clock().now() + PLACE_KEPT;
        while lock.kind() != LockKind::Unlocked && self.platform.clock().now() < deadline {
            self.advance(bucket, inode);
            let advanced = match self.files.borrow().get(&(bucket, inode)) {
                Some(waiters) if waiters.would_be_passed_by(lock) => Rc::clone(&waiters.advanced),
                _ => return,
            };
            _ = self.platform.clock().timeout(QUESTION_WAIT, advanced.notified()).await;
        }
    }

    /// An owner has taken or released this lock, so it waits no longer, and it may be the turn of others.
    pub fn note_change(&self, bucket: BucketId, SetLock { inode, lock }: SetLock) {
        if let Some(waiters) = self.files.borrow_mut().get_mut(&(bucket, inode)) {
            waiters.leave(&lock);
        }
        self.advance(bucket, inode);
    }

    /// By inode, the locks that are waited for.
    pub fn wanted(&self, bucket: BucketId, inodes: RangeInclusive<u64>) -> Vec<(u64, Vec<Lock>)> {
        let files = self.files.borrow();
        let found = files.range((bucket, *inodes.start())..=(bucket, *inodes.end()));
        found.map(|((_, inode), waiters)| (*inode, waiters.wanted())).collect()
    }

    pub fn forget_expired(&self) {
        self.recalls.forget_finished();
        let now = self.platform.clock().now();
        self.files.borrow_mut().retain(|_, waiters| {
            waiters.forget_expired(now);
            !waiters.is_empty()
        });
    }

    fn advance(&self, bucket: BucketId, inode: u64) {
        if let Some(waiters) = self.files.borrow_mut().get_mut(&(bucket, inode)) {
            waiters.advance(held(&self.replica, bucket, inode), self.platform.clock().now());
        }
    }
}

/// If the locks cannot be read, the waiters go ahead, and their commands report the error.
fn held(replica: &Replica, bucket: BucketId, inode: u64) -> Vec<Lock> {
    crate::apply::trees::inspect(replica.store(), bucket, 0, |tree| tree::locks::held(tree, inode)).unwrap_or_default()
}
