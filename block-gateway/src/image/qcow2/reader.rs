//! Maps the bytes of a disk to their locations in an image. Untrusted input neither panics nor controls allocation: at
//! most 64 KiB of the L1 table and as much of an L2 table are held.

use bytes::Bytes;

use super::header::{self, Header, u64_at, within};
use super::layout::{COPIED, OFFSET, PACKED, ZERO};
use super::packed;
use crate::image::{Extent, ImageError, Kind, Span};

/// Bytes of a table that are read at once.
const WINDOW: u64 = 64 << 10;
/// Bits that are 0 in an L1 entry, and in an L2 entry that is not packed.
const L1_RESERVED: u64 = !(OFFSET | COPIED);
const L2_RESERVED: u64 = !(OFFSET | COPIED | PACKED | ZERO);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadStep {
    /// These bytes of the file go to [`Reader::feed`]; they lie within the file, at most 64 KiB.
    Read(Span),
    /// The next extent of the disk, adjacent to the previous one.
    Extent(Extent),
    /// All extents have been returned.
    End,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    L1,
    L2,
}

/// A piece of a table.
#[derive(Default)]
struct Window {
    /// The offset of this part of the table in the image file.
    offset: u64,
    bytes: Bytes,
}

impl Window {
    fn entry(&self, offset: u64) -> Option<u64> {
        let at = usize::try_from(offset.checked_sub(self.offset)?).ok()?;
        (at < self.bytes.len()).then(|| u64_at(&self.bytes, at))
    }
}

/// An entry, or what has to be read first.
enum TableLookup<T> {
    Here(T),
    Need(Span),
}

/// Reads the tables of a qcow2 image step by step and yields the disk's extents. It does no IO: the caller performs the
/// reads that it asks for.
pub struct Reader {
    header: Header,
    file_len: u64,
    /// First byte of the disk that was not looked at.
    at: u64,
    l1: Window,
    l2: Window,
    wanted: Option<(Level, Span)>,
    /// Found but not returned yet, because the next cluster may extend it.
    held: Option<Extent>,
}

impl Reader {
    /// Reads the image whose file has `file_len` bytes and begins with `head`: [`crate::image::HEAD_LEN`]
    /// bytes or more, or all of a shorter file.
    ///
    /// # Errors Not qcow2, damaged, truncated, or with an unsupported feature: encryption, data in another file,
    /// extended L2 entries, zstd, features that are unknown.
    pub fn open(head: &[u8], file_len: u64) -> Result<Reader, ImageError> {
        let header = header::decode(head, file_len)?;
        let l1 = Window::default();
        let l2 = Window::default();
        Ok(Reader { header, file_len, at: 0, l1, l2, wanted: None, held: None })
    }

    /// Size of the disk in bytes: untrusted, and not always whole sectors.
    pub fn size(&self) -> u64 {
        self.header.size
    }

    /// Bytes of a cluster, 512 to 2 MiB.
    pub fn cluster(&self) -> u64 {
        1 << self.header.cluster_bits
    }

    /// Whether unallocated ranges are omitted data rather than zeroes: the image has a backing file or is incremental.
    pub fn is_partial(&self) -> bool {
        self.header.backing.is_some() || self.header.is_of_changes
    }

    /// Where in the file the name of the backing file is, 1 to 1023 bytes within the file. With one, what
    /// is unallocated is not zeroes: the image makes sense only on top of the disk it was made from.
    pub fn backing_name(&self) -> Option<Span> {
        self.header.backing
    }

    /// Returns the next step. The same read request is returned again until its bytes have been fed.
    ///
    /// Fails if the image's tables are damaged, after which no further extents can be read.
    pub fn step(&mut self) -> Result<ReadStep, ImageError> {
        while self.at < self.header.size {
            let extent = match self.look()? {
                TableLookup::Here(extent) => extent,
                TableLookup::Need(span) => return Ok(ReadStep::Read(span)),
            };
            self.at += extent.len;
            if let Some(whole) = self.hold(extent) {
                return Ok(ReadStep::Extent(whole));
            }
        }
        Ok(self.held.take().map_or(ReadStep::End, ReadStep::Extent))
    }

    /// Takes the bytes that [`ReadStep::Read`] asked for.
    ///
    /// # Errors Fewer bytes than requested: the file is shorter than it was.
    ///
    /// # Panics
    /// If nothing was asked for.
    pub fn feed(&mut self, bytes: Bytes) -> Result<(), ImageError> {
        let (level, span) = self.wanted.expect("bytes are fed that were asked for");
        if bytes.len() as u64 != span.len {
            return Err(ImageError::Short { have: bytes.len() as u64, need: span.len });
        }
        self.wanted = None;
        *self.window(level) = Window { offset: span.offset, bytes };
        Ok(())
    }

