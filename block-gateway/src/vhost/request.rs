//! Requests: from a chain's first bytes to what the device is to do, and back to a status.

use std::sync::Arc;

use bytes::Bytes;
use platform::buffer::Buffer;

use super::chain::Chain;
use super::ring::{Ring, Taken};
use super::shared::Shared;
use super::wire::{
    CLEAR_RANGES_MAX, CLEAR_SECTORS_MAX, HEADER_LEN, ID_LEN, MAY_UNMAP, RANGE_LEN, SECTOR, SEGMENT_MAX, SEGMENTS_MAX,
    kind, status,
};

/// Bytes that one request moves at most: what the configuration space allows.
pub const DATA_MAX: u64 = SEGMENTS_MAX as u64 * SEGMENT_MAX as u64;

/// What the device is to do. The range is not checked yet.
#[derive(Debug, PartialEq, Eq)]
pub enum Command {
    Read {
        start: u64,
        len: u64,
    },
    Write {
        start: u64,
        data: Bytes,
    },
    Flush,
    /// Zeroes these ranges, each given as start and length.
    Clear(Vec<(u64, u64)>),
}

/// The result of parsing: a command for the device, or an immediate reply.
#[derive(Debug, PartialEq, Eq)]
pub enum Parsed {
    Do(Command),
    Answer(u8, Vec<u8>),
}

/// Device properties that parsing needs.
pub struct Terms {
    /// The device's name, filled up with zeroes.
    pub id: [u8; ID_LEN],
    pub is_read_only: bool,
}

/// A request that still has to be completed. If it is dropped without a reply, the request stays uncompleted.
pub struct Pending {
    ring: Arc<Ring>,
    chain: Chain,
    shared: Arc<Shared>,
    charged: u64,
    is_answered: bool,
}

pub struct Request {
    pub command: Command,
    pub pending: Pending,
}

impl Pending {
    /// Creates the pending request, and adds the bytes that it will hold to the bytes in flight.
    pub fn new(ring: &Arc<Ring>, chain: Chain, shared: &Arc<Shared>) -> Pending {
        let charged = (chain.room() + chain.readable_len()).min(DATA_MAX);
        shared.charge(charged);
        Pending { ring: Arc::clone(ring), chain, shared: Arc::clone(shared), charged, is_answered: false }
    }

    pub fn answer(mut self, status: u8, data: &[u8]) {
        self.is_answered = true;
        self.ring.answer(&self.chain, status, data);
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if !self.is_answered {
            self.ring.abandon(self.chain.head);
        }
        self.shared.discharge(self.charged);
    }
}

/// Reads what the driver asks.
pub fn parse(taken: &Taken, terms: &Terms) -> Parsed {
    let Taken { memory, chain } = taken;
    let failed = Parsed::Answer(status::IOERR, Vec::new());
    let mut header = [0; HEADER_LEN];
    if !chain.is_ordered || chain.gather(memory, 0, &mut header).is_err() {
        return failed;
    }
    let kind = u32::from_le_bytes(header[..4].try_into().expect("four bytes"));
    let sector = u64::from_le_bytes(header[8..].try_into().expect("eight bytes"));
    let said = chain.readable_len() - HEADER_LEN as u64;
    if matches!(kind, kind::OUT | kind::DISCARD | kind::WRITE_ZEROES) && terms.is_read_only {
        return failed;
    }
    // Data goes in one direction, and a flush has none. Otherwise the driver has mixed up its descriptor flags.
    if kind == kind::OUT && chain.room() > 0 || matches!(kind, kind::IN | kind::FLUSH | kind::GET_ID) && said > 0 {
        return failed;
    }
    match kind {
        kind::IN => sectors(sector, chain.room()).map_or(failed, |(start, len)| match len {
            0 => Parsed::Answer(status::OK, Vec::new()),
            _ => Parsed::Do(Command::Read { start, len }),
        }),
        kind::OUT => {
            let Some((start, len)) = sectors(sector, said) else { return failed };
            let mut data = Buffer::zeroed(len as usize);
            match chain.gather(memory, HEADER_LEN as u64, &mut data) {
                Ok(()) if len == 0 => Parsed::Answer(status::OK, Vec::new()),
                Ok(()) => Parsed::Do(Command::Write { start, data: data.freeze() }),
                Err(_) => failed,
            }
        }
        kind::FLUSH => Parsed::Do(Command::Flush),
        kind::GET_ID => {
            let len = chain.room().min(ID_LEN as u64) as usize;
            Parsed::Answer(status::OK, terms.id[..len].to_vec())
        }
        kind::DISCARD | kind::WRITE_ZEROES => ranges(taken, kind, said),
        _ => Parsed::Answer(status::UNSUPP, Vec::new()),
    }
}

/// Start and length in bytes of whole sectors; `None`: unaligned, too long, or overflowing.
fn sectors(sector: u64, len: u64) -> Option<(u64, u64)> {
    let start = sector.checked_mul(SECTOR)?;
    start.checked_add(len)?;
    (len.is_multiple_of(SECTOR) && len <= DATA_MAX).then_some((start, len))
}

/// The ranges that are to read as zeroes. Both kinds give the space back: a volume holds no zeroes, and space is not
/// reserved before it is written.
fn ranges(taken: &Taken, kind: u32, said: u64) -> Parsed {
    let answer = |status| Parsed::Answer(status, Vec::new());
    let count = said / RANGE_LEN as u64;
    if !said.is_multiple_of(RANGE_LEN as u64) || count == 0 || count > u64::from(CLEAR_RANGES_MAX) {
        return answer(status::IOERR);
    }
    let mut bytes = vec![0; said as usize];
    if taken.chain.gather(&taken.memory, HEADER_LEN as u64, &mut bytes).is_err() {
        return answer(status::IOERR);
    }
    let allowed = if kind == kind::WRITE_ZEROES { MAY_UNMAP } else { 0 };
    let mut ranges = Vec::with_capacity(count as usize);
    for range in bytes.as_chunks::<RANGE_LEN>().0 {
        let sector = u64::from_le_bytes(range[..8].try_into().expect("eight bytes"));
        let count = u32::from_le_bytes(range[8..12].try_into().expect("four bytes"));
        let flags = u32::from_le_bytes(range[12..].try_into().expect("four bytes"));
        if flags & !allowed != 0 {
            return answer(status::UNSUPP);
        }
        let len = u64::from(count) * SECTOR;
        match sector.checked_mul(SECTOR).filter(|start| start.checked_add(len).is_some()) {
            Some(start) if count <= CLEAR_SECTORS_MAX => ranges.push((start, len)),
            _ => return answer(status::IOERR),
        }
    }
    Parsed::Do(Command::Clear(ranges))
}
