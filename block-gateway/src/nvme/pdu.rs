//! The protocol data units of NVMe/TCP. All numbers are little-endian.
//!
//! ```text
//! type 1 | flags 1 | header length 1 | data offset 1 | whole length 4 | fields | [CRC-32C] | [padding | data | [CRC-32C]]
//! ```

use std::io;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt};
use types::checksum::crc32c;

pub mod kind {
    pub const INITIALIZE: u8 = 0;
    pub const INITIALIZED: u8 = 1;
    pub const COMMAND: u8 = 4;
    pub const RESPONSE: u8 = 5;
    pub const DATA_FROM_HOST: u8 = 6;
    pub const DATA_TO_HOST: u8 = 7;
    pub const READY_TO_TRANSFER: u8 = 9;
}

const HAS_HEADER_DIGEST: u8 = 1;
const HAS_DATA_DIGEST: u8 = 2;
const IS_LAST: u8 = 4;

const COMMON_LEN: usize = 8;
const COMMAND_HEADER_LEN: usize = 72;
const OTHER_HEADER_LEN: usize = 24;
const DIGEST_LEN: usize = 4;
/// The length of the first PDU in each direction (ICReq and ICResp).
pub const GREETING_LEN: usize = 128;

/// The most data that one command may transfer. The next constant limits the data carried inside the command's own PDU.
pub const TRANSFER_MAX: usize = 1 << 20;
pub const IN_CAPSULE_MAX: usize = 64 << 10;

/// What the two ends of a connection have agreed on.
#[derive(Clone, Copy, Debug, Default)]
pub struct Framing {
    pub has_header_digest: bool,
    pub has_data_digest: bool,
    /// The data in a PDU that is sent begins at a multiple of `4 * (alignment + 1)` bytes.
    pub alignment: u8,
}

/// A PDU up to its data.
pub struct Header {
    pub kind: u8,
    /// What follows the common part; as long as a command.
    pub fields: [u8; COMMAND_HEADER_LEN - COMMON_LEN],
    /// The length of the data that follows the header. The caller must validate it before allocating a buffer.
    pub data_len: usize,
}

/// The fields of the PDUs that carry data or ask for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Transfer {
    pub command_id: u16,
    pub tag: u16,
    pub offset: u32,
    pub len: u32,
}

impl Framing {
    /// Parses the framing options from the peer's first PDU, which must be of type `kind`.
    pub fn parse(greeting: &[u8; GREETING_LEN], kind: u8) -> io::Result<Framing> {
        let is_sound = greeting[0] == kind
            && usize::from(greeting[2]) == GREETING_LEN
            && u32_at(greeting, 4) as usize == GREETING_LEN
            && u16_at(greeting, 8) == 0
            && greeting[10] < 32;
        if !is_sound {
            return Err(violation("no NVMe/TCP connection begins so"));
        }
        let digests = greeting[11];
        Ok(Framing {
            has_header_digest: digests & HAS_HEADER_DIGEST != 0,
            has_data_digest: digests & HAS_DATA_DIGEST != 0,
            alignment: greeting[10],
        })
    }

    /// This end's first PDU.
    pub fn greeting(self, kind: u8) -> [u8; GREETING_LEN] {
        let mut bytes = [0; GREETING_LEN];
        bytes[..5].copy_from_slice(&[kind, 0, GREETING_LEN as u8, 0, GREETING_LEN as u8]);
        bytes[11] =
            u8::from(self.has_header_digest) * HAS_HEADER_DIGEST + u8::from(self.has_data_digest) * HAS_DATA_DIGEST;
        if kind == kind::INITIALIZED {
            put(&mut bytes, 12, &(TRANSFER_MAX as u32).to_le_bytes());
        }
        bytes
    }

