//! Commands that change a tree.

use prost::bytes::Bytes;
use prost::{Enumeration, Message, Oneof};

use super::mounts::{DelegatedUnits, Join, SavedChanges};
use super::rows::{Attributes, Lock, MountRow, Quota, Schedule, Time};
use crate::level;
use crate::meta::NewBody;
use crate::nfs::NfsCaller;

/// The user on whose behalf an operation runs. The default is root.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Caller {
    #[prost(uint32, tag = "1")]
    pub uid: u32,
    #[prost(uint32, tag = "2")]
    pub gid: u32,
    #[prost(uint32, repeated, tag = "3")]
    pub groups: Vec<u32>,
    /// The client's kernel has checked permissions already; the ids only name the owner of new files, and any user
    /// but root clears set-id bits by a change of content.
    #[prost(bool, tag = "4")]
    pub is_checked: bool,
    /// Above 0: the export through which it came, which must exist and bounds what it reaches.
    #[prost(uint64, tag = "5")]
    pub export: u64,
    /// Since feature level 33.
    #[prost(message, optional, tag = "6")]
    pub nfs: Option<NfsCaller>,
}

/// One operation of a mount.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ChangeTree {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    #[prost(message, required, tag = "2")]
    pub caller: Caller,
    /// Asks for `Changed::transitions`. Ignored below feature level 17, and outside the command's hash.
    #[prost(bool, tag = "3")]
    pub wants_transitions: bool,
    #[prost(oneof = "Change", tags = "10,11,12,13,14,15,16,17,18,19,20,21,22,23,24,25,26,27,28,29,30,31")]
    pub change: Option<Change>,
    /// The ended session under whose lock the change was made; 0 = none. The change fails with ENOLCK if the locks of its file
    /// have changed since. Since feature level 27.
    #[prost(uint64, tag = "4")]
    pub lost_lock_session: u64,
    /// A write fails with EAGAIN unless its file has this version. Since feature level 27.
    #[prost(uint64, optional, tag = "5")]
    pub if_version: Option<u64>,
    /// A change that follows a write to the same file. Both are applied, or neither. Since feature level 31.
    #[prost(message, optional, boxed, tag = "6")]
    pub after_write: Option<Box<AfterWrite>>,
}

/// A change of attributes that shares its command with the buffered writes before it. It does not set the size.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AfterWrite {
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    #[prost(message, required, tag = "2")]
    pub set: SetAttributes,
}

impl ChangeTree {
    /// The session that holds the lock of this change, if the command came in `session`. An NFS client holds its own locks.
    pub fn lock_holder(&self, session: u64) -> u64 {
        match (&self.change, self.caller.nfs) {
            (Some(Change::SetLock(set)), Some(_)) => set.lock.session,
            _ => session,
        }
    }

    /// The feature level since which the cluster knows it.
    pub fn level(&self) -> u64 {
        let own = if self.after_write.is_some() { level::WRITES_WITH_ATTRIBUTES } else { level::TREES };
        let own = if self.caller.nfs.is_some() { level::NFS4 } else { own };
        self.change.as_ref().map_or(own, |change| change.level().max(own))
    }
}

/// The operations of a mount.
#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum Change {
    #[prost(message, tag = "10")]
    Create(Create),
    #[prost(message, tag = "11")]
    Link(Link),
    #[prost(message, tag = "12")]
    Remove(Remove),
    #[prost(message, tag = "13")]
    Rename(Rename),
    #[prost(message, tag = "14")]
    SetAttributes(SetAttributes),
    #[prost(message, tag = "15")]
    Write(Write),
    #[prost(message, tag = "16")]
    Rewrite(Rewrite),
    #[prost(message, tag = "17")]
    Allocate(Allocate),
    #[prost(message, tag = "18")]
    SetXattr(SetXattr),
    #[prost(message, tag = "19")]
    SetLock(SetLock),
    #[prost(message, tag = "20")]
    Report(Report),
    /// `O_TMPFILE`: makes an orphan that can be given a name. The name in `at` is ignored.
    #[prost(message, tag = "21")]
    CreateUnnamed(Create),
    /// Leaves the character device 0:0 under the old name, for overlayfs.
    #[prost(message, tag = "22")]
    RenameWithWhiteout(Rename),
    #[prost(message, tag = "23")]
    CopyRange(CopyRange),
    #[prost(message, tag = "24")]
    ReserveInodes(ReserveInodes),
    #[prost(message, tag = "25")]
    ReserveLocks(ReserveLocks),
    #[prost(message, tag = "26")]
    ReturnLocks(ReturnLocks),
    #[prost(message, tag = "27")]
    Join(Join),
    /// Records delegations that the leader has granted. Fails with EAGAIN if another live session holds one of them.
    #[prost(message, tag = "28")]
    HoldDelegations(DelegatedUnits),
    /// Ends those of these delegations that the session holds.
    #[prost(message, tag = "29")]
    ReturnDelegations(DelegatedUnits),
    /// Makes a directory of this name in the tree's `lost+found`, which is made too if it is missing.
    #[prost(string, tag = "30")]
    MakeRescueDirectory(String),
    #[prost(message, tag = "31")]
    NoteSaved(SavedChanges),
}

