//! CRC64NVME for objects whose client chose no checksum, as S3 adds it.
//!
//! It is computed as the bytes pass, on the gateway's thread: at this CRC's speed a job on the pool would cost more.

use std::collections::BTreeMap;

use client::object::api::PartInfo;
use crypto::hash::{base64_decode, base64_encode};
use types::checksum::{CrcKind, combine, crc64_after};

use crate::protocol::checksum::ChecksumKind;

/// The name under which the default checksum is stored among the checksums of a part. No checksum kind has this name,
/// so no response shows it, and it can be stored beside a checksum that the client sent with the part.
const OF_PART: &str = "default";

/// The running checksum of a body that may need it.
pub struct DefaultChecksum {
    /// The name under which it is stored; `None` if it is not needed.
    name: Option<&'static str>,
    crc: u64,
}

impl DefaultChecksum {
    /// For an object, unless its client has `chosen` a kind.
    pub fn of_object(chosen: Option<ChecksumKind>) -> DefaultChecksum {
        DefaultChecksum { name: chosen.is_none().then_some(ChecksumKind::Crc64Nvme.name()), crc: 0 }
    }

    /// For a part, unless a kind was `chosen` when its upload was created.
    pub fn of_part(chosen: Option<ChecksumKind>) -> DefaultChecksum {
        DefaultChecksum { name: chosen.is_none().then_some(OF_PART), crc: 0 }
    }

    pub fn update(&mut self, bytes: &[u8]) {
        if self.name.is_some() {
            self.crc = crc64_after(self.crc, bytes);
        }
    }

    /// Name and value to store, if it is needed.
    pub fn finish(self) -> Option<(String, String)> {
        Some((self.name?.to_owned(), base64_encode(&self.crc.to_be_bytes())))
    }
}

/// The checksums of an object that is completed from `parts`; `None` if one of them has no default checksum.
pub fn combined(parts: &[&PartInfo]) -> Option<BTreeMap<String, String>> {
    let whole = parts.iter().try_fold(vec![0; 8], |before, part| {
        combine(CrcKind::Crc64Nvme, &before, &base64_decode(part.checksums.get(OF_PART)?)?, part.size)
    })?;
    Some(BTreeMap::from([(ChecksumKind::Crc64Nvme.name().to_owned(), base64_encode(&whole))]))
}
