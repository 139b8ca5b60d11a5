//! Raw images: the disk byte for byte. Zeroes are not written, the file is made as long as the disk.
//!
//! It cannot distinguish a range that was trimmed from one that was never added, so an incremental export has to be
//! another format.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use super::{Extent, FileWrite, Kind, Rest};

/// Writes a disk to an empty file.
pub struct Writer {
    size: u64,
    /// End of the last range added.
    added: u64,
}

impl Writer {
    /// For a disk of `size` bytes.
    pub fn new(size: u64) -> Writer {
        Writer { size, added: 0 }
    }

    /// What to write for these bytes of the disk.
    ///
    /// # Panics
    /// If the range starts before the end of an earlier one, or extends beyond the disk.
    pub fn data(&mut self, start: u64, bytes: Bytes) -> Vec<FileWrite> {
        self.zeroes(start, bytes.len() as u64);
        if bytes.is_empty() { Vec::new() } else { vec![FileWrite { offset: start, bytes }] }
    }

    /// A range of zeroes: nothing is written.
    ///
    /// # Panics
    /// As [`Writer::data`].
    pub fn zeroes(&mut self, start: u64, len: u64) {
        assert!(start >= self.added && start <= self.size && len <= self.size - start, "ranges ascend within the disk");
        self.added = start + len;
    }

    /// Returns the final length of the file, with no further writes. Until that length is set, the file of a disk that
    /// ends in zeroes is too short.
    pub fn finish(self) -> Rest {
        Rest { pieces: Vec::new(), file_len: self.size }
    }
}

/// All of a file of `file_len` bytes is the disk. `written` are the ranges of the file that are not holes, in order. A
/// hole reads as zeroes, so the import skips it without reading the file there.
pub fn extents(file_len: u64, written: &[Range<u64>]) -> VecDeque<Extent> {
    let mut extents = VecDeque::new();
    let mut at = 0;
    for range in written.iter().cloned().chain(std::iter::once(file_len..file_len)) {
        if at < range.start {
            extents.push_back(Extent { start: at, len: range.start - at, kind: Kind::Zero });
        }
        if !range.is_empty() {
            let kind = Kind::Data { file_offset: range.start };
            extents.push_back(Extent { start: range.start, len: range.end - range.start, kind });
        }
        at = range.end;
    }
    extents
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_keeps_its_offset_and_zeroes_are_left_out() {
        let mut writer = Writer::new(1000);
        let bytes = Bytes::from_static(b"abc");
        assert_eq!(writer.data(10, bytes.clone()), [FileWrite { offset: 10, bytes }]);
        assert_eq!(writer.data(13, Bytes::new()), []);
        writer.zeroes(100, 900);
        assert_eq!(writer.finish(), Rest { pieces: Vec::new(), file_len: 1000 });
    }

    #[test]
    fn holes_are_zeroes() {
        let added = |file_len, written: &[Range<u64>]| -> Vec<(u64, u64, bool)> {
            let extents = extents(file_len, written);
            extents.iter().map(|extent| (extent.start, extent.len, extent.kind == Kind::Zero)).collect()
        };
        assert_eq!(added(0, &[]), []);
        assert_eq!(added(7, &[0..3, 3..7]), [(0, 3, false), (3, 4, false)]);
        assert_eq!(added(9, &[]), [(0, 9, true)]);
        assert_eq!(added(9, &[2..4, 6..9]), [(0, 2, true), (2, 2, false), (4, 2, true), (6, 3, false)]);
        assert_eq!(added(9, &[0..1, 2..4]), [(0, 1, false), (1, 1, true), (2, 2, false), (4, 5, true)]);
    }

    #[test]
    #[should_panic(expected = "ranges ascend")]
    fn ranges_do_not_go_back() {
        let mut writer = Writer::new(1000);
        writer.zeroes(5, 5);
        writer.data(9, Bytes::from_static(b"x"));
    }
}
