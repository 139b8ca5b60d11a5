//! The statuses of version 4, under the names that its RFCs use. Those that version 3 has too keep their numbers.

use proto::tree::errno::Errno;

use crate::nfs::errors;

pub type Result<T> = std::result::Result<T, Status>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Status(pub u32);

impl Status {
    pub const OK: Status = Status(0);
    pub const PERM: Status = Status(1);
    pub const NOENT: Status = Status(2);
    pub const XDEV: Status = Status(18);
    pub const NOTDIR: Status = Status(20);
    pub const INVAL: Status = Status(22);
    pub const NOSPC: Status = Status(28);
    pub const ROFS: Status = Status(30);
    pub const NAMETOOLONG: Status = Status(63);
    pub const STALE: Status = Status(70);
    pub const BAD_COOKIE: Status = Status(10_003);
    pub const NOTSUPP: Status = Status(10_004);
    pub const TOOSMALL: Status = Status(10_005);
    pub const BADTYPE: Status = Status(10_007);
    pub const DELAY: Status = Status(10_008);
    pub const SAME: Status = Status(10_009);
    pub const DENIED: Status = Status(10_010);
    pub const EXPIRED: Status = Status(10_011);
    pub const LOCKED: Status = Status(10_012);
    pub const GRACE: Status = Status(10_013);
    pub const SHARE_DENIED: Status = Status(10_015);
    pub const CLID_INUSE: Status = Status(10_017);
    pub const NOFILEHANDLE: Status = Status(10_020);
    pub const MINOR_VERS_MISMATCH: Status = Status(10_021);
    pub const STALE_CLIENTID: Status = Status(10_022);
    pub const OLD_STATEID: Status = Status(10_024);
    pub const BAD_STATEID: Status = Status(10_025);
    pub const NOT_SAME: Status = Status(10_027);
    pub const SYMLINK: Status = Status(10_029);
    pub const ATTRNOTSUPP: Status = Status(10_032);
    pub const NO_GRACE: Status = Status(10_033);
    pub const BADXDR: Status = Status(10_036);
    pub const LOCKS_HELD: Status = Status(10_037);
    pub const OPENMODE: Status = Status(10_038);
    pub const BADOWNER: Status = Status(10_039);
    pub const BADNAME: Status = Status(10_041);
    pub const OP_ILLEGAL: Status = Status(10_044);
    pub const BADSESSION: Status = Status(10_052);
    pub const BADSLOT: Status = Status(10_053);
    pub const COMPLETE_ALREADY: Status = Status(10_054);
    pub const CONN_NOT_BOUND_TO_SESSION: Status = Status(10_055);
    pub const SEQ_MISORDERED: Status = Status(10_063);
    pub const SEQUENCE_POS: Status = Status(10_064);
    pub const REQ_TOO_BIG: Status = Status(10_065);
    pub const REP_TOO_BIG: Status = Status(10_066);
    pub const REP_TOO_BIG_TO_CACHE: Status = Status(10_067);
    pub const RETRY_UNCACHED_REP: Status = Status(10_068);
    pub const TOO_MANY_OPS: Status = Status(10_070);
    pub const OP_NOT_IN_SESSION: Status = Status(10_071);
    pub const CLIENTID_BUSY: Status = Status(10_074);
    pub const SEQ_FALSE_RETRY: Status = Status(10_076);
    pub const NOT_ONLY_OP: Status = Status(10_081);
    pub const WRONG_TYPE: Status = Status(10_083);
    pub const NOXATTR: Status = Status(10_095);
    pub const XATTR2BIG: Status = Status(10_096);
}

pub(super) fn require(condition: bool, otherwise: Status) -> Result<()> {
    if condition { Ok(()) } else { Err(otherwise) }
}

impl From<errors::Status> for Status {
    fn from(status: errors::Status) -> Status {
        Status(status.0 as u32)
    }
}

impl From<Errno> for Status {
    fn from(errno: Errno) -> Status {
        match errno {
            Errno::WouldBlock => Status::DELAY,
            Errno::NoAttribute => Status::NOXATTR,
            Errno::ValueTooLarge => Status::XATTR2BIG,
            Errno::Range => Status::NAMETOOLONG,
            // No status stands for ENOLCK.
            Errno::NoLocks => Status::NOSPC,
            _ => errors::Status::from(errno).into(),
        }
    }
}
