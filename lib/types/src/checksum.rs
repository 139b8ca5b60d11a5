//! All CRCs: CRC-64/NVME at rest, CRC-32 on frames, and the kinds S3 clients send.

#[cfg(target_arch = "x86_64")]
mod wide;

use crc_fast::{CrcAlgorithm, Digest};

/// Which CRC a streaming [`Crc`] computes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CrcKind {
    /// IEEE 802.3, as in zlib.
    Crc32,
    /// Castagnoli, as in iSCSI.
    Crc32c,
    /// NVMe's 64-bit CRC.
    Crc64Nvme,
}

pub struct Crc {
    kind: CrcKind,
    digest: Digest,
}

impl Crc {
    /// Starts at the empty string.
    pub fn new(kind: CrcKind) -> Crc {
        let algorithm = match kind {
            CrcKind::Crc32 => CrcAlgorithm::Crc32IsoHdlc,
            CrcKind::Crc32c => CrcAlgorithm::Crc32Iscsi,
            CrcKind::Crc64Nvme => CrcAlgorithm::Crc64Nvme,
        };
        Crc { kind, digest: Digest::new(algorithm) }
    }

    /// Takes in more bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.digest.update(bytes);
    }

    /// The value so far, big-endian: 4 bytes, or 8 for CRC-64/NVME (S3's order).
    pub fn finish(&self) -> Vec<u8> {
        let value = self.digest.finalize();
        match self.kind {
            CrcKind::Crc64Nvme => value.to_be_bytes().to_vec(),
            CrcKind::Crc32 | CrcKind::Crc32c => (value as u32).to_be_bytes().to_vec(),
        }
    }
}

/// CRC-64/NVME of `bytes`: the checksum of everything at rest.
pub fn crc64(bytes: &[u8]) -> u64 {
    crc64_after(0, bytes)
}

/// Continues a CRC-64/NVME (0 at the start) over `bytes`.
pub fn crc64_after(crc: u64, bytes: &[u8]) -> u64 {
    // The internal state of the CRC is the bitwise complement of its value.
    #[cfg(target_arch = "x86_64")]
    if bytes.len() >= 2 * wide::STEP && wide::is_best() {
        // SAFETY: the processor has the instructions.
        let (folded, rest) = unsafe { wide::fold(!crc, bytes) };
        return crc64_by_library(crc64_by_library(0, &folded), rest);
    }
    crc64_by_library(crc, bytes)
}

fn crc64_by_library(crc: u64, bytes: &[u8]) -> u64 {
    if bytes.is_empty() {
        return crc;
    }
    if crc == 0 {
        return crc_fast::checksum(CrcAlgorithm::Crc64Nvme, bytes);
    }
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc64Nvme, !crc);
    digest.update(bytes);
    digest.finalize()
}

/// CRC-32C of `bytes`: the digests of NVMe/TCP.
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

/// CRC-32 of `bytes`: the checksum of frames.
pub fn crc32(bytes: &[u8]) -> u32 {
    crc32fast::hash(bytes)
}

/// CRC of the concatenation of two byte strings, from their CRCs (as [`Crc::finish`] gives them)
/// and the length of the second. Needed for full-object checksums of multipart uploads.
pub fn combine(kind: CrcKind, first: &[u8], second: &[u8], second_len: u64) -> Option<Vec<u8>> {
    let algorithm = match kind {
        CrcKind::Crc32 => CrcAlgorithm::Crc32IsoHdlc,
        CrcKind::Crc32c => CrcAlgorithm::Crc32Iscsi,
        CrcKind::Crc64Nvme => CrcAlgorithm::Crc64Nvme,
    };
    if kind == CrcKind::Crc64Nvme {
        let first = u64::from_be_bytes(first.try_into().ok()?);
        let second = u64::from_be_bytes(second.try_into().ok()?);
        return Some(crc64_combine(first, second, second_len).to_be_bytes().to_vec());
    }
    let first = u32::from_be_bytes(first.try_into().ok()?);
    let second = u32::from_be_bytes(second.try_into().ok()?);
    let value = crc_fast::checksum_combine(algorithm, u64::from(first), u64::from(second), second_len);
    Some((value as u32).to_be_bytes().to_vec())
}

/// The CRC-64 of two joined texts is `first * x^(8 * second_len) + second`, modulo the polynomial. The library squares
/// matrices for this, which is 64 times the work, and completing an upload does it for up to 10,000 parts.
fn crc64_combine(mut first: u64, second: u64, mut second_len: u64) -> u64 {
    // x^8: bits are reflected, so the top one is x^0.
    let mut power = 1 << (63 - 8);
    while second_len > 0 {
        if second_len & 1 == 1 {
            first = crc64_multiply(first, power);
        }
        power = crc64_multiply(power, power);
        second_len >>= 1;
    }
    first ^ second
}

fn crc64_multiply(left: u64, mut right: u64) -> u64 {
    const POLYNOMIAL: u64 = 0x9a6c_9329_ac4b_c9b5;
    let mut product = 0;
    for bit in (0..64).rev() {
        product ^= right * (left >> bit & 1);
        right = (right >> 1) ^ (POLYNOMIAL * (right & 1));
    }
    product
}

#[cfg(test)]
mod tests {
    use super::{Crc, CrcAlgorithm, CrcKind, combine, crc32, crc64, crc64_after};

    #[test]
    fn check_values_of_the_catalogue() {
        assert_eq!(crc64(b"123456789"), 0xae8b_1486_0a79_9888);
        assert_eq!(crc32(b"123456789"), 0xcbf4_3926);
        let mut castagnoli = Crc::new(CrcKind::Crc32c);
        castagnoli.update(b"12345");
        castagnoli.update(b"6789");
        assert_eq!(castagnoli.finish(), 0xe306_9283_u32.to_be_bytes());
    }

    #[test]
    fn every_way_to_crc64_says_the_same() {
        let bytes: Vec<u8> = (0..70_000_u32).map(|at| (at.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        let lens = (0..1100).chain([4095, 4096, 4097, 65_536, 69_999]);
        for len in lens {
            let part = &bytes[1..][..len];
            let whole = crc_fast::checksum(CrcAlgorithm::Crc64Nvme, &bytes[1..][..len]);
            assert_eq!(crc64(part), whole, "{len} bytes");
            for at in [0, 1, len / 3, len] {
                let (first, second) = part.split_at(at.min(len));
                assert_eq!(crc64_after(crc64(first), second), whole, "{at} of {len} bytes first");
            }
        }
    }

    #[test]
    fn combined_equals_whole() {
        for kind in [CrcKind::Crc32, CrcKind::Crc32c, CrcKind::Crc64Nvme] {
            let of = |bytes: &[u8]| {
                let mut crc = Crc::new(kind);
                crc.update(bytes);
                crc.finish()
            };
            assert_eq!(combine(kind, &of(b"hello "), &of(b"world"), 5), Some(of(b"hello world")));
            assert_eq!(combine(kind, b"x", b"y", 1), None);
        }
    }
}
