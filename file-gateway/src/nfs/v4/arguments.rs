//! The operations of a COMPOUND with their arguments.

use bytes::Bytes;
use nfs3_types::nfs3::{specdata3, stable_how};
use proto::tree::rows::LockKind;
use tree::mode;

use super::bitmap::Bitmap;
use super::new_attributes::EncodedAttributes;
use super::opcode;
use super::session::{ChannelLimits, SessionId};
use super::stateid::Stateid;
use super::status::Status;
use crate::nfs::convert;
use crate::nfs::credentials::Credentials;
use crate::nfs::request::{IO_LEN_MAX, TEXT_LEN_MAX};
use crate::nfs::xdr::Reader;

const HANDLE_LEN_MAX: usize = 128;
const OWNER_LEN_MAX: usize = 1024;
const LIST_LEN_MAX: u32 = 256;

#[derive(Debug)]
pub enum Operation {
    Sequence(Sequence),
    Setup(Setup),
    ReclaimComplete,
    TestStateids(Vec<Stateid>),
    FreeStateid(Stateid),
    PutRoot,
    PutHandle(Bytes),
    GetHandle,
    SaveHandle,
    RestoreHandle,
    Lookup(Bytes),
    LookupParent,
    SecurityFlavors {
        name: Option<Bytes>,
    },
    Access {
        wanted: u32,
    },
    GetAttributes(Bitmap),
    Verify {
        attributes: EncodedAttributes,
        wants_same: bool,
    },
    SetAttributes {
        stateid: Stateid,
        new: EncodedAttributes,
    },
    List {
        cookie: u64,
        len_max: u32,
        wanted: Bitmap,
    },
    Create(NewNode),
    Remove(Bytes),
    Rename {
        name: Bytes,
        new_name: Bytes,
    },
    Link(Bytes),
    Open(Open),
    Downgrade(Stateid),
    Close(Stateid),
    ReadLink,
    Read {
        stateid: Stateid,
        offset: u64,
        len: u32,
    },
    Write {
        stateid: Stateid,
        offset: u64,
        data: Bytes,
    },
    Commit,
    Seek {
        stateid: Stateid,
        offset: u64,
        wants_hole: bool,
    },
    Deallocate {
        stateid: Stateid,
        offset: u64,
        len: u64,
    },
    /// With a new owner, the stateid is that of an open.
    Lock {
        range: LockRange,
        stateid: Stateid,
        new_owner: Option<Bytes>,
    },
    TestLock {
        range: LockRange,
        owner: Bytes,
    },
    GetXattr(Bytes),
    ListXattrs {
        cookie: u64,
        len_max: u32,
    },
    SetXattr {
        name: Bytes,
        value: Option<Bytes>,
        must_exist: Option<bool>,
    },
    /// It fails once the operations before it have run. Nothing after it is decoded.
    Refused(Status),
}

#[derive(Clone, Copy, Debug)]
pub struct Sequence {
    pub session: SessionId,
    pub number: u32,
    pub slot: u32,
    pub wants_reply_kept: bool,
}

/// The operations that need no session.
#[derive(Debug)]
pub enum Setup {
    ExchangeId { verifier: u64, owner: Bytes },
    CreateSession { client: u64, sequence: u32, limits: ChannelLimits, callback_limits: ChannelLimits },
    BindConnection(SessionId),
    DestroySession(SessionId),
    DestroyClient(u64),
}

/// Anything but a regular file, which OPEN makes.
#[derive(Default, Debug)]
pub struct NewNode {
    pub kind: u32,
    pub device: u32,
    pub target: Bytes,
    pub name: Bytes,
    pub initial: EncodedAttributes,
}

#[derive(Debug)]
pub struct Open {
    pub reads: bool,
    pub writes: bool,
    pub owner: Bytes,
    pub creation: Option<Creation>,
    /// `None` opens the current file.
    pub name: Option<Bytes>,
}

#[derive(Debug)]
pub struct Creation {
    pub may_exist: bool,
    pub verifier: Option<u64>,
    pub initial: EncodedAttributes,
}

#[derive(Clone, Copy, Debug)]
pub struct LockRange {
    pub kind: LockKind,
    pub waits: bool,
    pub offset: u64,
    pub len: u64,
}

