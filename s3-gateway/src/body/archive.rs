//! A tar archive in a request's body, plain or compressed with gzip or Snappy.
//!
//! It is held in memory, because its signature and checksums are known to be right only at its end. Invariant: that
//! memory is taken from the budget of all bodies before it is allocated, and is bounded however well the bytes compress.

use std::cell::Cell;
use std::io::{self, Cursor, Read, Seek, SeekFrom};

use bytes::Bytes;
use platform::fair_budget::{FairBudget, Holder, Portion};

use super::receive::BODY_IN_MAX;
use crate::errors::{Code, S3Error, S3Result};

/// Bytes of an archive, both as it is sent and when it is decompressed.
const LEN_MAX: usize = 256 << 20;
const MEMBERS_MAX: usize = 100_000;
/// PAX records of one member.
const RECORDS_MAX: usize = 256;
/// What may stand before the bytes of one member: its header, its long name and its PAX records. The tar crate copies these.
const HEADERS_LEN_MAX: u64 = 256 << 10;
const GZIP: &[u8] = b"\x1f\x8b\x08";
const SNAPPY: &[u8] = b"\xff\x06\0\0sNaPpY";

/// The bytes of an archive so far.
pub struct ArchiveBuffer {
    bytes: Vec<u8>,
    memory: ArchiveMemory,
}

pub struct Archive {
    /// Its files and directories, in their order. Links and devices are left out.
    pub members: Vec<Member>,
    /// Its length when it is decompressed.
    pub len: usize,
    _memory: ArchiveMemory,
}

struct ArchiveMemory {
    portion: Portion,
    /// What the sender could get on an idle server.
    share_max: usize,
}

/// Gives the tar crate only so many bytes for each member. It skips the content by seeking.
struct HeaderReader<'a> {
    archive: Cursor<&'a [u8]>,
    left: &'a Cell<u64>,
}

pub struct Member {
    pub path: String,
    pub is_directory: bool,
    /// Its PAX records, each a name and a value.
    pub records: Vec<(String, Vec<u8>)>,
    pub content: Bytes,
}

impl ArchiveBuffer {
    /// Takes the memory for a body of `len` bytes.
    pub fn new(budget: &FairBudget, holder: Holder, len: u64) -> S3Result<ArchiveBuffer> {
        let len = usize::try_from(len).ok().filter(|len| *len <= LEN_MAX).ok_or_else(too_large)?;
        let mut memory = ArchiveMemory { portion: budget.empty_portion(holder), share_max: budget.share_max(holder) };
        memory.add(len)?;
        Ok(ArchiveBuffer { bytes: Vec::with_capacity(len), memory })
    }

    pub fn push(&mut self, piece: &[u8]) {
        self.bytes.extend_from_slice(piece);
    }

    /// Decompresses and parses the archive, which takes too long for a reactor. Its memory then also covers the writers of its files.
    pub fn finish(self) -> S3Result<Archive> {
        let ArchiveBuffer { bytes, mut memory } = self.decompressed()?;
        memory.add(bytes.len().saturating_mul(2).min(BODY_IN_MAX as usize))?;
        let bytes = Bytes::from(bytes);
        let left = Cell::new(HEADERS_LEN_MAX);
        let mut archive = tar::Archive::new(HeaderReader { archive: Cursor::new(&bytes[..]), left: &left });
        let mut members = Vec::new();
        for entry in archive.entries_with_seek().map_err(unreadable)? {
            let is_too_long = left.replace(HEADERS_LEN_MAX) == 0;
            let entry = entry.map_err(|error| if is_too_long { headers_too_long() } else { unreadable(error) })?;
            let Some(member) = member(entry, &bytes).map_err(unreadable)? else { continue };
            if members.len() == MEMBERS_MAX {
                return Err(too_large());
            }
            // A vector may be twice as large as what it holds.
            let records =
                member.records.iter().map(|record @ (name, value)| 2 * size_of_val(record) + name.len() + value.len());
            memory.add(2 * size_of::<Member>() + member.path.len() + records.sum::<usize>())?;
            members.push(member);
        }
        Ok(Archive { members, len: bytes.len(), _memory: memory })
    }

    /// The length is counted first, so that no memory is taken for an archive that is refused, and none twice.
    fn decompressed(mut self) -> S3Result<ArchiveBuffer> {
        let Some(counted) = decoder(&self.bytes) else { return Ok(self) };
        let len = io::copy(&mut counted.take(LEN_MAX as u64 + 1), &mut io::sink()).map_err(unreadable)? as usize;
        if len > LEN_MAX {
            return Err(too_large());
        }
        self.memory.add(len)?;
        let mut bytes = vec![0; len];
        decoder(&self.bytes).map(|mut decoder| decoder.read_exact(&mut bytes)).transpose().map_err(unreadable)?;
        self.bytes = bytes;
        self.memory.portion.shrink(len);
        Ok(self)
    }
}

