//! The magic number, and the bits of L1 and L2 entries; the parent module has their table.

/// First bytes of an image.
pub const MAGIC: [u8; 4] = *b"QFI\xfb";

/// Refcount is 1: may be written in place.
pub(super) const COPIED: u64 = 1 << 63;

/// The cluster is compressed.
pub(super) const PACKED: u64 = 1 << 62;

/// The cluster reads as zeroes.
pub(super) const ZERO: u64 = 1;

pub(super) const OFFSET: u64 = 0x00ff_ffff_ffff_fe00;
