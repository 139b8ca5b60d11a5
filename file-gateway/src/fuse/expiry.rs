//! Makes the kernel forget attributes and, on a thread of its own, names.
//!
//! Expiring a name waits for the requests under way in its directory, and those may wait for a recall from another mount. So it
//! cannot run on the mount's reactor, which serves those requests. Two mounts could also
//! wait for each other, so a recall waits for this thread only briefly, and then raises a [barrier](super::walk_barriers).

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use bytes::Bytes;
use fuser::INodeNo;
use platform::Platform;
use tokio::sync::{mpsc, oneshot};

use super::notifier::Notifier;

/// The kernel processes a reply, and starts its cache lifetime, only when the calling process wakes up. This is the
/// time allowed for that.
pub(super) const WAKE_TIME: Duration = Duration::from_millis(20);

/// A name that the kernel may have.
pub(super) struct Name {
    pub parent: INodeNo,
    pub name: Bytes,
    pub is_directory: bool,
}

struct Job {
    names: Vec<Name>,
    /// Signalled when the kernel has forgotten everything. It is dropped without a signal if the kernel may have kept
    /// something.
    done: oneshot::Sender<()>,
}

pub(super) struct Expiry {
    notifier: Notifier,
    /// A job is skipped once the names' lifetimes have run out, which is after a second at most.
    jobs: mpsc::UnboundedSender<Job>,
}

impl Expiry {
    pub fn start(platform: &Platform, notifier: Notifier) -> io::Result<Expiry> {
        let (jobs, mut queue) = mpsc::unbounded_channel::<Job>();
        let sender = notifier.clone();
        platform.blocking_pool().start_thread("fuse-expiry", move || {
            while let Some(Job { names, done }) = queue.blocking_recv() {
                if names.iter().all(|name| !done.is_closed() && sender.send(|kernel| expire(kernel, name)).is_ok()) {
                    _ = done.send(());
                }
            }
        })?;
        Ok(Expiry { notifier, jobs })
    }

    /// Makes the kernel forget these names. Returns whether it has forgotten all of them.
    pub async fn forget(&self, names: Vec<Name>) -> bool {
        let (done, outcome) = oneshot::channel();
        self.jobs.send(Job { names, done }).is_ok() && outcome.await.is_ok()
    }

    /// Makes the kernel forget an inode's cached attributes. This never blocks.
    pub fn forget_attributes(&self, ino: INodeNo) {
        // A negative offset leaves the pages alone.
        if let Err(error) = self.notifier.send(|kernel| kernel.inval_inode(ino, -1, 0)) {
            tracing::debug!(%error, "the kernel keeps attributes until their lifetime ends");
        }
    }
}

fn expire(kernel: &fuser::Notifier, Name { parent, name, is_directory }: &Name) -> io::Result<()> {
    match kernel.expire_entry(*parent, OsStr::from_bytes(name)) {
        // Before Linux 6.2 a name can only be dropped, which unmounts whatever is mounted below it.
        Err(error) if error.raw_os_error() == Some(libc::ENOTSUP) && !is_directory => {
            kernel.inval_entry(*parent, OsStr::from_bytes(name))
        }
        expired => expired,
    }
}
