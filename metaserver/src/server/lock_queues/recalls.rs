//! Takes reserved locks back from a mount when another client asks for one of them.
//!
//! A reservation is a row that excludes all other locks, so nothing here decides who has a lock. A request merely waits for the
//! row to go, so that it is not refused for a lock that no program holds. If the mount does not answer, it is refused after all.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use platform::Platform;
use platform::clock::Instant;
use proto::tree::change::SetLock;
use proto::tree::rows::LockKind;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use types::ids::{BucketId, SessionId};

use super::{QUESTION_WAIT, held};
use crate::consensus::replica::Replica;

/// How long requests wait for a mount that has not fetched its recall, and for one that has and commits its writes first.
const SILENT_WAIT: Duration = Duration::from_secs(2);
const RETURN_WAIT: Duration = Duration::from_secs(10);
/// The commands for the locks of one file that can be under way at once.
const COMMANDS_MAX: u32 = 1 << 16;

pub(crate) struct Recalls {
    platform: Platform,
    replica: Replica,
    mounts: RefCell<BTreeMap<(BucketId, SessionId), Rc<MountRecalls>>>,
    /// By tree and inode. A command that takes a lock holds one permit, and one that reserves the locks holds all. So no
    /// reservation comes between a recall and the command for which it was made.
    permits: RefCell<BTreeMap<(BucketId, u64), Arc<Semaphore>>>,
}

#[derive(Default)]
pub(super) struct MountRecalls {
    by_inode: RefCell<BTreeMap<u64, Recall>>,
    /// A recall has begun or ended.
    changed: Notify,
}

struct Recall {
    began: Instant,
    is_fetched: bool,
}

impl Recalls {
    pub(super) fn new(platform: Platform, replica: Replica) -> Recalls {
        Recalls { platform, replica, mounts: RefCell::default(), permits: RefCell::default() }
    }

    /// Waits until a request for a lock or a reservation can be decided. The caller keeps the result until it is.
    pub async fn make_way_for(&self, bucket: BucketId, wanted: SetLock) -> Option<OwnedSemaphorePermit> {
        // Others may be waiting for the mount that has the reservation, so that mount never waits for them.
        if wanted.lock.kind() == LockKind::Unlocked
            || self.holder(bucket, wanted.inode) == Some(SessionId(wanted.lock.session))
        {
            return None;
        }
        let new = || Arc::new(Semaphore::new(COMMANDS_MAX as usize));
        let permits = Arc::clone(self.permits.borrow_mut().entry((bucket, wanted.inode)).or_insert_with(new));
        let permit = permits.acquire_many_owned(if wanted.lock.is_recallable { COMMANDS_MAX } else { 1 }).await.ok();
        let clock = self.platform.clock();
        while let Some(mount) = self.begin(bucket, wanted).filter(|mount| mount.is_awaited(wanted.inode, clock.now())) {
            _ = clock.timeout(QUESTION_WAIT, mount.changed.notified()).await;
        }
        permit
    }

    /// Answers `Question::LockRecalls` with inodes. They are repeated until their locks are back, since an answer may be lost.
    pub async fn fetch(&self, bucket: BucketId, session: SessionId) -> Vec<u64> {
        let mount = self.of_mount(bucket, session);
        if mount.by_inode.borrow().values().all(|recall| recall.is_fetched) {
            _ = self.platform.clock().timeout(QUESTION_WAIT, mount.changed.notified()).await;
        }
        let mut recalls = mount.by_inode.borrow_mut();
        recalls.values_mut().for_each(|recall| recall.is_fetched = true);
        recalls.keys().copied().collect()
    }

    pub fn note_returned(&self, bucket: BucketId, session: SessionId, inode: u64) {
        if let Some(mount) = self.mounts.borrow().get(&(bucket, session))
            && mount.by_inode.borrow_mut().remove(&inode).is_some()
        {
            mount.changed.notify_waiters();
        }
    }

    /// Recalls the reservation that stands in the way of a lock, if there is one.
    pub(super) fn begin(&self, bucket: BucketId, SetLock { inode, lock }: SetLock) -> Option<Rc<MountRecalls>> {
        let mount = self.of_mount(bucket, self.holder(bucket, inode).filter(|holder| holder.0 != lock.session)?);
        mount.by_inode.borrow_mut().entry(inode).or_insert_with(|| {
            self.platform.cover("reserved locks are recalled");
            mount.changed.notify_waiters();
            Recall { began: self.platform.clock().now(), is_fetched: false }
        });
        Some(mount)
    }

    pub(super) fn forget_finished(&self) {
        self.permits.borrow_mut().retain(|_, permits| Arc::strong_count(permits) > 1);
        self.mounts.borrow_mut().retain(|(bucket, session), mount| {
            mount.by_inode.borrow_mut().retain(|inode, _| self.holder(*bucket, *inode) == Some(*session));
            Rc::strong_count(mount) > 1 || !mount.by_inode.borrow().is_empty()
        });
    }

    fn holder(&self, bucket: BucketId, inode: u64) -> Option<SessionId> {
        let locks = held(&self.replica, bucket, inode);
        locks.iter().find(|lock| lock.is_reservation && lock.is_recallable).map(|lock| SessionId(lock.session))
    }

    fn of_mount(&self, bucket: BucketId, session: SessionId) -> Rc<MountRecalls> {
        Rc::clone(self.mounts.borrow_mut().entry((bucket, session)).or_default())
    }
}

impl MountRecalls {
    fn is_awaited(&self, inode: u64, now: Instant) -> bool {
        let deadline = |recall: &Recall| recall.began + if recall.is_fetched { RETURN_WAIT } else { SILENT_WAIT };
        self.by_inode.borrow().get(&inode).is_some_and(|recall| now < deadline(recall))
    }
}
