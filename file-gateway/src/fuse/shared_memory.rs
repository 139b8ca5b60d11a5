//! Files through whose mapping the processes of a database coordinate. Two kernels cannot share that memory, so one mount at a
//! time may use such a file.
//!
//! FUSE does not tell of mappings, but each of these databases locks a certain byte before it trusts the file. The mount grants
//! that lock only while it holds one of its own, on a byte beyond those that programs can lock.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use client::file::handle::Handle;
use client::file::mount::Mount;
use client::trees::Result;
use proto::tree::errno::Errno;
use proto::tree::rows::{Lock, LockKind};

use super::kernel_inodes::KernelInodes;

/// How a database announces that it uses its shared memory.
struct Convention {
    name_end: &'static [u8],
    locked_byte: u64,
}

/// SQLite in WAL mode, and LMDB with and without a directory of its own.
const CONVENTIONS: [Convention; 3] = [
    Convention { name_end: b"-shm", locked_byte: 128 },
    Convention { name_end: b"lock.mdb", locked_byte: 0 },
    Convention { name_end: b"db-lock", locked_byte: 0 },
];
/// The kernel's offsets are signed.
const MOUNT_BYTE: u64 = 1 << 63;

/// Whether a program takes this lock in order to use the file as shared memory.
pub(super) fn is_announced_by(lock: &Lock, inode: u64, inodes: &KernelInodes) -> bool {
    let is_followed = |one: &Convention| one.locked_byte == lock.first && inodes.has_name_ending(inode, one.name_end);
    lock.kind() != LockKind::Unlocked && lock.first == lock.last && CONVENTIONS.iter().any(is_followed)
}

struct MountLock {
    handle: Handle,
    is_held: Cell<bool>,
    was_refused: Cell<bool>,
}

/// The mount's own locks, by inode.
#[derive(Default)]
pub(super) struct SharedMemory(RefCell<BTreeMap<u64, Rc<MountLock>>>);

impl SharedMemory {
    /// Keeps other mounts from using the file until `release`. Fails with EAGAIN while one of them does.
    pub async fn acquire(&self, mount: &Mount, inode: u64) -> Result<()> {
        let own = self.lock_of(mount, inode).await?;
        if own.is_held.get() {
            return Ok(());
        }
        let lock = Lock { kind: LockKind::Exclusive.into(), first: MOUNT_BYTE, last: MOUNT_BYTE, ..Lock::default() };
        let result = own.handle.try_lock(lock).await;
        if result == Err(Errno::WouldBlock) && !own.was_refused.replace(true) {
            tracing::warn!(
                inode,
                "a database is open on another mount; SQLite in WAL mode and LMDB work on one mount at a time"
            );
        }
        result.inspect(|()| own.is_held.set(true))
    }

    pub fn contains(&self, inode: u64) -> bool {
        self.0.borrow().contains_key(&inode)
    }

    pub async fn release(&self, inode: u64) {
        let Some(own) = self.0.borrow_mut().remove(&inode) else { return };
        own.handle.release().await;
    }

    pub async fn release_all(&self, mount: &Mount) {
        for own in self.0.take().into_values() {
            mount.settle().await;
            own.handle.release().await;
        }
    }

    async fn lock_of(&self, mount: &Mount, inode: u64) -> Result<Rc<MountLock>> {
        let (handle, _) = mount.open_for_reading(inode).await?;
        let mut all = self.0.borrow_mut();
        // A lock that has ended with its session is taken again.
        all.extract_if(inode..=inode, |_, own| own.handle.check_locks().is_err()).for_each(drop);
        let new = || Rc::new(MountLock { handle, is_held: Cell::new(false), was_refused: Cell::new(false) });
        Ok(Rc::clone(all.entry(inode).or_insert_with(new)))
    }
}