impl Operation {
    /// `None` if its arguments are malformed.
    pub(super) fn decode(number: u32, reader: &mut Reader) -> Option<Operation> {
        Some(match number {
            opcode::SEQUENCE => decode_sequence(reader)?,
            opcode::EXCHANGE_ID => decode_exchange_id(reader)?,
            opcode::CREATE_SESSION => decode_create_session(reader)?,
            opcode::BIND_CONN_TO_SESSION => {
                let session = SessionId::decode(reader)?;
                let _direction_and_rdma = reader.array::<8>()?;
                Operation::Setup(Setup::BindConnection(session))
            }
            opcode::DESTROY_SESSION => Operation::Setup(Setup::DestroySession(SessionId::decode(reader)?)),
            opcode::DESTROY_CLIENTID => Operation::Setup(Setup::DestroyClient(reader.fixed()?)),
            opcode::RECLAIM_COMPLETE => reader.word().map(|_scope| Operation::ReclaimComplete)?,
            opcode::TEST_STATEID => Operation::TestStateids(reader.list(LIST_LEN_MAX, Stateid::decode)?),
            opcode::FREE_STATEID => Operation::FreeStateid(Stateid::decode(reader)?),
            opcode::PUTROOTFH | opcode::PUTPUBFH => Operation::PutRoot,
            opcode::PUTFH => Operation::PutHandle(reader.opaque(HANDLE_LEN_MAX)?),
            opcode::GETFH => Operation::GetHandle,
            opcode::SAVEFH => Operation::SaveHandle,
            opcode::RESTOREFH => Operation::RestoreHandle,
            opcode::LOOKUP => Operation::Lookup(text(reader)?),
            opcode::LOOKUPP => Operation::LookupParent,
            opcode::SECINFO => Operation::SecurityFlavors { name: Some(text(reader)?) },
            opcode::SECINFO_NO_NAME => reader.word().map(|_style| Operation::SecurityFlavors { name: None })?,
            opcode::ACCESS => Operation::Access { wanted: reader.word()? },
            opcode::GETATTR => Operation::GetAttributes(Bitmap::decode(reader)?),
            opcode::VERIFY | opcode::NVERIFY => Operation::Verify {
                attributes: EncodedAttributes::decode(reader)?,
                wants_same: number == opcode::VERIFY,
            },
            opcode::SETATTR => {
                Operation::SetAttributes { stateid: Stateid::decode(reader)?, new: EncodedAttributes::decode(reader)? }
            }
            opcode::READDIR => decode_list(reader)?,
            opcode::CREATE => decode_create(reader)?,
            opcode::REMOVE => Operation::Remove(text(reader)?),
            opcode::RENAME => Operation::Rename { name: text(reader)?, new_name: text(reader)? },
            opcode::LINK => Operation::Link(text(reader)?),
            opcode::OPEN => decode_open(reader)?,
            opcode::OPEN_DOWNGRADE => {
                let stateid = Stateid::decode(reader)?;
                reader.array::<12>().map(|_sequence_and_shares| Operation::Downgrade(stateid))?
            }
            opcode::CLOSE => Operation::Close(stateid_after_sequence(reader)?),
            opcode::READLINK => Operation::ReadLink,
            opcode::READ => {
                Operation::Read { stateid: Stateid::decode(reader)?, offset: reader.fixed()?, len: io_len(reader)? }
            }
            opcode::WRITE => decode_write(reader)?,
            opcode::COMMIT => reader.array::<12>().map(|_range| Operation::Commit)?,
            opcode::SEEK => Operation::Seek {
                stateid: Stateid::decode(reader)?,
                offset: reader.fixed()?,
                wants_hole: reader.fixed()?,
            },
            opcode::DEALLOCATE => Operation::Deallocate {
                stateid: Stateid::decode(reader)?,
                offset: reader.fixed()?,
                len: reader.fixed()?,
            },
            opcode::LOCK => decode_lock(reader)?,
            opcode::LOCKT => {
                Operation::TestLock { range: lock_range(reader.word()?, reader)?, owner: state_owner(reader)? }
            }
            opcode::LOCKU => decode_unlock(reader)?,
            opcode::GETXATTR => Operation::GetXattr(text(reader)?),
            opcode::LISTXATTRS => Operation::ListXattrs { cookie: reader.fixed()?, len_max: io_len(reader)? },
            opcode::SETXATTR => Operation::SetXattr {
                must_exist: *[None, Some(false), Some(true)].get(reader.word()? as usize)?,
                name: text(reader)?,
                value: Some(reader.opaque(IO_LEN_MAX as usize)?),
            },
            opcode::REMOVEXATTR => Operation::SetXattr { name: text(reader)?, value: None, must_exist: None },
            _ => Operation::Refused(Status::NOTSUPP),
        })
    }

