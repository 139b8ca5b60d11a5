//! A tar archive in a request's body, plain or compressed with gzip or Snappy.
//!
//! It is held in memory, because its signature and checksums are known to be right only at its end. Invariant: that
//! memory is taken from the budget of all bodies as the bytes arrive, and is bounded however well they compress.

use std::io::{self, Read};

use bytes::Bytes;
use platform::fair_budget::{FairBudget, Holder, Portion};

use crate::errors::{Code, S3Error, S3Result};

/// Bytes of an archive, both as it is sent and when it is decompressed.
const LEN_MAX: usize = 256 << 20;
const MEMBERS_MAX: usize = 100_000;
/// PAX records of one member.
const RECORDS_MAX: usize = 256;
/// Memory is taken from the budget in steps of this many bytes.
const STEP: usize = 64 << 10;
const GZIP: &[u8] = b"\x1f\x8b\x08";
const SNAPPY: &[u8] = b"\xff\x06\0\0sNaPpY";

/// The bytes of an archive so far.
pub struct ArchiveBuffer {
    bytes: Vec<u8>,
    budget: FairBudget,
    holder: Holder,
    shares: Vec<Portion>,
}

pub struct Archive {
    /// Its files and directories, in their order. Links and devices are left out.
    pub members: Vec<Member>,
    _shares: Vec<Portion>,
}

pub struct Member {
    pub path: String,
    pub is_directory: bool,
    /// Its PAX records, each a name and a value.
    pub records: Vec<(String, Vec<u8>)>,
    pub content: Bytes,
}

impl ArchiveBuffer {
    pub fn new(budget: FairBudget, holder: Holder) -> ArchiveBuffer {
        ArchiveBuffer { bytes: Vec::new(), budget, holder, shares: Vec::new() }
    }

    pub fn push(&mut self, piece: &[u8]) -> S3Result<()> {
        let len = self.bytes.len() + piece.len();
        if len > LEN_MAX {
            return Err(too_large());
        }
        while self.shares.len() * STEP < len {
            self.shares.push(self.budget.try_take(self.holder, STEP).ok_or(Code::SlowDown)?);
        }
        self.bytes.extend_from_slice(piece);
        Ok(())
    }

    /// Decompresses and parses the archive, which takes too long for a reactor.
    pub fn finish(self) -> S3Result<Archive> {
        let ArchiveBuffer { bytes, budget, holder, mut shares } = self.decompressed()?;
        let bytes = Bytes::from(bytes);
        let mut members = Vec::new();
        for entry in tar::Archive::new(&bytes[..]).entries().map_err(unreadable)? {
            let Some(member) = entry.and_then(|entry| member(entry, &bytes)).map_err(unreadable)? else { continue };
            if members.len() == MEMBERS_MAX {
                return Err(too_large());
            }
            let records =
                member.records.iter().map(|record @ (name, value)| size_of_val(record) + name.len() + value.len());
            shares.push(budget.try_take(holder, member.path.len() + records.sum::<usize>()).ok_or(Code::SlowDown)?);
            members.push(member);
        }
        Ok(Archive { members, _shares: shares })
    }

    fn decompressed(self) -> S3Result<ArchiveBuffer> {
        if self.bytes.starts_with(GZIP) {
            ArchiveBuffer::new(self.budget, self.holder).filled(flate2::read::MultiGzDecoder::new(&self.bytes[..]))
        } else if self.bytes.starts_with(SNAPPY) {
            ArchiveBuffer::new(self.budget, self.holder).filled(snap::read::FrameDecoder::new(&self.bytes[..]))
        } else {
            Ok(self)
        }
    }

    fn filled(mut self, mut decoder: impl Read) -> S3Result<ArchiveBuffer> {
        let mut piece = vec![0; STEP];
        loop {
            match decoder.read(&mut piece).map_err(unreadable)? {
                0 => return Ok(self),
                len => self.push(&piece[..len])?,
            }
        }
    }
}

fn member(mut entry: tar::Entry<'_, &[u8]>, archive: &Bytes) -> io::Result<Option<Member>> {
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
        let mut buffer = ArchiveBuffer::new(budget.clone(), Holder::Operator);
        buffer.push(bytes).and_then(|()| buffer.finish()).map_err(|error| error.code)
    }

    #[test]
    fn decompressed_bytes_count_against_the_budget() {
        let mut encoder = snap::write::FrameEncoder::new(Vec::new());
        encoder.write_all(&packed(&vec![7; 300_000])).unwrap();
        let compressed = encoder.into_inner().unwrap();
        assert_eq!(read(&compressed, &FairBudget::new(200_000)).err(), Some(Code::SlowDown));
        let budget = FairBudget::new(500_000);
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