impl Change {
    /// The feature level since which the cluster knows it.
    pub fn level(&self) -> u64 {
        match self {
            Change::CreateUnnamed(_) | Change::RenameWithWhiteout(_) | Change::CopyRange(_) => level::LINUX_FILES,
            Change::ReserveLocks(ReserveLocks { is_recallable: true, .. }) => level::RECALLABLE_LOCKS,
            Change::ReserveInodes(_) | Change::ReserveLocks(_) | Change::ReturnLocks(_) => level::WRITE_BACK,
            Change::Join(_)
            | Change::HoldDelegations(_)
            | Change::ReturnDelegations(_)
            | Change::MakeRescueDirectory(_)
            | Change::NoteSaved(_) => level::DURABLE_DELEGATIONS,
            _ => level::TREES,
        }
    }

    /// Whether it makes the metadata larger, and so is refused while the metadata's disk is nearly full.
    pub fn grows(&self) -> bool {
        match self {
            Change::Create(_) | Change::Link(_) | Change::Write(_) => true,
            Change::CreateUnnamed(_) | Change::RenameWithWhiteout(_) | Change::CopyRange(_) => true,
            Change::SetXattr(set) => set.value.is_some(),
            Change::Remove(_)
            | Change::Rename(_)
            | Change::SetAttributes(_)
            | Change::Rewrite(_)
            | Change::Allocate(_)
            | Change::SetLock(_)
            | Change::Report(_)
            | Change::ReserveInodes(_)
            | Change::ReserveLocks(_)
            | Change::ReturnLocks(_)
            | Change::Join(_)
            | Change::HoldDelegations(_)
            | Change::ReturnDelegations(_)
            | Change::MakeRescueDirectory(_)
            | Change::NoteSaved(_) => false,
        }
    }

    /// Whether it only changes what the tree knows about a mount, and so depends on none of that mount's queued changes.
    pub fn is_about_mount(&self) -> bool {
        matches!(
            self,
            Change::Report(_)
                | Change::ReserveInodes(_)
                | Change::Join(_)
                | Change::HoldDelegations(_)
                | Change::ReturnDelegations(_)
                | Change::NoteSaved(_)
        )
    }
}

/// A name in a directory.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Dentry {
    #[prost(uint64, tag = "1")]
    pub parent: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub name: Bytes,
}

impl Dentry {
    /// `name` in the directory `parent`.
    pub fn new(parent: u64, name: impl AsRef<[u8]>) -> Dentry {
        Dentry { parent, name: Bytes::copy_from_slice(name.as_ref()) }
    }
}

/// Makes an inode of any type. Fails if the name exists.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Create {
    #[prost(message, required, tag = "1")]
    pub at: Dentry,
    /// File type and permission bits.
    #[prost(uint32, tag = "2")]
    pub mode: u32,
    #[prost(uint32, tag = "3")]
    pub device: u32,
    /// Of a symbolic link.
    #[prost(bytes = "bytes", tag = "4")]
    pub target: Bytes,
    /// A repeated create with the same verifier succeeds (NFS).
    #[prost(uint64, optional, tag = "5")]
    pub verifier: Option<u64>,
    /// Permission bits that the umask has taken out of `mode`; under a default ACL it does not apply. Outside the command's hash.
    #[prost(uint32, tag = "6")]
    pub masked_bits: u32,
}