    /// Decompresses an extent of [`Kind::Packed`] from the `bytes` read from the file. The result is at most one
    /// cluster.
    ///
    /// Fails if the compressed data is damaged.
    ///
    /// # Panics
    /// If the extent is of another kind.
    pub fn inflate(&self, extent: &Extent, bytes: &[u8]) -> Result<Vec<u8>, ImageError> {
        let Kind::Packed(span) = extent.kind else { panic!("only packed clusters are unpacked") };
        if bytes.len() as u64 != span.len {
            return Err(ImageError::Short { have: bytes.len() as u64, need: span.len });
        }
        let mut out = packed::inflate(bytes, self.cluster() as usize)?;
        out.truncate(extent.len as usize);
        Ok(out)
    }

    /// Looks up the extent that begins at disk offset `at`. It covers at most one cluster, or the range of one
    /// unallocated L2 table.
    fn look(&mut self) -> Result<TableLookup<Extent>, ImageError> {
        let cluster = self.cluster();
        let left = self.header.size - self.at;
        let mapped = cluster * (cluster / 8);
        let index = self.at / mapped;
        let l1 = self.header.l1;
        let l1_entry = match self.entry(Level::L1, l1, index)? {
            TableLookup::Here(entry) => entry,
            TableLookup::Need(span) => return Ok(TableLookup::Need(span)),
        };
        let table = l1_entry & OFFSET;
        if l1_entry & L1_RESERVED != 0 || !table.is_multiple_of(cluster) {
            return Err(ImageError::Damaged { what: "an L1 entry", value: l1_entry });
        }
        let start = self.at;
        let within_table = self.at % mapped;
        if table == 0 {
            let len = left.min(mapped - within_table);
            return Ok(TableLookup::Here(Extent { start, len, kind: Kind::Unallocated }));
        }
        // The disk may end before its last table does.
        let entries = (within_table + left).min(mapped).div_ceil(cluster);
        let l2 = Span { offset: table, len: entries * 8 };
        let entry = match self.entry(Level::L2, l2, within_table / cluster)? {
            TableLookup::Here(entry) => entry,
            TableLookup::Need(span) => return Ok(TableLookup::Need(span)),
        };
        let within_cluster = self.at % cluster;
        let (kind, len_max) = self.classify(entry, within_cluster)?;
        Ok(TableLookup::Here(Extent { start, len: left.min(cluster - within_cluster).min(len_max), kind }))
    }

    /// Decodes how an L2 entry stores its cluster from byte `within_cluster` on. Also returns the most bytes to which
    /// that applies.
    fn classify(&self, entry: u64, within_cluster: u64) -> Result<(Kind, u64), ImageError> {
        if entry & PACKED != 0 {
            let span = packed::place(entry, self.header.cluster_bits, self.file_len)?;
            return Ok((Kind::Packed(span), u64::MAX));
        }
        let offset = entry & OFFSET;
        let is_zero = entry & ZERO != 0;
        let bad = Err(ImageError::Damaged { what: "an L2 entry", value: entry });
        if entry & L2_RESERVED != 0 || !offset.is_multiple_of(self.cluster()) || is_zero && self.header.version < 3 {
            return bad;
        }
        if is_zero {
            return Ok((Kind::Zero, u64::MAX));
        }
        if offset == 0 {
            return Ok((Kind::Unallocated, u64::MAX));
        }
        // QEMU does not always write the file's last cluster to its end; the missing bytes are zeroes.
        let file_offset = offset + within_cluster;
        match self.file_len.saturating_sub(file_offset) {
            0 if within_cluster == 0 => bad,
            0 => Ok((Kind::Zero, u64::MAX)),
            len_max => Ok((Kind::Data { file_offset }, len_max)),
        }
    }

    /// Entry `index` of a table, which is within the table.
    fn entry(&mut self, level: Level, table: Span, index: u64) -> Result<TableLookup<u64>, ImageError> {
        let offset = within(table, self.file_len, "the offset of a table")?.offset + index * 8;
        if let Some(entry) = self.window(level).entry(offset) {
            return Ok(TableLookup::Here(entry));
        }
        let span = Span { offset, len: WINDOW.min(table.offset + table.len - offset) };
        self.wanted = Some((level, span));
        Ok(TableLookup::Need(span))
    }

    fn window(&mut self, level: Level) -> &mut Window {
        match level {
            Level::L1 => &mut self.l1,
            Level::L2 => &mut self.l2,
        }
    }

    /// Merges `extent` into the held one if it continues it; otherwise holds it and returns the previous one.
    fn hold(&mut self, extent: Extent) -> Option<Extent> {
        if let Some(held) = &mut self.held {
            let continues = match (held.kind, extent.kind) {
                (Kind::Data { file_offset: first }, Kind::Data { file_offset }) => first + held.len == file_offset,
                (Kind::Zero, Kind::Zero) | (Kind::Unallocated, Kind::Unallocated) => true,
                _ => false,
            };
            if continues {
                held.len += extent.len;
                return None;
            }
        }
        self.held.replace(extent)
    }
}
