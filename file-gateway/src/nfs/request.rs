//! The arguments of the procedures of NFS version 3, after the handle with which each begins.

use bytes::Bytes;
use nfs3_types::nfs3::{NFS_PROGRAM, NFS3_FHSIZE, createhow3, mknoddata3, sattr3, sattrguard3, stable_how};

use super::xdr::Reader;

/// The most bytes of one READ, WRITE or page of a directory.
pub const IO_LEN_MAX: u32 = 1 << 20;
/// The largest write with its headers.
pub(super) const RECORD_LEN_MAX: usize = IO_LEN_MAX as usize + 4096;
/// Longer names and link targets are not decoded. The tree refuses shorter ones already, with a proper status.
pub(super) const TEXT_LEN_MAX: usize = 8192;

/// An operation on a file or directory.
#[derive(Debug)]
pub enum Request {
    GetAttributes,
    SetAttributes { new: sattr3, guard: sattrguard3 },
    Lookup { name: Bytes },
    Access { wanted: u32 },
    ReadLink,
    Read { offset: u64, len: u32 },
    Write { offset: u64, stable: stable_how, data: Bytes },
    Create { name: Bytes, how: createhow3 },
    MakeDirectory { name: Bytes, initial: sattr3 },
    MakeSymlink { name: Bytes, initial: sattr3, target: Bytes },
    MakeNode { name: Bytes, what: mknoddata3 },
    Remove { name: Bytes, is_directory: bool },
    Rename { name: Bytes, new_directory: Bytes, new_name: Bytes },
    Link { directory: Bytes, name: Bytes },
    List { cookie: u64, len_max: u32 },
    ListWithAttributes { cookie: u64, len_max: u32 },
    Space,
    Capabilities,
    PathLimits,
    Commit,
}

impl Request {
    pub(super) fn decode(number: NFS_PROGRAM, reader: &mut Reader) -> Option<Request> {
        let text = |reader: &mut Reader| reader.opaque(TEXT_LEN_MAX);
        let handle = |reader: &mut Reader| reader.opaque(NFS3_FHSIZE);
        Some(match number {
            NFS_PROGRAM::NFSPROC3_NULL => return None,
            NFS_PROGRAM::NFSPROC3_GETATTR => Request::GetAttributes,
            NFS_PROGRAM::NFSPROC3_SETATTR => Request::SetAttributes { new: reader.fixed()?, guard: reader.fixed()? },
            NFS_PROGRAM::NFSPROC3_LOOKUP => Request::Lookup { name: text(reader)? },
            NFS_PROGRAM::NFSPROC3_ACCESS => Request::Access { wanted: reader.word()? },
            NFS_PROGRAM::NFSPROC3_READLINK => Request::ReadLink,
            NFS_PROGRAM::NFSPROC3_READ => {
                Request::Read { offset: reader.fixed()?, len: reader.word()?.min(IO_LEN_MAX) }
            }
            NFS_PROGRAM::NFSPROC3_WRITE => decode_write(reader)?,
            NFS_PROGRAM::NFSPROC3_CREATE => Request::Create { name: text(reader)?, how: reader.fixed()? },
            NFS_PROGRAM::NFSPROC3_MKDIR => Request::MakeDirectory { name: text(reader)?, initial: reader.fixed()? },
            NFS_PROGRAM::NFSPROC3_SYMLINK => {
                Request::MakeSymlink { name: text(reader)?, initial: reader.fixed()?, target: text(reader)? }
            }
            NFS_PROGRAM::NFSPROC3_MKNOD => Request::MakeNode { name: text(reader)?, what: reader.fixed()? },
            NFS_PROGRAM::NFSPROC3_REMOVE => Request::Remove { name: text(reader)?, is_directory: false },
            NFS_PROGRAM::NFSPROC3_RMDIR => Request::Remove { name: text(reader)?, is_directory: true },
            NFS_PROGRAM::NFSPROC3_RENAME => {
                Request::Rename { name: text(reader)?, new_directory: handle(reader)?, new_name: text(reader)? }
            }
            NFS_PROGRAM::NFSPROC3_LINK => Request::Link { directory: handle(reader)?, name: text(reader)? },
            NFS_PROGRAM::NFSPROC3_READDIR => {
                let cookie = reader.fixed()?;
                let _verifier = reader.fixed::<u64>()?;
                Request::List { cookie, len_max: reader.word()?.min(IO_LEN_MAX) }
            }
            NFS_PROGRAM::NFSPROC3_READDIRPLUS => {
                let cookie = reader.fixed()?;
                let _verifier = reader.fixed::<u64>()?;
                let _names_len = reader.word()?;
                Request::ListWithAttributes { cookie, len_max: reader.word()?.min(IO_LEN_MAX) }
            }
            NFS_PROGRAM::NFSPROC3_FSSTAT => Request::Space,
            NFS_PROGRAM::NFSPROC3_FSINFO => Request::Capabilities,
            NFS_PROGRAM::NFSPROC3_PATHCONF => Request::PathLimits,
            NFS_PROGRAM::NFSPROC3_COMMIT => {
                let _offset = reader.fixed::<u64>()?;
                let _len = reader.word()?;
                Request::Commit
            }
        })
    }

    /// The bytes of a file that it writes, and the most that it reads.
    pub(super) fn transfer(&self) -> (u64, u64) {
        match self {
            Request::Write { data, .. } => (data.len() as u64, 0),
            Request::Read { len, .. } => (0, (*len).into()),
            _ => (0, 0),
        }
    }

    /// The most bytes of its results, if they can be large.
    pub(super) fn results_len(&self) -> usize {
        match self {
            Request::Read { len, .. }
            | Request::List { len_max: len, .. }
            | Request::ListWithAttributes { len_max: len, .. } => *len as usize,
            _ => 0,
        }
    }

    /// Whether running it a second time could fail, or undo a later call.
    pub(super) fn is_change(&self) -> bool {
        matches!(
            self,
            Request::SetAttributes { .. }
                | Request::Write { .. }
                | Request::Create { .. }
                | Request::MakeDirectory { .. }
                | Request::MakeSymlink { .. }
                | Request::MakeNode { .. }
                | Request::Remove { .. }
                | Request::Rename { .. }
                | Request::Link { .. }
        )
    }
}

fn decode_write(reader: &mut Reader) -> Option<Request> {
    let offset = reader.fixed()?;
    let len = reader.word()?;
    let stable = reader.fixed()?;
    let data = reader.opaque(IO_LEN_MAX as usize)?;
    // Reject trailing bytes, because buffered write data keeps its whole RPC record in memory.
    (data.len() == len as usize && reader.0.is_empty()).then_some(Request::Write { offset, stable, data })
}
