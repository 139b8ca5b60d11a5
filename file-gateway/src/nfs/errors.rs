//! From errno to the statuses of NFS and MOUNT.

use nfs3_types::mount::mountstat3;
use nfs3_types::nfs3::{NFS_PROGRAM, nfsstat3};
use proto::tree::errno::Errno;
use telemetry::audit::trail::LogFailing;

use super::xdr;

pub(super) type Result<T> = std::result::Result<T, Status>;

/// Why a procedure of NFS failed.
#[derive(Clone, Copy)]
pub(super) struct Status(pub nfsstat3);

impl Status {
    /// The results of a failed procedure: the status, and "absent" for each of its optional attributes.
    pub fn encode(self, procedure: NFS_PROGRAM) -> Vec<u8> {
        let absent_count = match procedure {
            NFS_PROGRAM::NFSPROC3_NULL | NFS_PROGRAM::NFSPROC3_GETATTR => 0,
            NFS_PROGRAM::NFSPROC3_LOOKUP
            | NFS_PROGRAM::NFSPROC3_ACCESS
            | NFS_PROGRAM::NFSPROC3_READLINK
            | NFS_PROGRAM::NFSPROC3_READ
            | NFS_PROGRAM::NFSPROC3_READDIR
            | NFS_PROGRAM::NFSPROC3_READDIRPLUS
            | NFS_PROGRAM::NFSPROC3_FSSTAT
            | NFS_PROGRAM::NFSPROC3_FSINFO
            | NFS_PROGRAM::NFSPROC3_PATHCONF => 1,
            NFS_PROGRAM::NFSPROC3_SETATTR
            | NFS_PROGRAM::NFSPROC3_WRITE
            | NFS_PROGRAM::NFSPROC3_CREATE
            | NFS_PROGRAM::NFSPROC3_MKDIR
            | NFS_PROGRAM::NFSPROC3_SYMLINK
            | NFS_PROGRAM::NFSPROC3_MKNOD
            | NFS_PROGRAM::NFSPROC3_REMOVE
            | NFS_PROGRAM::NFSPROC3_RMDIR
            | NFS_PROGRAM::NFSPROC3_COMMIT => 2,
            NFS_PROGRAM::NFSPROC3_LINK => 3,
            NFS_PROGRAM::NFSPROC3_RENAME => 4,
        };
        xdr::words(&[self.0 as u32, 0, 0, 0, 0][..=absent_count])
    }
}

impl From<Errno> for Status {
    fn from(errno: Errno) -> Status {
        Status(match errno {
            Errno::NotPermitted => nfsstat3::NFS3ERR_PERM,
            Errno::NotFound => nfsstat3::NFS3ERR_NOENT,
            Errno::Io | Errno::Interrupted => nfsstat3::NFS3ERR_IO,
            Errno::PastEnd => nfsstat3::NFS3ERR_NXIO,
            // Without locks, only the guard of SETATTR fails this way.
            Errno::WouldBlock => nfsstat3::NFS3ERR_NOT_SYNC,
            Errno::Access => nfsstat3::NFS3ERR_ACCES,
            Errno::Exists => nfsstat3::NFS3ERR_EXIST,
            Errno::CrossDevice => nfsstat3::NFS3ERR_XDEV,
            Errno::NotDirectory => nfsstat3::NFS3ERR_NOTDIR,
            Errno::IsDirectory => nfsstat3::NFS3ERR_ISDIR,
            Errno::Invalid | Errno::Range | Errno::ValueTooLarge => nfsstat3::NFS3ERR_INVAL,
            Errno::FileTooLarge => nfsstat3::NFS3ERR_FBIG,
            Errno::NoSpace => nfsstat3::NFS3ERR_NOSPC,
            Errno::ReadOnly => nfsstat3::NFS3ERR_ROFS,
            Errno::TooMany => nfsstat3::NFS3ERR_MLINK,
            Errno::NameTooLong => nfsstat3::NFS3ERR_NAMETOOLONG,
            Errno::NotEmpty => nfsstat3::NFS3ERR_NOTEMPTY,
            Errno::Unsupported | Errno::NoLocks | Errno::NoAttribute => nfsstat3::NFS3ERR_NOTSUPP,
            Errno::Stale => nfsstat3::NFS3ERR_STALE,
            Errno::Quota => nfsstat3::NFS3ERR_DQUOT,
        })
    }
}

impl From<LogFailing> for Status {
    fn from(_: LogFailing) -> Status {
        Status(nfsstat3::NFS3ERR_JUKEBOX)
    }
}

pub(super) fn mount_status(errno: Errno) -> mountstat3 {
    match errno {
        Errno::NotFound | Errno::Stale => mountstat3::MNT3ERR_NOENT,
        Errno::Access => mountstat3::MNT3ERR_ACCES,
        Errno::NotDirectory => mountstat3::MNT3ERR_NOTDIR,
        Errno::Invalid => mountstat3::MNT3ERR_INVAL,
        Errno::NameTooLong => mountstat3::MNT3ERR_NAMETOOLONG,
        _ => mountstat3::MNT3ERR_IO,
    }
}
