//! Uses of a file that need no handle: a working directory, `O_PATH`, a bind mount or a layer of overlayfs.
//!
//! Only the kernel knows of them, and it does not tell them from the names that it merely caches. So a mount has it drop the
//! names of an orphan, and keeps the orphan for as long as the kernel refers to it afterwards.

use platform::clock::Instant;

/// The inodes that the kernel above a mount refers to.
pub trait References {
    /// Has the kernel drop the names of inodes that were orphans at some time after `asked`. It skips an inode that got
    /// its first name later, which may be a temporary file that has been linked.
    fn drop_names(&self, orphans: &[u64], asked: Instant);

    /// Whether the kernel knows the inode by a name that is not being dropped.
    fn has_name(&self, inode: u64) -> bool;

    /// Whether the kernel refers to the inode without such a name.
    fn holds(&self, inode: u64) -> bool;
}
