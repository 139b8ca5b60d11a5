//! Disk image files: what a volume is exported to and imported from. No IO, no clock: a writer returns the writes to
//! perform, a reader the reads it needs.
//!
//! ```text
//! export: ranges of the volume -> Writer -> FileWrite { offset, bytes }, ... , Rest -> file
//! import: file -> detect -> Reader: Read(span) <-> feed(bytes), Extent, ... , End -> volume
//! ```
//!
//! It leaves to others: files, the volume, and whether an image without some of its bytes (one with a
//! backing file) may be imported onto what is there.

pub mod qcow2;
pub mod raw;

use bytes::Bytes;
use thiserror::Error;

/// Bytes of the beginning of a file that [`detect`] and [`qcow2::Reader::open`] look at.
pub const HEAD_LEN: usize = 112;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// Byte for byte.
    Raw,
    /// QEMU's copy-on-write format, versions 2 and 3.
    Qcow2,
}

/// The format that the first bytes of a file show: [`HEAD_LEN`] of them, or the whole file.
///
/// Raw has no magic number, so anything else is raw: a disk whose first bytes were made to look like qcow2 is taken for
/// it, and the user must be able to override the format.
pub fn detect(head: &[u8]) -> Format {
    if head.starts_with(&qcow2::layout::MAGIC) { Format::Qcow2 } else { Format::Raw }
}

/// Describes a file of a known but unsupported format, which [`detect`] would mistake for a raw disk.
pub fn foreign(head: &[u8]) -> Option<&'static str> {
    let kinds: [(usize, &[u8], &str); 13] = [
        (0, b"KDMV", "a VMDK image"),
        (0, b"COWD", "a VMDK image"),
        (0, b"# Disk DescriptorFile", "the description of a VMDK image"),
        (0, b"vhdxfile", "a VHDX image"),
        (0, b"conectix", "a VHD image"),
        (64, b"\x7f\x10\xda\xbe", "a VDI image"),
        (0, b"QED\0", "a QED image"),
        (0, b"\x1f\x8b\x08", "packed by gzip"),
        (0, b"\xfd7zXZ\0", "packed by xz"),
        (0, b"\x28\xb5\x2f\xfd", "packed by zstd"),
        (0, b"BZh", "packed by bzip2"),
        (0, b"PK\x03\x04", "a ZIP archive"),
        (0, b"7z\xbc\xaf\x27\x1c", "packed by 7-Zip"),
    ];
    let is_it = |at: usize, mark: &[u8]| head.get(at..).is_some_and(|rest| rest.starts_with(mark));
    kinds.iter().find(|(at, mark, _)| is_it(*at, mark)).map(|(_, _, kind)| *kind)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span {
    pub offset: u64,
    pub len: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileWrite {
    pub offset: u64,
    pub bytes: Bytes,
}

/// The final writes that complete a file after all ranges were added.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rest {
    /// To be written in this order.
    pub pieces: Vec<FileWrite>,
    /// Bytes of the file: it is set to this length.
    pub file_len: u64,
}

/// A range of the disk that is stored in one way.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Extent {
    /// First byte of the disk.
    pub start: u64,
    /// Bytes of the disk, at least 1.
    pub len: u64,
    pub kind: Kind,
}

/// Where bytes of the disk are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// In the file as they are, from this offset on.
    Data {
        /// The offset of the extent's first byte in the image file.
        file_offset: u64,
    },
    /// In the file, compressed: these bytes go to [`qcow2::Reader::inflate`].
    Packed(Span),
    /// They are zeroes, whatever a backing file says.
    Zero,
    /// Not in the file: they come from the backing file, or are zeroes without one.
    Unallocated,
}

/// Why an image cannot be read or written.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum ImageError {
    /// The magic number does not match, so the file has to be read as another format.
    #[error("not a qcow2 image")]
    Magic,
    /// A valid image with an unsupported feature; `qemu-img convert` can remove it.
    #[error("the qcow2 image has {what}, which is not supported: qemu-img convert makes an image without")]
    Unsupported {
        what: &'static str,
        /// The value of the header field.
        value: u64,
    },
    /// QEMU found it damaged: `qemu-img check -r all` may repair it.
    #[error("the qcow2 image is marked as corrupt: repair it with qemu-img check -r all")]
    Corrupt,
    /// A field of the image has an invalid value, so none of the image can be trusted.
    #[error("the qcow2 image is damaged: {what} is {value:#x}")]
    Damaged { what: &'static str, value: u64 },
    /// The file is truncated, or shorter than the caller said.
    #[error("the image ends too early: {have} bytes of {need}")]
    Short { have: u64, need: u64 },
    /// The disk is too large for this format, and has to be exported in another one.
    #[error("a disk of {size} bytes does not fit a qcow2 image, at most {max} do")]
    TooLarge { size: u64, max: u64 },
}

#[cfg(test)]
mod tests {
    use super::{Format, detect, foreign};

    #[test]
    fn what_is_not_qcow2_is_raw() {
        assert_eq!(detect(b"QFI\xfb\0\0\0\x03"), Format::Qcow2);
        assert_eq!(detect(b"QFI\xfb"), Format::Qcow2);
        for other in [&b""[..], b"QFI", b"\0QFI\xfb", b"KDMV"] {
            assert_eq!(detect(other), Format::Raw, "{other:?}");
        }
    }

    #[test]
    fn images_of_others_and_packed_ones_are_known() {
        let mut vdi = b"<<< Oracle VM VirtualBox Disk Image >>>\n".to_vec();
        vdi.resize(64, 0);
        vdi.extend_from_slice(b"\x7f\x10\xda\xbe\x01");
        for (head, kind) in
            [(&b"KDMV\x01"[..], "VMDK"), (b"vhdxfile", "VHDX"), (&vdi, "VDI"), (b"\x1f\x8b\x08\0", "gzip")]
        {
            assert!(foreign(head).is_some_and(|said| said.contains(kind)), "{kind}");
        }
        // Each of these is detected as raw: a boot sector, the zeroes at the start of an ext4 file system, an empty
        // file, an unknown magic number.
        for disk in [&b"\xeb\x63\x90"[..], &[0; 112], b"", b"BIXI"] {
            assert_eq!(foreign(disk), None);
        }
    }
}