    /// Whether a read-only export refuses it, whatever its arguments are.
    pub(super) fn is_change(&self) -> bool {
        matches!(
            self,
            Operation::SetAttributes { .. }
                | Operation::Create(_)
                | Operation::Remove(_)
                | Operation::Rename { .. }
                | Operation::Link(_)
                | Operation::Write { .. }
                | Operation::Deallocate { .. }
                | Operation::SetXattr { .. }
        )
    }

    /// Whether it only accompanies the operation that a call is about, and so counts as no request of its own.
    pub(super) fn is_auxiliary(&self) -> bool {
        matches!(
            self,
            Operation::Sequence(_)
                | Operation::PutRoot
                | Operation::PutHandle(_)
                | Operation::GetHandle
                | Operation::SaveHandle
                | Operation::RestoreHandle
                | Operation::Access { .. }
                | Operation::GetAttributes(_)
        )
    }
}

fn decode_sequence(reader: &mut Reader) -> Option<Operation> {
    let session = SessionId::decode(reader)?;
    let number = reader.word()?;
    let slot = reader.word()?;
    let _highest_slot = reader.word()?;
    Some(Operation::Sequence(Sequence { session, number, slot, wants_reply_kept: reader.fixed()? }))
}

fn decode_exchange_id(reader: &mut Reader) -> Option<Operation> {
    let setup = Setup::ExchangeId { verifier: reader.fixed()?, owner: reader.opaque(OWNER_LEN_MAX)? };
    let _flags = reader.word()?;
    // The protection of a client's state needs Kerberos.
    if reader.word()? != 0 {
        return Some(Operation::Refused(Status::INVAL));
    }
    let _implementation = reader.list(1, |reader| Some((text(reader)?, text(reader)?, reader.array::<12>()?)))?;
    Some(Operation::Setup(setup))
}

fn decode_create_session(reader: &mut Reader) -> Option<Operation> {
    let client = reader.fixed()?;
    let sequence = reader.word()?;
    let _flags = reader.word()?;
    let limits = ChannelLimits::decode(reader)?;
    let callback_limits = ChannelLimits::decode(reader)?;
    let _callback_program = reader.word()?;
    let _callback_credentials = reader.list(LIST_LEN_MAX, |reader| Credentials::decode(reader.fixed()?, reader))?;
    Some(Operation::Setup(Setup::CreateSession { client, sequence, limits, callback_limits }))
}

fn decode_list(reader: &mut Reader) -> Option<Operation> {
    let cookie = reader.fixed()?;
    let _verifier_and_names_len = reader.array::<12>()?;
    Some(Operation::List { cookie, len_max: io_len(reader)?, wanted: Bitmap::decode(reader)? })
}

fn decode_write(reader: &mut Reader) -> Option<Operation> {
    let stateid = Stateid::decode(reader)?;
    let offset = reader.fixed()?;
    let _stability = reader.fixed::<stable_how>()?;
    Some(Operation::Write { stateid, offset, data: reader.opaque(IO_LEN_MAX as usize)? })
}

fn decode_create(reader: &mut Reader) -> Option<Operation> {
    let number = reader.word()?;
    let kinds = [mode::DIRECTORY, mode::SYMLINK, mode::BLOCK_DEVICE, mode::CHARACTER_DEVICE, mode::SOCKET, mode::FIFO];
    let Some(kind) = kinds.into_iter().find(|kind| convert::kind(*kind) as u32 == number) else {
        return Some(Operation::Refused(Status::BADTYPE));
    };
    let mut node = NewNode { kind, ..NewNode::default() };
    match kind {
        mode::SYMLINK => node.target = text(reader)?,
        mode::BLOCK_DEVICE | mode::CHARACTER_DEVICE => match convert::device(&reader.fixed::<specdata3>()?) {
            Ok(device) => node.device = device,
            Err(errno) => return Some(Operation::Refused(errno.into())),
        },
        _ => {}
    }
    Some(Operation::Create(NewNode { name: text(reader)?, initial: EncodedAttributes::decode(reader)?, ..node }))
}

