//! The opens of NFS clients that have lasted for a second or deny something (docs/decisions/nfs4.md). Since feature level 41.

use std::time::Duration;

use prost::{Enumeration, Message};

/// The bits of [`Shares`], as in the protocol.
pub const SHARE_READ: u32 = 1;
pub const SHARE_WRITE: u32 = 2;
pub const OPENS_OF_ACCOUNT_MAX: u64 = 100_000;
/// After a client has changed its gateway, the former one may store its opens for this long.
pub const SETTLING: Duration = Duration::from_secs(60);

/// One owner's open of one file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct NfsOpenKey {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    #[prost(uint64, tag = "2")]
    pub inode: u64,
    /// The open ends with this holder of its client, and with the export, as a lock does.
    #[prost(uint64, tag = "3")]
    pub holder: u64,
    #[prost(uint64, tag = "4")]
    pub export: u64,
    #[prost(uint64, tag = "5")]
    pub owner: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Shares {
    #[prost(uint32, tag = "1")]
    pub access: u32,
    /// What other opens may not do.
    #[prost(uint32, tag = "2")]
    pub denied: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct NfsOpen {
    #[prost(message, required, tag = "1")]
    pub key: NfsOpenKey,
    #[prost(uint64, tag = "2")]
    pub client: u64,
    /// The client's `session_generation` at the gateway that has stored this.
    #[prost(uint64, tag = "3")]
    pub generation: u64,
    #[prost(message, required, tag = "4")]
    pub shares: Shares,
    /// What an OPEN that is not answered yet wants to deny.
    #[prost(uint32, tag = "5")]
    pub announced: u32,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct NfsOpenRow {
    #[prost(message, required, tag = "1")]
    pub open: NfsOpen,
    /// The row only keeps a former gateway from storing the open late.
    #[prost(bool, tag = "2")]
    pub is_closed: bool,
    #[prost(string, tag = "3")]
    pub account: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
#[repr(i32)]
pub enum OpenChange {
    /// The shares are added to those that are stored.
    Add = 0,
    Replace = 1,
    /// The client uses an open of another gateway. It is stored unless that has happened, or it is closed.
    Resume = 2,
    Close = 3,
    /// New opens that would conflict with the denial have to wait.
    Announce = 4,
    /// Like `Add`, but the command is refused if the shares conflict with those of another open.
    Confirm = 5,
    /// Ends an announcement.
    Withdraw = 6,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct OpenUpdate {
    #[prost(message, required, tag = "1")]
    pub open: NfsOpen,
    #[prost(enumeration = "OpenChange", tag = "2")]
    pub change: i32,
}

/// An update is skipped if a later gateway of its client has stored that open, or if the client has settled there.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RecordNfsOpens {
    #[prost(message, repeated, tag = "1")]
    pub updates: Vec<OpenUpdate>,
}

/// Deletes those of the rows that have no effect any more.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ForgetNfsOpens {
    #[prost(message, repeated, tag = "1")]
    pub opens: Vec<NfsOpenKey>,
    #[prost(message, repeated, tag = "2")]
    pub kept_files: Vec<KeptFileRow>,
}

/// A deleted file that is still open, and counts against the quota of a directory above its last name.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct KeptFileRow {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    #[prost(uint64, tag = "2")]
    pub directory: u64,
    #[prost(uint64, tag = "3")]
    pub inode: u64,
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
}

/// What an NFS client's `stat` learns about the stored opens of a file.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FileOpens {
    /// It is worked out only for a file without a name.
    #[prost(bool, tag = "1")]
    pub keeps_deleted_file: bool,
    #[prost(bool, tag = "2")]
    pub has_row_of_caller: bool,
    /// The opens that deny something, or have announced it.
    #[prost(message, repeated, tag = "3")]
    pub denials: Vec<NfsOpen>,
}

impl Shares {
    pub fn conflict_with(self, other: Shares) -> bool {
        self.access & other.denied != 0 || self.denied & other.access != 0
    }

    #[must_use]
    pub fn with(self, other: Shares) -> Shares {
        Shares { access: self.access | other.access, denied: self.denied | other.denied }
    }
}
