//! Why an operation on a tree fails. The numbers are Linux's.

use prost::Enumeration;

/// An errno travels as this plus its number, above the codes of other refusals.
const CODE_BASE: u32 = 1000;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration, thiserror::Error)]
pub enum Errno {
    /// EPERM
    #[error("operation not permitted")]
    NotPermitted = 1,
    /// ENOENT
    #[error("no such file or directory")]
    NotFound = 2,
    /// EINTR
    #[error("interrupted")]
    Interrupted = 4,
    /// EIO
    #[error("input/output error")]
    Io = 5,
    /// ENXIO
    #[error("no data at or after this offset")]
    PastEnd = 6,
    /// E2BIG
    #[error("the value is too large")]
    ValueTooLarge = 7,
    /// EAGAIN
    #[error("held or changed by another client")]
    WouldBlock = 11,
    /// EACCES
    #[error("permission denied")]
    Access = 13,
    /// EEXIST
    #[error("the name exists")]
    Exists = 17,
    /// EXDEV
    #[error("not in the same file system")]
    CrossDevice = 18,
    /// ENOTDIR
    #[error("not a directory")]
    NotDirectory = 20,
    /// EISDIR
    #[error("is a directory")]
    IsDirectory = 21,
    /// EINVAL
    #[error("invalid argument")]
    Invalid = 22,
    /// EFBIG
    #[error("the file is too large")]
    FileTooLarge = 27,
    /// ENOSPC
    #[error("no space left")]
    NoSpace = 28,
    /// EROFS
    #[error("read-only file system")]
    ReadOnly = 30,
    /// EMLINK
    #[error("too many links or snapshots")]
    TooMany = 31,
    /// ERANGE
    #[error("the name or result does not fit")]
    Range = 34,
    /// ENAMETOOLONG
    #[error("the name is too long or the directory too deep")]
    NameTooLong = 36,
    /// ENOLCK
    #[error("too many locks on this file")]
    NoLocks = 37,
    /// ENOTEMPTY
    #[error("the directory is not empty")]
    NotEmpty = 39,
    /// ENODATA
    #[error("no such attribute")]
    NoAttribute = 61,
    /// EOPNOTSUPP
    #[error("operation not supported")]
    Unsupported = 95,
    /// ESTALE
    #[error("the file or its bucket no longer exists")]
    Stale = 116,
    /// EDQUOT
    #[error("quota exceeded")]
    Quota = 122,
}

impl Errno {
    /// The code under which it travels in an outcome or a view.
    pub(crate) fn code(self) -> u32 {
        CODE_BASE + self as u32
    }

    /// The reverse of [`Errno::code`]; `None` for refusals of another kind.
    pub(crate) fn of_code(code: u32) -> Option<Errno> {
        Errno::try_from(i32::try_from(code.checked_sub(CODE_BASE)?).ok()?).ok()
    }
}
