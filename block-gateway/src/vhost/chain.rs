//! Descriptor chains: which pieces of the guest's memory a request consists of.
//!
//! Descriptors are untrusted. A walk reads each once and stops after a fixed number, empty ones included. The memory
//! they point to is validated only when it is accessed.

use super::memory::{Memory, NotShared};
use super::wire::{DESCRIPTOR_LEN, descriptor_flag};

/// The most descriptors that a chain may have in one table. Drivers use at most [`super::wire::SEGMENTS_MAX`] and a few
/// more, but nothing forces them to, and a table in the guest's memory can claim to have 2^28.
const STEPS_MAX: u32 = 1024;

/// A run of guest memory; never empty.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Segment {
    pub address: u64,
    /// Bytes.
    pub len: u32,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Chain {
    /// The descriptor that it begins with.
    pub head: u16,
    pub readable: Vec<Segment>,
    /// What the device fills; the last byte is the status.
    pub writable: Vec<Segment>,
    /// All readable pieces come before all writable ones, as they must.
    pub is_ordered: bool,
}

/// A malformed chain. There is no place for its status, so the queue cannot continue.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Broken {
    /// A descriptor that the table does not have.
    #[error("descriptor {0} lies outside its table")]
    Index(u16),
    /// The chain contains a loop, or has too many descriptors.
    #[error("the chain does not end")]
    Endless,
    /// An indirect table in an indirect table, of a broken length, or with a next descriptor.
    #[error("an indirect table that cannot be")]
    Indirect,
    /// The descriptor table itself lies outside the guest's shared memory.
    #[error(transparent)]
    NotShared(#[from] NotShared),
    /// The chain has no writable segment that could hold the status byte.
    #[error("a request without room for its status")]
    NoStatus,
}

struct Descriptor {
    address: u64,
    len: u32,
    flags: u16,
    next: u16,
}

/// Follows the chain that begins at `head` in a table of `size` descriptors at guest address `table`.
///
/// # Errors
/// See [`Broken`].
pub fn walk(memory: &Memory, table: u64, size: u16, head: u16) -> Result<Chain, Broken> {
    let mut chain = Chain { head, readable: Vec::new(), writable: Vec::new(), is_ordered: true };
    let mut table = table;
    let mut size = u32::from(size);
    let mut index = head;
    let mut is_indirect = false;
    let mut steps = 0;
    loop {
        if u32::from(index) >= size {
            return Err(Broken::Index(index));
        }
        steps += 1;
        if steps > size.min(STEPS_MAX) {
            return Err(Broken::Endless);
        }
        let descriptor = descriptor(memory, table, index)?;
        let has_next = descriptor.flags & descriptor_flag::NEXT != 0;
        if descriptor.flags & descriptor_flag::INDIRECT != 0 {
            let count = descriptor.len / DESCRIPTOR_LEN as u32;
            let is_whole = descriptor.len.is_multiple_of(DESCRIPTOR_LEN as u32) && count > 0;
            if is_indirect || has_next || !is_whole {
                return Err(Broken::Indirect);
            }
            (table, size, index) = (descriptor.address, count, 0);
            (is_indirect, steps) = (true, 0);
            continue;
        }
        chain.add(&descriptor);
        if !has_next {
            break;
        }
        index = descriptor.next;
    }
    if chain.status_address().is_none() { Err(Broken::NoStatus) } else { Ok(chain) }
}

fn descriptor(memory: &Memory, table: u64, index: u16) -> Result<Descriptor, Broken> {
    let offset = u64::from(index) * DESCRIPTOR_LEN as u64;
    let address = table.checked_add(offset).ok_or(Broken::Index(index))?;
    let mut bytes = [0; DESCRIPTOR_LEN];
    memory.read(address, &mut bytes)?;
    let (address, rest) = bytes.split_first_chunk::<8>().expect("16 bytes hold 8");
    let (len, rest) = rest.split_first_chunk::<4>().expect("8 bytes hold 4");
    let (flags, rest) = rest.split_first_chunk::<2>().expect("4 bytes hold 2");
    Ok(Descriptor {
        address: u64::from_le_bytes(*address),
        len: u32::from_le_bytes(*len),
        flags: u16::from_le_bytes(*flags),
        next: u16::from_le_bytes([rest[0], rest[1]]),
    })
}

impl Chain {
    fn add(&mut self, descriptor: &Descriptor) {
        let segment = Segment { address: descriptor.address, len: descriptor.len };
        if descriptor.len == 0 {
            return;
        }
        if descriptor.flags & descriptor_flag::WRITE != 0 {
            self.writable.push(segment);
        } else {
            self.is_ordered &= self.writable.is_empty();
            self.readable.push(segment);
        }
    }

    /// Where the status belongs: the last byte of what the device fills.
    pub fn status_address(&self) -> Option<u64> {
        let last = self.writable.last()?;
        last.address.checked_add(u64::from(last.len) - 1)
    }

    pub fn readable_len(&self) -> u64 {
        self.readable.iter().map(|segment| u64::from(segment.len)).sum()
    }

    /// Bytes that the device fills, without the status.
    pub fn room(&self) -> u64 {
        self.writable.iter().map(|segment| u64::from(segment.len)).sum::<u64>() - 1
    }

    /// Fills `out` from the readable segments, from byte `skip` on.
    ///
    /// # Errors
    /// A segment is outside guest memory, or the segments are too short.
    pub fn gather(&self, memory: &Memory, skip: u64, out: &mut [u8]) -> Result<(), NotShared> {
        let mut rest = out;
        each(&self.readable, skip, rest.len() as u64, |address, len| {
            let (piece, behind) = std::mem::take(&mut rest).split_at_mut(len);
            rest = behind;
            memory.read(address, piece)
        })
    }

    /// Stores `data` at the beginning of what the device fills.
    ///
    /// # Errors
    /// A segment is outside guest memory, or the segments are too short.
    pub fn scatter(&self, memory: &Memory, data: &[u8]) -> Result<(), NotShared> {
        let mut rest = data;
        each(&self.writable, 0, data.len() as u64, |address, len| {
            let (piece, behind) = rest.split_at(len);
            rest = behind;
            memory.write(address, piece)
        })
    }
}

/// Visits `len` bytes of the segments from byte `skip` on, piece by piece.
fn each(
    segments: &[Segment],
    mut skip: u64,
    mut len: u64,
    mut visit: impl FnMut(u64, usize) -> Result<(), NotShared>,
) -> Result<(), NotShared> {
    for segment in segments {
        let skipped = skip.min(u64::from(segment.len));
        skip -= skipped;
        let piece = (u64::from(segment.len) - skipped).min(len);
        if piece > 0 {
            // An address that overflows saturates and then fails the bounds check.
            visit(segment.address.saturating_add(skipped), piece as usize)?;
        }
        len -= piece;
    }
    if len > 0 { Err(NotShared::beyond(len)) } else { Ok(()) }
}
