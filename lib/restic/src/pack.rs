//! Packs: sealed blobs one behind the other, then a sealed list of them.
//!
//! ```text
//! blob | blob | ... | header | length of the header u32
//! entry of the header:  kind u8 | sealed length u32 | plain length u32, if compressed | id
//! ```
//!
//! Integers are little-endian. The kind is 0 for data and 1 for a tree, and 2 more if the blob is compressed.

use crate::Damaged;
use crate::files::{BlobKind, IndexedBlob, IndexedPack};
use crate::id::Id;
use crate::key::{MasterKey, Nonce, SealedBlob};

#[derive(Default)]
pub struct PackBuilder {
    sealed: Vec<Vec<u8>>,
    blobs: Vec<IndexedBlob>,
}

impl PackBuilder {
    /// Bytes of its blobs.
    pub fn len_bytes(&self) -> u64 {
        self.blobs.last().map_or(0, IndexedBlob::end)
    }

    pub fn blob_count(&self) -> usize {
        self.blobs.len()
    }

    /// Adds a blob to the pack without copying its bytes. The caller must finish the pack long before it reaches 4 GiB.
    pub fn add(&mut self, kind: BlobKind, id: Id, SealedBlob { bytes, plain_len }: SealedBlob) {
        let offset = u32::try_from(self.len_bytes()).expect("a pack is shorter than 4 GiB");
        self.blobs.push(IndexedBlob { id, kind, offset, length: bytes.len() as u32, uncompressed_length: plain_len });
        self.sealed.push(bytes);
    }

    /// The pack's bytes, and its entry in the index.
    pub fn finish(mut self, key: &MasterKey, nonce: Nonce) -> (Vec<u8>, IndexedPack) {
        let mut entries = Vec::new();
        for blob in &self.blobs {
            entries.push(u8::from(blob.kind == BlobKind::Tree) + 2 * u8::from(blob.uncompressed_length.is_some()));
            entries.extend(blob.length.to_le_bytes());
            entries.extend(blob.uncompressed_length.into_iter().flat_map(u32::to_le_bytes));
            entries.extend(blob.id.0);
        }
        let header = key.seal(nonce, &entries);
        let header_len = (header.len() as u32).to_le_bytes().to_vec();
        self.sealed.extend([header, header_len]);
        let bytes = self.sealed.concat();
        let id = Id::of(&bytes);
        (bytes, IndexedPack { id, blobs: self.blobs })
    }
}

/// Checks a pack's name, its header, and each of its blobs.
pub fn verify(key: &MasterKey, id: Id, bytes: &[u8]) -> Result<(), Damaged> {
    const MALFORMED: Damaged = Damaged("its header is malformed");
    if Id::of(bytes) != id {
        return Err(Damaged("its bytes have another hash"));
    }
    let (rest, header_len) = bytes.split_last_chunk().ok_or(MALFORMED)?;
    let blobs_len = rest.len().checked_sub(u32::from_le_bytes(*header_len) as usize).ok_or(MALFORMED)?;
    let (mut blobs, header) = rest.split_at(blobs_len);
    let header = key.open(header)?;
    let mut entries = &header[..];
    while let Some(kind) = entries.split_off_first() {
        let mut number = || Some(u32::from_le_bytes(entries.split_off(..4)?.try_into().ok()?));
        let length = number().ok_or(MALFORMED)?;
        let plain_len = if *kind >= 2 { Some(number().ok_or(MALFORMED)?) } else { None };
        let id = entries.split_off(..32).and_then(Id::from_bytes).ok_or(MALFORMED)?;
        key.open_blob(id, blobs.split_off(..length as usize).ok_or(MALFORMED)?, plain_len)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{BlobKind, Id, MasterKey, PackBuilder};

    #[test]
    fn the_index_finds_each_blob_and_the_last_bytes_find_the_header() {
        let key = MasterKey::new([1; 64]);
        let mut builder = PackBuilder::default();
        let texts = [&b"one"[..], &[0; 999]];
        texts.iter().for_each(|text| builder.add(BlobKind::Data, Id::of(text), key.seal_blob([2; 16], text)));
        let (bytes, pack) = builder.finish(&key, [3; 16]);
        for (blob, text) in pack.blobs.iter().zip(texts) {
            let sealed = &bytes[blob.offset as usize..blob.end() as usize];
            assert_eq!(key.open_blob(blob.id, sealed, blob.uncompressed_length).as_deref(), Ok(text));
            assert_eq!(blob.plain_len(), text.len() as u64);
        }
        assert_eq!(bytes[bytes.len() - 4..], (32 + 37 + 41_u32).to_le_bytes());
        assert_eq!(super::verify(&key, pack.id, &bytes), Ok(()));
        for len in 0..bytes.len() {
            assert!(super::verify(&key, Id::of(&bytes[len..]), &bytes[len..]).is_err() || len == 0);
        }
    }
}
