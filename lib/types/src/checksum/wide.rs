//! CRC-64/NVME with 256-bit carry-less multiplication, for processors that have it and no AVX-512 (`crc-fast` takes
//! steps of 128 bits there).
//!
//! The bytes are folded to 16 with the same remainder, after Gopal et al., "Fast CRC Computation for Generic
//! Polynomials Using PCLMULQDQ Instruction", Intel 2009; `crc-fast` takes the remainder.

use std::arch::x86_64::{
    __m256i, _mm_clmulepi64_si128, _mm_set_epi64x, _mm_storeu_si128, _mm_xor_si128, _mm256_castsi256_si128,
    _mm256_clmulepi64_epi128, _mm256_extracti128_si256, _mm256_loadu_si256, _mm256_set_epi64x, _mm256_xor_si256,
};

/// The polynomial without its highest term; the highest bit belongs to x^0.
const POLYNOMIAL: u64 = 0x9a6c_9329_ac4b_c9b5;
/// Vectors that are folded side by side.
const SIDE_BY_SIDE: usize = 8;
/// The bytes that one step of the fold takes in: 32 for each vector.
pub const STEP: usize = 32 * SIDE_BY_SIDE;

/// x^`power` modulo the polynomial.
const fn remainder(power: u32) -> u64 {
    let mut value = 1 << 63;
    let mut done = 0;
    while done < power {
        value = (value >> 1) ^ if value & 1 == 1 { POLYNOMIAL } else { 0 };
        done += 1;
    }
    value
}

/// What the two halves of 128 bits are multiplied by to move them `bits` further: the product of two mirrored
/// numbers is one bit short, hence one power less.
const fn factors(bits: u32) -> (i64, i64) {
    (remainder(bits + 63) as i64, remainder(bits - 1) as i64)
}

/// Whether the processor has what [`fold`] needs, and `crc-fast` nothing wider.
pub fn is_best() -> bool {
    is_x86_feature_detected!("vpclmulqdq")
        && is_x86_feature_detected!("pclmulqdq")
        && is_x86_feature_detected!("avx2")
        && !is_x86_feature_detected!("avx512f")
}

/// Folds the longest part of `bytes` that is a multiple of [`STEP`], at least one, behind bytes that left the register
/// at `state`. Returns 16 bytes that have the same CRC as all of that, and the rest.
#[target_feature(enable = "vpclmulqdq,pclmulqdq,avx2")]
pub fn fold(state: u64, bytes: &[u8]) -> ([u8; 16], &[u8]) {
    let (steps, rest) = bytes.as_chunks::<STEP>();
    let (first, steps) = steps.split_first().expect("at least one step");
    let mut sums: [__m256i; SIDE_BY_SIDE] = std::array::from_fn(|at| load(first, at));
    sums[0] = _mm256_xor_si256(sums[0], _mm256_set_epi64x(0, 0, 0, state as i64));
    let (low, high) = const { factors(8 * STEP as u32) };
    let by = _mm256_set_epi64x(high, low, high, low);
    for step in steps {
        for (at, sum) in sums.iter_mut().enumerate() {
            *sum = _mm256_xor_si256(fold_wide(*sum, by), load(step, at));
        }
    }
    let (low, high) = const { factors(256) };
    let by = _mm256_set_epi64x(high, low, high, low);
    let sum = sums.into_iter().reduce(|sum, next| _mm256_xor_si256(fold_wide(sum, by), next)).expect("not empty");
    let (low, high) = const { factors(128) };
    let by = _mm_set_epi64x(high, low);
    let first = _mm256_castsi256_si128(sum);
    let moved = _mm_xor_si128(_mm_clmulepi64_si128::<0x00>(first, by), _mm_clmulepi64_si128::<0x11>(first, by));
    let sum = _mm_xor_si128(moved, _mm256_extracti128_si256::<1>(sum));
    let mut folded = [0; 16];
    // SAFETY: `folded` has 16 bytes, and this store needs no alignment.
    unsafe { _mm_storeu_si128(folded.as_mut_ptr().cast(), sum) };
    // A CRC begins with all ones in the register.
    folded[..8].iter_mut().for_each(|byte| *byte = !*byte);
    (folded, rest)
}

#[inline]
#[target_feature(enable = "vpclmulqdq,avx2")]
fn fold_wide(sum: __m256i, by: __m256i) -> __m256i {
    _mm256_xor_si256(_mm256_clmulepi64_epi128::<0x00>(sum, by), _mm256_clmulepi64_epi128::<0x11>(sum, by))
}

#[inline]
#[target_feature(enable = "avx2")]
fn load(step: &[u8; STEP], at: usize) -> __m256i {
    let part = &step[32 * at..][..32];
    // SAFETY: `part` has 32 bytes, and this load needs no alignment.
    unsafe { _mm256_loadu_si256(part.as_ptr().cast()) }
}