fn decoder(bytes: &[u8]) -> Option<Box<dyn Read + '_>> {
    match bytes {
        _ if bytes.starts_with(GZIP) => Some(Box::new(flate2::read::MultiGzDecoder::new(bytes))),
        _ if bytes.starts_with(SNAPPY) => Some(Box::new(snap::read::FrameDecoder::new(bytes))),
        _ => None,
    }
}

impl ArchiveMemory {
    fn add(&mut self, len: usize) -> S3Result<()> {
        let total = self.portion.amount() + len;
        if total > self.share_max {
            let why = format!(
                "On this server, an archive may take {} KiB of memory, packed and unpacked.",
                self.share_max >> 10
            );
            return Err(S3Error::new(Code::EntityTooLarge, why));
        }
        if self.portion.try_grow(total, 0) { Ok(()) } else { Err(Code::SlowDown.into()) }
    }
}

impl Read for HeaderReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.left.get() == 0 {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let len = self.archive.by_ref().take(self.left.get()).read(buffer)?;
        self.left.update(|left| left - len as u64);
        Ok(len)
    }
}

impl Seek for HeaderReader<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = self.archive.seek(to)?;
        if position > self.archive.get_ref().len() as u64 {
            Err(io::ErrorKind::UnexpectedEof.into())
        } else {
            Ok(position)
        }
    }
}

fn member(mut entry: tar::Entry<'_, HeaderReader<'_>>, archive: &Bytes) -> io::Result<Option<Member>> {
    let kind = entry.header().entry_type();
    if !(kind.is_file() || kind.is_contiguous() || kind.is_dir() || kind.is_gnu_sparse()) {
        return Ok(None);
    }
    let mut records = Vec::new();
    for record in entry.pax_extensions()?.into_iter().flatten().take(RECORDS_MAX + 1) {
        let record = record?;
        records.push((record.key().map_err(io::Error::other)?.to_owned(), record.value_bytes().to_vec()));
    }
    let is_sparse = kind.is_gnu_sparse() || records.iter().any(|(name, _)| name.starts_with("GNU.sparse."));
    if is_sparse || records.len() > RECORDS_MAX {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let path = String::from_utf8(entry.path_bytes().into_owned()).map_err(io::Error::other)?;
    let content = archive.get(entry.raw_file_position() as usize..).and_then(|rest| rest.get(..entry.size() as usize));
    let content = archive.slice_ref(content.ok_or(io::ErrorKind::UnexpectedEof)?);
    Ok(Some(Member { is_directory: kind.is_dir() || path.ends_with('/'), path, records, content }))
}

fn too_large() -> S3Error {
    S3Error::new(Code::EntityTooLarge, format!("An archive may have {} MiB and {MEMBERS_MAX} files.", LEN_MAX >> 20))
}

fn headers_too_long() -> S3Error {
    S3Error::new(
        Code::InvalidRequest,
        format!("The name and the records of a file may take {} KiB.", HEADERS_LEN_MAX >> 10),
    )
}

/// The cause is left out, because it may quote the archive's bytes.
fn unreadable(_: io::Error) -> S3Error {
    let why = "The body must be a whole tar archive, plain or compressed with gzip or Snappy, with names in UTF-8 and \
               without sparse files.";
    S3Error::new(Code::InvalidRequest, why)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use platform::fair_budget::{FairBudget, Holder};

    use super::{Archive, ArchiveBuffer};
    use crate::errors::Code;

    fn packed(content: &[u8]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        builder.append_data(&mut header, "long/".repeat(30) + "name", content).unwrap();
        builder.into_inner().unwrap()
    }

    fn read(bytes: &[u8], budget: &FairBudget) -> Result<Archive, Code> {
        let mut buffer =
            ArchiveBuffer::new(budget, Holder::Operator, bytes.len() as u64).map_err(|error| error.code)?;
        buffer.push(bytes);
        buffer.finish().map_err(|error| error.code)
    }

    #[test]
    fn decompressed_bytes_count_against_the_budget() {
        let mut encoder = snap::write::FrameEncoder::new(Vec::new());
        encoder.write_all(&packed(&vec![7; 300_000])).unwrap();
        let compressed = encoder.into_inner().unwrap();
        assert_eq!(read(&compressed, &FairBudget::new(200_000)).err(), Some(Code::EntityTooLarge));
        let budget = FairBudget::new(1_000_000);
        let of_other = budget.try_take(Holder::Operator, 800_000);
        assert_eq!(read(&compressed, &budget).err(), Some(Code::SlowDown));
        drop(of_other);
        assert_eq!(read(&compressed, &budget).unwrap().members[0].content, vec![7; 300_000]);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn a_cut_archive_never_yields_part_of_a_file() {
        let whole = packed(&[7; 600]);
        for len in 0..whole.len() {
            let members =
                read(&whole[..len], &FairBudget::new(1 << 20)).map(|archive| archive.members).unwrap_or_default();
            assert!(members.iter().all(|member| member.content.len() == 600), "{len}");
        }
    }
}
