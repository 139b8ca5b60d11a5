//! A COMPOUND: operations that run in their order until one fails.

use bytes::Bytes;

use super::arguments::{Operation, Sequence};
use super::opcode;
use super::session::OPERATIONS_MAX;
use super::status::Status;
use crate::nfs::request::{IO_LEN_MAX, RECORD_LEN_MAX, TEXT_LEN_MAX};
use crate::nfs::xdr::Reader;

pub(super) const XATTR_LEN_MAX: usize = 64 << 10;
/// Covers two handles with their names, but not the data of a large write.
const COMPARED_LEN: usize = 1024;

#[derive(Debug)]
pub struct Compound {
    pub tag: Bytes,
    pub minor_version: u32,
    /// Each with its number. There are none if the minor version is not served, and only the first two if no session allows so many.
    pub operations: Vec<(u32, Operation)>,
    pub announced_count: u32,
    /// Of the whole call, with the headers of RPC.
    pub record_len: usize,
    /// The encoded operations after the first, by which a retransmission is recognised.
    pub(super) compared: Bytes,
}

impl Compound {
    pub(in crate::nfs) fn decode(reader: &mut Reader, record_len: usize) -> Option<Compound> {
        let tag = reader.opaque(RECORD_LEN_MAX)?;
        let minor_version = reader.word()?;
        let count = reader.word()?;
        let mut compound = Compound {
            tag,
            minor_version,
            operations: Vec::new(),
            announced_count: count,
            record_len,
            compared: Bytes::new(),
        };
        if !compound.has_served_version() || count > OPERATIONS_MAX && reader.0.is_empty() {
            return Some(compound);
        }
        let highest = if minor_version == 1 { opcode::RECLAIM_COMPLETE } else { opcode::REMOVEXATTR };
        for index in 0..if count > OPERATIONS_MAX { 2 } else { count } {
            if index == 1 {
                compound.compared = reader.0.slice(..reader.0.len().min(COMPARED_LEN));
            }
            let number = reader.word()?;
            compound.operations.push(if (opcode::ACCESS..=highest).contains(&number) {
                (number, Operation::decode(number, reader).unwrap_or(Operation::Refused(Status::BADXDR)))
            } else {
                (opcode::ILLEGAL, Operation::Refused(Status::OP_ILLEGAL))
            });
            if let Some((_, Operation::Refused(_))) = compound.operations.last() {
                break;
            }
        }
        Some(compound)
    }

    pub fn is_impossible(&self) -> bool {
        self.announced_count > OPERATIONS_MAX && self.announced_count as usize > self.record_len / 4
    }

    pub(super) fn has_served_version(&self) -> bool {
        matches!(self.minor_version, 1 | 2)
    }

    pub(super) fn sequence(&self) -> Option<Sequence> {
        if let (_, Operation::Sequence(sequence)) = self.operations.first()? { Some(*sequence) } else { None }
    }

    pub fn first_handle(&self) -> Option<&Bytes> {
        self.operations
            .iter()
            .find_map(|(_, operation)| if let Operation::PutHandle(handle) = operation { Some(handle) } else { None })
    }

    /// The bytes of files that it writes, and the most that it reads.
    pub fn transfer(&self) -> (u64, u64) {
        self.operations.iter().fold((0, 0), |(written, read), (_, operation)| match operation {
            Operation::Write { data, .. } | Operation::SetXattr { value: Some(data), .. } => {
                (written + data.len() as u64, read)
            }
            Operation::Read { len, .. } => (written, (read + u64::from(*len)).min(IO_LEN_MAX.into())),
            _ => (written, read),
        })
    }

    /// The most bytes of its results, if they can be large.
    pub fn results_len(&self) -> usize {
        let lens = self.operations.iter().map(|(_, operation)| match operation {
            Operation::Read { len, .. }
            | Operation::List { len_max: len, .. }
            | Operation::ListXattrs { len_max: len, .. } => *len as usize,
            Operation::GetXattr(_) => XATTR_LEN_MAX,
            Operation::ReadLink => TEXT_LEN_MAX,
            _ => 0,
        });
        lens.sum::<usize>().min(IO_LEN_MAX as usize)
    }
}