fn decode_open(reader: &mut Reader) -> Option<Operation> {
    const BY_NAME: u32 = 0;
    const RECLAIM: u32 = 1;
    const BY_HANDLE: u32 = 4;
    let _sequence = reader.word()?;
    // The higher bits ask for delegations, which are never granted.
    let access = reader.word()? & 0xff;
    let denied = reader.word()?;
    let owner = state_owner(reader)?;
    let creation = if reader.fixed()? { Some(decode_creation(reader)?) } else { None };
    let name = match reader.word()? {
        // A share denial could not bind the other protocols (RFC 8881, section 18.16.3).
        _ if denied != 0 || !(1..=3).contains(&access) => return Some(Operation::Refused(Status::INVAL)),
        BY_NAME => Some(text(reader)?),
        BY_HANDLE if creation.is_none() => None,
        BY_HANDLE => return Some(Operation::Refused(Status::INVAL)),
        RECLAIM => return Some(Operation::Refused(Status::NO_GRACE)),
        _ => return Some(Operation::Refused(Status::NOTSUPP)),
    };
    Some(Operation::Open(Open { reads: access & 1 != 0, writes: access & 2 != 0, owner, creation, name }))
}

fn decode_creation(reader: &mut Reader) -> Option<Creation> {
    const UNCHECKED: u32 = 0;
    const EXCLUSIVE: u32 = 2;
    const EXCLUSIVE_WITH_ATTRIBUTES: u32 = 3;
    let how = reader.word().filter(|how| *how <= EXCLUSIVE_WITH_ATTRIBUTES)?;
    let verifier = if how >= EXCLUSIVE { Some(reader.fixed()?) } else { None };
    let initial = if how == EXCLUSIVE { EncodedAttributes::default() } else { EncodedAttributes::decode(reader)? };
    Some(Creation { may_exist: how == UNCHECKED, verifier, initial })
}

fn decode_lock(reader: &mut Reader) -> Option<Operation> {
    let kind = reader.word()?;
    let is_reclaim: bool = reader.fixed()?;
    let range = lock_range(kind, reader)?;
    let has_new_owner: bool = reader.fixed()?;
    let stateid = if has_new_owner { stateid_after_sequence(reader)? } else { Stateid::decode(reader)? };
    let _sequence = reader.word()?;
    let new_owner = if has_new_owner { Some(state_owner(reader)?) } else { None };
    Some(if is_reclaim { Operation::Refused(Status::NO_GRACE) } else { Operation::Lock { range, stateid, new_owner } })
}

fn decode_unlock(reader: &mut Reader) -> Option<Operation> {
    let kind = reader.word()?;
    let stateid = stateid_after_sequence(reader)?;
    Some(Operation::Lock {
        range: LockRange { kind: LockKind::Unlocked, ..lock_range(kind, reader)? },
        stateid,
        new_owner: None,
    })
}

fn lock_range(number: u32, reader: &mut Reader) -> Option<LockRange> {
    let kind = match number {
        1 | 3 => LockKind::Shared,
        2 | 4 => LockKind::Exclusive,
        _ => return None,
    };
    Some(LockRange { kind, waits: number > 2, offset: reader.fixed()?, len: reader.fixed()? })
}

/// Only version 4.0 uses the sequence numbers of owners.
fn stateid_after_sequence(reader: &mut Reader) -> Option<Stateid> {
    let _sequence = reader.word()?;
    Stateid::decode(reader)
}

/// The session says which client it is.
fn state_owner(reader: &mut Reader) -> Option<Bytes> {
    let _client = reader.fixed::<u64>()?;
    reader.opaque(OWNER_LEN_MAX)
}

fn text(reader: &mut Reader) -> Option<Bytes> {
    reader.opaque(TEXT_LEN_MAX)
}

fn io_len(reader: &mut Reader) -> Option<u32> {
    reader.word().map(|len| len.min(IO_LEN_MAX))
}
