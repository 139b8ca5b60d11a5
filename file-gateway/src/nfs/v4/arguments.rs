//! The operations of a COMPOUND with their arguments.

use bytes::Bytes;
use nfs3_types::nfs3::{specdata3, stable_how};
use nfs3_types::xdr_codec::Unpack;
use proto::nfs_opens::{SHARE_READ, SHARE_WRITE, Shares};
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
use crate::nfs::request::{IO_LEN_MAX, RECORD_LEN_MAX};
use crate::nfs::xdr::Reader;

const HANDLE_LEN_MAX: usize = 128;
const OWNER_LEN_MAX: usize = 1024;
/// Only the length of a record bounds lists and texts here. An operation refuses what is too long with its own status.
const LIST_LEN_MAX: u32 = u32::MAX;

#[derive(Debug)]
pub enum Operation {
    Sequence(Sequence),
    Setup(Setup),
    ReclaimComplete {
        is_of_one_file_system: bool,
    },
    TestStateids(Vec<Stateid>),
    FreeStateid(Stateid),
    PutRoot,
    PutHandle(Bytes),
    GetHandle,
    SaveHandle,
    RestoreHandle,
    Lookup(Bytes),
    LookupParent,
    SecurityFlavors(FlavorsOf),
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
    Downgrade {
        stateid: Stateid,
        shares: Shares,
    },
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
    /// ALLOCATE, or DEALLOCATE if it punches.
    Allocate {
        stateid: Stateid,
        offset: u64,
        len: u64,
        punches: bool,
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
    ExchangeId(Introduction),
    CreateSession { client: u64, sequence: u32, limits: ChannelLimits, callback_limits: ChannelLimits },
    BindConnection(SessionId),
    DestroySession(SessionId),
    DestroyClient(u64),
}

#[derive(Debug)]
pub struct Introduction {
    pub verifier: u64,
    pub owner: Bytes,
    /// It is about a client that has had a session, and must make no new one.
    pub is_update: bool,
}

#[derive(Debug)]
pub enum FlavorsOf {
    Name(Bytes),
    Current,
    Parent,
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
    pub shares: Shares,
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
                let direction = reader.word()?;
                let _wants_rdma = reader.word()?;
                // The fore channel, alone or as one choice. There is no back channel.
                match direction {
                    1 | 3 => Operation::Setup(Setup::BindConnection(session)),
                    _ => Operation::Refused(Status::INVAL),
                }
            }
            opcode::DESTROY_SESSION => Operation::Setup(Setup::DestroySession(SessionId::decode(reader)?)),
            opcode::DESTROY_CLIENTID => Operation::Setup(Setup::DestroyClient(reader.fixed()?)),
            opcode::RECLAIM_COMPLETE => Operation::ReclaimComplete { is_of_one_file_system: reader.fixed()? },
            opcode::TEST_STATEID => Operation::TestStateids(reader.list(LIST_LEN_MAX, Stateid::decode)?),
            opcode::FREE_STATEID => Operation::FreeStateid(Stateid::decode(reader)?),
            opcode::PUTROOTFH | opcode::PUTPUBFH => Operation::PutRoot,
            opcode::PUTFH => Operation::PutHandle(reader.opaque(HANDLE_LEN_MAX)?),
            opcode::GETFH => Operation::GetHandle,
            opcode::SAVEFH => Operation::SaveHandle,
            opcode::RESTOREFH => Operation::RestoreHandle,
            opcode::LOOKUP => Operation::Lookup(text(reader)?),
            opcode::LOOKUPP => Operation::LookupParent,
            opcode::SECINFO => Operation::SecurityFlavors(FlavorsOf::Name(text(reader)?)),
            opcode::SECINFO_NO_NAME => match reader.word()? {
                0 => Operation::SecurityFlavors(FlavorsOf::Current),
                1 => Operation::SecurityFlavors(FlavorsOf::Parent),
                _ => Operation::Refused(Status::INVAL),
            },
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
                let _sequence = reader.word()?;
                let downgrade = |shares| Operation::Downgrade { stateid, shares };
                shares(reader.word()?, reader.word()?).map_or(Operation::Refused(Status::INVAL), downgrade)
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
            opcode::ALLOCATE | opcode::DEALLOCATE => Operation::Allocate {
                punches: number == opcode::DEALLOCATE,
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
                value: Some(text(reader)?),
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
                | Operation::Allocate { .. }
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
    const IS_UPDATE: u32 = 0x4000_0000;
    // These offer migration, fencing, binding of stateids to users and the roles of pNFS. The server may do without all of them.
    const OFFERS: u32 = 0x0007_0107;
    let verifier = reader.fixed()?;
    let owner = reader.opaque(OWNER_LEN_MAX)?;
    let flags = reader.word()?;
    // The protection of a client's state needs Kerberos.
    if reader.word()? != 0 || flags & !(IS_UPDATE | OFFERS) != 0 {
        return Some(Operation::Refused(Status::INVAL));
    }
    let _implementation = reader.list(1, |reader| Some((text(reader)?, text(reader)?, reader.array::<12>()?)))?;
    Some(Operation::Setup(Setup::ExchangeId(Introduction { verifier, owner, is_update: flags & IS_UPDATE != 0 })))
}

fn decode_create_session(reader: &mut Reader) -> Option<Operation> {
    // They ask for a persistent session, a back channel and RDMA, none of which is granted.
    const KNOWN_FLAGS: u32 = 7;
    let client = reader.fixed()?;
    let sequence = reader.word()?;
    let flags = reader.word()?;
    let limits = ChannelLimits::decode(reader)?;
    let callback_limits = ChannelLimits::decode(reader)?;
    let _callback_program = reader.word()?;
    let _callback_credentials = reader.list(LIST_LEN_MAX, skip_callback_credentials)?;
    if flags & !KNOWN_FLAGS != 0 {
        return Some(Operation::Refused(Status::INVAL));
    }
    Some(Operation::Setup(Setup::CreateSession { client, sequence, limits, callback_limits }))
}

fn skip_callback_credentials(reader: &mut Reader) -> Option<()> {
    const RPCSEC_GSS: u32 = 6;
    match reader.word()? {
        RPCSEC_GSS => reader.word().and(text(reader)).and(text(reader)).map(drop),
        flavor => Credentials::decode(Unpack::unpack(&mut &flavor.to_be_bytes()[..]).ok()?.0, reader).map(drop),
    }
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
    // A server may write less than it was sent.
    let mut data = text(reader)?;
    data.truncate(IO_LEN_MAX as usize);
    Some(Operation::Write { stateid, offset, data })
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
    let Some(shares) = shares(reader.word()?, reader.word()?) else { return Some(Operation::Refused(Status::INVAL)) };
    let owner = state_owner(reader)?;
    let creation = if reader.fixed()? { Some(decode_creation(reader)?) } else { None };
    let name = match reader.word()? {
        BY_NAME => Some(text(reader)?),
        BY_HANDLE if creation.is_none() => None,
        BY_HANDLE => return Some(Operation::Refused(Status::INVAL)),
        RECLAIM => return Some(Operation::Refused(Status::NO_GRACE)),
        _ => return Some(Operation::Refused(Status::NOTSUPP)),
    };
    Some(Operation::Open(Open { shares, owner, creation, name }))
}

/// `None` if the bits mean nothing.
fn shares(access: u32, denied: u32) -> Option<Shares> {
    const BOTH: u32 = SHARE_READ | SHARE_WRITE;
    // The higher bits ask for delegations, which are never granted.
    let access = access & 0xff;
    ((1..=BOTH).contains(&access) && denied <= BOTH).then_some(Shares { access, denied })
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
    reader.opaque(RECORD_LEN_MAX)
}

fn io_len(reader: &mut Reader) -> Option<u32> {
    reader.word().map(|len| len.min(IO_LEN_MAX))
}
