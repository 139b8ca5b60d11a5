//! The capabilities that a mount asks the kernel for. This first request is the only one that `fuser` reads.
//!
//! Some capabilities change the layout of requests, such as `FUSE_SETXATTR_EXT`. [`super::requests`] expects none of those,
//! so one that `fuser` asks for by default is taken back.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fuser::{Filesystem, InitFlags, KernelConfig, Request};

use super::device::WRITE_LEN_MAX;

/// The most read-ahead and write-back requests that the kernel may have in flight. Nearly every read is one of them, so
/// there must be room for other programs beside those that wait for a remote.
const BACKGROUND_MAX: u16 = 1024;
/// With so many in flight, the kernel holds back those for which no program waits.
const CONGESTED_AT: u16 = 48;

/// Clones share the result.
#[derive(Clone)]
pub(super) struct Handshake {
    /// Listings carry attributes. That pays only if the kernel may keep them.
    lists_attributes: bool,
    allows_idmap: Arc<AtomicBool>,
}

impl Handshake {
    pub fn new(lists_attributes: bool) -> Handshake {
        Handshake { lists_attributes, allows_idmap: Arc::default() }
    }

    /// Whether the kernel has agreed that the mount can be idmapped.
    pub fn allows_idmap(&self) -> bool {
        self.allows_idmap.load(Ordering::Acquire)
    }
}

impl Filesystem for Handshake {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let needed = InitFlags::FUSE_AUTO_INVAL_DATA | InitFlags::FUSE_POSIX_LOCKS | InitFlags::FUSE_FLOCK_LOCKS;
        let mut welcome =
            InitFlags::FUSE_PARALLEL_DIROPS | InitFlags::FUSE_ASYNC_DIO | InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP;
        // The tree applies the umask unless there is a default ACL, and clears set-id bits and capabilities. That spares each
        // write a request for the capabilities.
        welcome |= InitFlags::FUSE_POSIX_ACL | InitFlags::FUSE_DONT_MASK | InitFlags::FUSE_HANDLE_KILLPRIV_V2;
        welcome |= InitFlags::FUSE_EXPORT_SUPPORT;
        welcome.set(InitFlags::FUSE_DO_READDIRPLUS, self.lists_attributes);
        config.remove_capabilities(InitFlags::FUSE_SETXATTR_EXT);
        let lacks = |what: String| io::Error::other(format!("the kernel's FUSE lacks {what}"));
        config
            .add_capabilities(needed | welcome & config.capabilities())
            .map_err(|flags| lacks(format!("{flags:?}")))?;
        // Before Linux 6.12, and without `allow_other`, the mount cannot be idmapped.
        self.allows_idmap.store(config.add_capabilities(InitFlags::FUSE_ALLOW_IDMAP).is_ok(), Ordering::Release);
        config.set_max_write(WRITE_LEN_MAX).map_err(|_| lacks("large writes".into()))?;
        config.set_max_background(BACKGROUND_MAX).map_err(|_| lacks("background requests".into()))?;
        config.set_congestion_threshold(CONGESTED_AT).map_err(|_| lacks("background requests".into()))?;
        Ok(())
    }
}
