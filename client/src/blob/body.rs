//! Where an object's bytes are stored, as one list of segments.

use std::ops::Range;

use bytes::Bytes;
use crypto::data_key::stored_len;
use proto::encryption::BlobEncryption;
use proto::keys::partition_of;
use proto::remote_place::RemotePlace;
use proto::rows::{BlobRef, BlobRow, ObjectRow};
use proto::tree::query::{Span, TreeView};
use types::extent::Extent;
use types::ids::{BucketId, Partition};

/// A run of an object's bytes.
#[derive(Clone, Debug)]
pub(super) enum BodySegment {
    /// The bytes came with the row.
    Inline {
        /// First byte inside the object.
        logical: u64,
        bytes: Bytes,
    },
    /// The bytes are in a chunk.
    Extent {
        /// Their location when the blob was looked up.
        extent: Extent,
        blob: u64,
        /// The blob's first byte inside the object.
        base: u64,
    },
    /// The bytes are in a remote.
    Remote { blob: ColdBlob, range: Range<u64> },
    /// A hole in a file.
    Zeros(Range<u64>),
    /// The rest of a file that has more pieces than one answer holds; they are looked up as they are read.
    Unmapped { bucket: BucketId, inode: u64, range: Range<u64> },
    /// A part of a blob whose extents were not returned with its object. They are looked up when the part is read.
    Blob { blob: UnlistedBlob, range: Range<u64> },
}

#[derive(Clone, Copy, Debug)]
pub(super) struct UnlistedBlob {
    pub partition: Partition,
    pub part: BlobRef,
    /// Its first byte inside the object.
    pub base: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ColdBlob {
    pub partition: Partition,
    pub number: u64,
    pub place: RemotePlace,
    /// Where the first byte in the remote would lie inside the object. In a file this may wrap below zero.
    pub base: u64,
}

impl ColdBlob {
    /// Where a range of the object lies in the remote.
    pub fn in_remote(&self, range: Range<u64>) -> Range<u64> {
        range.start.wrapping_sub(self.base)..range.end.wrapping_sub(self.base)
    }
}

impl BodySegment {
    pub fn range(&self) -> (u64, u64) {
        match self {
            BodySegment::Inline { logical, bytes } => (*logical, *logical + bytes.len() as u64),
            BodySegment::Extent { extent, .. } => (extent.logical, extent.logical + extent.len),
            BodySegment::Zeros(range)
            | BodySegment::Unmapped { range, .. }
            | BodySegment::Blob { range, .. }
            | BodySegment::Remote { range, .. } => (range.start, range.end),
        }
    }
}

/// Inline bytes and extents in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Body {
    pub(super) segments: Vec<BodySegment>,
    /// One for each blob of an encrypted object, whose `segments` count stored bytes.
    pub(super) encrypted: Vec<BlobEncryption>,
    pub(super) file: Option<FileVersion>,
}

/// The file of a tree whose pieces a body has.
#[derive(Clone, Copy, Debug)]
pub(super) struct FileVersion {
    pub bucket: BucketId,
    pub inode: u64,
    pub version: u64,
}

impl Body {
    /// The body of a file in a tree bucket. `None` if the answer has no map.
    pub(crate) fn of_file(bucket: BucketId, file: TreeView) -> Option<Body> {
        let map = file.map?;
        let mut segments = Vec::new();
        let mut at = 0;
        for Span { piece, extents, remote } in map.spans {
            segments.push(BodySegment::Zeros(at..piece.start));
            segments.extend(extents.into_iter().map(|row| BodySegment::Extent {
                extent: row.extent(),
                blob: piece.blob,
                // This wraps below zero if the piece was copied from a later offset of a file.
                base: piece.start.wrapping_sub(piece.blob_offset),
            }));
            if let Some(place) = remote {
                let base = piece.start.wrapping_sub(place.locate(piece.in_blob())?.start);
                let blob = ColdBlob { partition: partition_of(bucket), number: piece.blob, place: *place, base };
                segments.push(BodySegment::Remote { blob, range: piece.start..piece.start + piece.len });
            }
            segments.push(BodySegment::Inline { logical: piece.start, bytes: piece.inline });
            at = piece.start + piece.len;
        }
        segments.push(BodySegment::Zeros(at..map.end));
        segments.push(BodySegment::Unmapped {
            bucket,
            inode: file.attributes.inode,
            range: map.end..file.attributes.size,
        });
        segments.retain(|segment| segment.range().0 < segment.range().1);
        let file = FileVersion { bucket, inode: file.attributes.inode, version: file.attributes.version };
        Some(Body { segments, encrypted: Vec::new(), file: Some(file) })
    }