/// Gives a file another name.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Link {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    #[prost(message, required, tag = "2")]
    pub at: Dentry,
}

/// `unlink` or `rmdir`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Remove {
    #[prost(message, required, tag = "1")]
    pub at: Dentry,
    #[prost(bool, tag = "2")]
    pub is_directory: bool,
}

/// What a rename does if the new name exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum RenameMode {
    Replace = 0,
    /// Fails.
    NoReplace = 1,
    /// Swaps the two; both must exist.
    Exchange = 2,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Rename {
    #[prost(message, required, tag = "1")]
    pub from: Dentry,
    #[prost(message, required, tag = "2")]
    pub to: Dentry,
    /// 0 replace, 1 fail if the new name exists, 2 exchange.
    #[prost(enumeration = "RenameMode", tag = "3")]
    pub mode: i32,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct NewTime {
    /// The access or modification time to set. If it is absent, the leader's current time is used.
    #[prost(message, optional, tag = "1")]
    pub time: Option<Time>,
}

/// `chmod`, `chown`, `truncate` and `utimens`; absent fields stay.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SetAttributes {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    #[prost(uint32, optional, tag = "2")]
    pub mode: Option<u32>,
    #[prost(uint32, optional, tag = "3")]
    pub uid: Option<u32>,
    #[prost(uint32, optional, tag = "4")]
    pub gid: Option<u32>,
    #[prost(uint64, optional, tag = "5")]
    pub size: Option<u64>,
    #[prost(message, optional, tag = "6")]
    pub accessed: Option<NewTime>,
    #[prost(message, optional, tag = "7")]
    pub modified: Option<NewTime>,
    /// Fails with EAGAIN unless this is the ctime (NFS).
    #[prost(message, optional, tag = "8")]
    pub if_changed: Option<Time>,
}

/// Stored bytes and their place in a file.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Run {
    /// Absent = the end of the file.
    #[prost(uint64, optional, tag = "1")]
    pub offset: Option<u64>,
    #[prost(message, required, tag = "2")]
    pub body: NewBody,
}

/// Makes stored bytes part of a file, all runs or none.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Write {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    #[prost(message, repeated, tag = "2")]
    pub runs: Vec<Run>,
}

/// Replaces many small pieces by one with the same bytes. Fails with EAGAIN if they have changed.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Rewrite {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    #[prost(uint64, tag = "2")]
    pub offset: u64,
    #[prost(message, required, tag = "3")]
    pub body: NewBody,
    /// The fingerprint of the file map from which the bytes were read. That map must cover exactly this range.
    #[prost(uint64, tag = "4")]
    pub fingerprint: u64,
}

/// `copy_file_range`: makes a range of one file share the bytes of a range of another. It may do less than `len`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct CopyRange {
    /// The inode of the source file, which may lie in a snapshot.
    #[prost(uint64, tag = "1")]
    pub from: u64,
    #[prost(uint64, tag = "2")]
    pub from_offset: u64,
    #[prost(uint64, tag = "3")]
    pub to: u64,
    #[prost(uint64, tag = "4")]
    pub to_offset: u64,
    #[prost(uint64, tag = "5")]
    pub len: u64,
}

/// `fallocate`. It reserves no space.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Allocate {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    #[prost(uint64, tag = "2")]
    pub offset: u64,
    #[prost(uint64, tag = "3")]
    pub len: u64,
    /// The range becomes a hole.
    #[prost(bool, tag = "4")]
    pub punches: bool,
    #[prost(bool, tag = "5")]
    pub keeps_size: bool,
}

/// Sets or removes an extended attribute.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SetXattr {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub name: Bytes,
    /// Absent = remove it.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub value: Option<Bytes>,
    /// Whether it must or must not exist; absent = either.
    #[prost(bool, optional, tag = "4")]
    pub must_exist: Option<bool>,
}

/// Takes, changes or releases a lock. Fails with EAGAIN on a conflict.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SetLock {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    #[prost(message, required, tag = "2")]
    pub lock: Lock,
}

