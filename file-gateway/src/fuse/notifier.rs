//! Notifications to the kernel, none of which outlives the reactor.
//!
//! A notification may wait in the kernel for a reply, where not even SIGKILL ends it. Its thread also keeps the connection open.
//! A process that exits meanwhile would therefore hang for ever, and so would the programs that use its files. For a process that is
//! killed, another one [aborts](super::abort) the connection.

use std::io;

use platform::stop::Stop;

/// Cheap to clone.
#[derive(Clone)]
pub(super) struct Notifier {
    kernel: fuser::Notifier,
    exit: Stop,
}

impl Notifier {
    pub fn new(kernel: fuser::Notifier, exit: Stop) -> Notifier {
        Notifier { kernel, exit }
    }

    /// Delays the exit while `notify` runs, and fails once the exit has begun.
    pub fn send(&self, notify: impl FnOnce(&fuser::Notifier) -> io::Result<()>) -> io::Result<()> {
        let _working = self.exit.work();
        if self.exit.is_begun() { Err(io::Error::other("the mount is ending")) } else { notify(&self.kernel) }
    }
}