    pub(crate) fn has_cold_bytes(&self) -> bool {
        self.segments.iter().any(|segment| matches!(segment, BodySegment::Remote { .. }))
    }

    pub(crate) fn last_encrypted_part(&self) -> u32 {
        self.encrypted.last().map_or(0, |blob| blob.part)
    }

    /// For a row that lists only its first and its last blob. It says how the object goes on, but has no bytes to read.
    pub(crate) fn unlisted(row: &ObjectRow) -> Body {
        Body { encrypted: Vec::from_iter(row.body.blobs.last().and_then(|blob| blob.encryption)), ..Body::default() }
    }

    pub(crate) fn of_extents(blob: u64, row: &BlobRow) -> Body {
        let segments = row.extents.iter().map(|row| BodySegment::Extent { extent: row.extent(), blob, base: 0 });
        Body { segments: segments.collect(), ..Body::default() }
    }

    /// Builds an object's body from its blobs. For a large object `blobs` is empty, and they are looked up later.
    /// Returns `None` if the row and the blobs are inconsistent.
    pub(crate) fn of(partition: Partition, row: &ObjectRow, blobs: &[BlobRow]) -> Option<Body> {
        if !blobs.is_empty() && row.body.blobs.len() != blobs.len() {
            return None;
        }
        let mut segments = Vec::new();
        let mut at = 0;
        for (index, part) in row.body.blobs.iter().enumerate() {
            match blobs.get(index) {
                Some(blob) => segments.extend(segments_of(UnlistedBlob { partition, part: *part, base: at }, blob)?),
                None => {
                    let blob = UnlistedBlob { partition, part: *part, base: at };
                    segments.push(BodySegment::Blob { blob, range: at..at + part.len });
                }
            }
            at += part.len;
        }
        if row.meta.encryption.is_empty() {
            return (at == row.size).then_some(Body { segments, ..Body::default() });
        }
        Some(Body { segments, encrypted: encrypted_blobs(row)?, file: None })
    }
}

/// The segments of a blob of an object. `None` if they do not add up to its length.
pub(super) fn segments_of(named: UnlistedBlob, blob: &BlobRow) -> Option<Vec<BodySegment>> {
    let UnlistedBlob { partition, part, base } = named;
    if let Some(place) = blob.cold_place() {
        let blob = ColdBlob { partition, number: part.blob, place, base };
        return (place.len == part.len).then(|| vec![BodySegment::Remote { blob, range: base..base + part.len }]);
    }
    let mut segments = Vec::new();
    let mut len = blob.inline.len() as u64;
    if !blob.inline.is_empty() {
        segments.push(BodySegment::Inline { logical: base, bytes: blob.inline.clone() });
    }
    for extent in &blob.extents {
        let extent = Extent { logical: base + extent.logical, ..extent.extent() };
        len += extent.len;
        segments.push(BodySegment::Extent { extent, blob: part.blob, base });
    }
    (len == part.len).then_some(segments)
}

/// `None` unless all blobs are encrypted, in the order of their part numbers, and add up to the object.
fn encrypted_blobs(row: &ObjectRow) -> Option<Vec<BlobEncryption>> {
    let blobs = row.body.blobs.iter().map(|blob| blob.encryption.filter(|it| stored_len(it.plain_len) == blob.len));
    let blobs: Vec<BlobEncryption> = blobs.collect::<Option<_>>()?;
    let is_ordered = blobs.is_sorted_by(|one, next| one.part < next.part);
    (is_ordered && blobs.iter().map(|blob| blob.plain_len).sum::<u64>() == row.size).then_some(blobs)
}