/// Reserves all locks of a file for the session, which then decides on them by itself. Fails with EAGAIN if the file has any.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ReserveLocks {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    /// See [`Lock::is_recallable`]. Such a reservation also takes the place of the session's own locks.
    #[prost(bool, tag = "2")]
    pub is_recallable: bool,
}

/// Replaces the session's reservation by the locks that it holds. Without a reservation it does nothing.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReturnLocks {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    #[prost(message, repeated, tag = "2")]
    pub locks: Vec<Lock>,
}

/// Sets inode numbers aside for the session's queued creates, and marks it as a mount with write-back.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ReserveInodes {
    #[prost(uint32, tag = "1")]
    pub count: u32,
}

/// Registers the session as a mount, updates its row, or unmounts.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Report {
    /// Absent = unmount.
    #[prost(message, optional, tag = "1")]
    pub mount: Option<MountRow>,
}

/// The outcome of an operation.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Changed {
    /// Of the inode that was made or changed.
    #[prost(message, required, tag = "1")]
    pub attributes: Attributes,
    /// After a create or write: bytes left under the tightest quota above the file.
    #[prost(uint64, optional, tag = "2")]
    pub quota_left: Option<u64>,
    /// There was more to do than one command may: send it again.
    #[prost(bool, tag = "3")]
    pub is_partial: bool,
    /// After a change of locks: the owner still has some on the file.
    #[prost(bool, tag = "4")]
    pub holds_locks: bool,
    #[prost(uint64, tag = "5")]
    pub copied_len: u64,
    #[prost(uint64, tag = "6")]
    pub first_reserved_inode: u64,
    /// If requested: the attributes before and after the change, for each directory in which a name has changed, or
    /// else for the file.
    #[prost(message, repeated, tag = "7")]
    pub transitions: Vec<Transition>,
}

/// The attributes of an inode just before and just after one change.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Transition {
    /// The attributes before the change. Absent if the change combined the writes of several calls.
    #[prost(message, optional, tag = "1")]
    pub before: Option<Attributes>,
    #[prost(message, required, tag = "2")]
    pub after: Attributes,
}

/// An operator's command.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ManageTree {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    #[prost(oneof = "Action", tags = "10,11,12,13,14,15,16,17")]
    pub action: Option<Action>,
}

/// What an operator does to a tree.
#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum Action {
    #[prost(message, tag = "10")]
    SetQuota(SetQuota),
    /// Removes a name with everything below it; the space comes back in the background.
    #[prost(message, tag = "11")]
    RemoveAll(Dentry),
    /// The snapshot appears when the mounts have flushed.
    #[prost(message, tag = "12")]
    TakeSnapshot(SnapshotName),
    #[prost(message, tag = "13")]
    DeleteSnapshot(SnapshotName),
    #[prost(message, tag = "14")]
    SetSchedule(Schedule),
    #[prost(message, tag = "15")]
    SetSnapDirectory(SetSnapDirectory),
    /// Ends this session of a mount, with its locks and delegations. The mount commits nothing afterwards.
    #[prost(uint64, tag = "16")]
    Evict(u64),
    /// Forgets the [`SavedChanges`] with this id, so that `fsync` works again on their mount.
    #[prost(uint64, tag = "17")]
    AcknowledgeSaved(u64),
}

impl Action {
    /// The feature level since which the cluster knows it.
    pub fn level(&self) -> u64 {
        match self {
            Action::SetSnapDirectory(_) => level::TREE_GUARDS,
            Action::Evict(_) | Action::AcknowledgeSaved(_) => level::DURABLE_DELEGATIONS,
            _ => level::TREES,
        }
    }
}

/// Switches `.snap` off or on. The snapshots themselves stay.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SetSnapDirectory {
    #[prost(bool, tag = "1")]
    pub is_hidden: bool,
}

/// Sets the limits of a directory.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SetQuota {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    #[prost(message, required, tag = "2")]
    pub quota: Quota,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct SnapshotName {
    #[prost(string, tag = "1")]
    pub name: String,
}

/// A page of background work: orphans, removed subtrees, due and deleted snapshots.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct MaintainTree {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
}