    /// Appends a whole PDU to `frames`, without copying its data. The data of a command is always one PDU.
    pub fn encode(self, frames: &mut Vec<Bytes>, kind: u8, fields: &[u8], data: Bytes) {
        let header_len = COMMON_LEN + fields.len();
        let has_data = !data.is_empty();
        let has_data_digest = has_data && self.has_data_digest;
        let with_digest = header_len + usize::from(self.has_header_digest) * DIGEST_LEN;
        let data_offset =
            if has_data { with_digest.next_multiple_of(4 * (usize::from(self.alignment) + 1)) } else { 0 };
        let len = with_digest.max(data_offset) + data.len() + usize::from(has_data_digest) * DIGEST_LEN;
        let flags = u8::from(self.has_header_digest) * HAS_HEADER_DIGEST
            + u8::from(has_data_digest) * HAS_DATA_DIGEST
            + u8::from(matches!(kind, kind::DATA_FROM_HOST | kind::DATA_TO_HOST)) * IS_LAST;
        let mut header = Vec::with_capacity(with_digest.max(data_offset));
        header.extend_from_slice(&[kind, flags, header_len as u8, data_offset as u8]);
        header.extend_from_slice(&(len as u32).to_le_bytes());
        header.extend_from_slice(fields);
        if self.has_header_digest {
            header.extend_from_slice(&crc32c(&header).to_le_bytes());
        }
        header.resize(with_digest.max(data_offset), 0);
        let digest = has_data_digest.then(|| Bytes::copy_from_slice(&crc32c(&data).to_le_bytes()));
        frames.push(header.into());
        frames.extend(has_data.then_some(data).into_iter().chain(digest));
    }

    pub async fn read_header(self, reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Header> {
        let mut bytes = [0; COMMAND_HEADER_LEN + DIGEST_LEN];
        reader.read_exact(&mut bytes[..COMMON_LEN]).await?;
        let header_len = match bytes[0] {
            kind::COMMAND => COMMAND_HEADER_LEN,
            kind::RESPONSE | kind::DATA_FROM_HOST | kind::DATA_TO_HOST | kind::READY_TO_TRANSFER => OTHER_HEADER_LEN,
            _ => return Err(violation("a PDU ends the connection, or is of an unknown type")),
        };
        let with_digest = header_len + usize::from(self.has_header_digest) * DIGEST_LEN;
        let data_offset = with_digest.max(bytes[3].into());
        let data_len = match u32_at(&bytes, 4) as usize {
            len if len == with_digest => Some(0),
            len => len.checked_sub(data_offset + usize::from(self.has_data_digest) * DIGEST_LEN).filter(|len| *len > 0),
        };
        let data_len = data_len.filter(|len| *len <= TRANSFER_MAX && usize::from(bytes[2]) == header_len);
        let data_len = data_len.ok_or_else(|| violation("the lengths of a PDU are wrong"))?;
        reader.read_exact(&mut bytes[COMMON_LEN..with_digest]).await?;
        if self.has_header_digest && crc32c(&bytes[..header_len]) != u32_at(&bytes, header_len) {
            return Err(violation("the digest of a header is wrong"));
        }
        if data_len > 0 && data_offset > with_digest {
            reader.read_exact(&mut [0; 256][..data_offset - with_digest]).await?;
        }
        Ok(Header { kind: bytes[0], fields: std::array::from_fn(|index| bytes[COMMON_LEN + index]), data_len })
    }

    /// Fills `data` with what follows a header. Returns whether its digest is right.
    pub async fn read_data(self, reader: &mut (impl AsyncRead + Unpin), data: &mut [u8]) -> io::Result<bool> {
        reader.read_exact(data).await?;
        Ok(data.is_empty() || !self.has_data_digest || reader.read_u32_le().await? == crc32c(data))
    }
}

impl Transfer {
    pub fn of(Header { fields, .. }: &Header) -> Transfer {
        Transfer {
            command_id: u16_at(fields, 0),
            tag: u16_at(fields, 2),
            offset: u32_at(fields, 4),
            len: u32_at(fields, 8),
        }
    }

    pub fn fields(self) -> [u8; 16] {
        let mut fields = [0; 16];
        put(&mut fields, 0, &self.command_id.to_le_bytes());
        put(&mut fields, 2, &self.tag.to_le_bytes());
        put(&mut fields, 4, &self.offset.to_le_bytes());
        put(&mut fields, 8, &self.len.to_le_bytes());
        fields
    }
}

/// An error after which the connection is closed.
pub(super) fn violation(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

// The following helpers read fields without checking the length of the bytes, which their callers have done.

pub(super) fn u16_at(bytes: &[u8], offset: usize) -> u16 {
    u16::from_le_bytes(std::array::from_fn(|index| bytes[offset + index]))
}

pub(super) fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(std::array::from_fn(|index| bytes[offset + index]))
}

pub(super) fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(std::array::from_fn(|index| bytes[offset + index]))
}

pub(super) fn put(bytes: &mut [u8], offset: usize, value: &[u8]) {
    bytes[offset..offset + value.len()].copy_from_slice(value);
}
