//! Stateids, the tickets for opens and locks. They describe themselves, so they hold on every gateway.
//!
//! | bytes | content, big-endian                                                                          |
//! |-------|----------------------------------------------------------------------------------------------|
//! | 4     | sequence number                                                                              |
//! | 1     | 1 for an open, 2 for locks                                                                   |
//! | 6     | the owner: a hash of its name and of the file                                                |
//! | 2     | epoch: of an open, any number; of locks, how often those of the client have expired before   |
//! | 3     | a hash of the client's id and of the nine bytes before                                       |
//!
//! A stateid grants nothing: each operation checks the permissions of its caller.

use bytes::Buf;
use crypto::hash::sha256;
use proto::nfs::NfsClientRow;

use super::status::{Result, Status, require};
use crate::nfs::xdr::{Reader, Writer};

const OWNER_LEN: usize = 6;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stateid {
    pub(super) sequence: u32,
    pub(super) other: [u8; 12],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StateKind {
    Open = 1,
    Lock = 2,
}

/// An owner of opens or locks, for one file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct StateOwner(pub u64);

impl StateOwner {
    pub fn new(name: &[u8], file_system: u64, inode: u64) -> StateOwner {
        StateOwner(
            sha256(&[&file_system.to_be_bytes(), &inode.to_be_bytes(), name].concat()).as_slice().get_uint(OWNER_LEN),
        )
    }
}

impl Stateid {
    /// Stands for the one that an earlier operation of the same COMPOUND has returned.
    pub(super) const CURRENT: Stateid = Stateid { sequence: 1, other: [0; 12] };
    pub(super) const INVALID: Stateid = Stateid { sequence: u32::MAX, other: [0; 12] };
    /// For reads and writes without an open.
    pub(super) const ANONYMOUS: [Stateid; 2] = [Stateid { sequence: 0, other: [0; 12] }, Stateid::PASSES_DENIALS];
    /// A read with it ignores share denials.
    pub(super) const PASSES_DENIALS: Stateid = Stateid { sequence: u32::MAX, other: [0xff; 12] };

    pub(super) fn of_open(client: u64, owner: StateOwner, epoch: u16) -> Stateid {
        Stateid::new(client, StateKind::Open, owner, epoch)
    }

    pub(super) fn of_locks(client: &NfsClientRow, owner: StateOwner) -> Stateid {
        Stateid::new(client.id, StateKind::Lock, owner, client.expiry_count as u16)
    }

    pub(super) fn decode(reader: &mut Reader) -> Option<Stateid> {
        Some(Stateid { sequence: reader.word()?, other: reader.array()? })
    }

    pub(super) fn encode(self, out: &mut Writer) {
        out.word(self.sequence).raw(&self.other);
    }

    /// Fails unless it was given to this client and has not expired.
    pub(super) fn check(self, client: &NfsClientRow) -> Result<StateKind> {
        let kind = if self.other[0] == StateKind::Lock as u8 { StateKind::Lock } else { StateKind::Open };
        let epoch = (&self.other[1 + OWNER_LEN..]).get_u16();
        require(self.other == Stateid::new(client.id, kind, self.owner(), epoch).other, Status::BAD_STATEID)?;
        require(kind == StateKind::Open || epoch == client.expiry_count as u16, Status::EXPIRED).map(|()| kind)
    }

    pub(super) fn owner(self) -> StateOwner {
        StateOwner((&self.other[1..]).get_uint(OWNER_LEN))
    }

    pub(super) fn next(self) -> Stateid {
        Stateid { sequence: self.sequence.checked_add(1).unwrap_or(1), ..self }
    }

    fn new(client: u64, kind: StateKind, owner: StateOwner, epoch: u16) -> Stateid {
        let head = [&[kind as u8], &owner.0.to_be_bytes()[8 - OWNER_LEN..], &epoch.to_be_bytes()].concat();
        let hash = sha256(&[&client.to_be_bytes(), &head[..]].concat());
        let other = std::array::from_fn(|index| head.get(index).copied().unwrap_or(hash[index]));
        Stateid { sequence: 1, other }
    }
}
