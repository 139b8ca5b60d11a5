//! The number of a cluster's incarnation: 0 at first, and after a recovery `time << 8 | recoveries`.
//!
//! Two sides that cannot reach each other may both be recovered. The time gives them different numbers, so the later
//! one supersedes the other when they meet.

const COUNT_BITS: u32 = 8;
/// The number of recoveries is limited because each one uses up a range of ids, and chunk ids have only 48 bits.
pub const RECOVERIES_MAX: u64 = 200;

/// How many recoveries have led to an incarnation.
pub fn recoveries(incarnation: u64) -> u64 {
    incarnation % (1 << COUNT_BITS)
}

/// The incarnation that a recovery at this time begins. `None` if there have been too many.
pub fn after(known: [u64; 2], now_ms: u64) -> Option<u64> {
    let count = recoveries(known[0]).max(recoveries(known[1])) + 1;
    let time = now_ms.max((known[0].max(known[1]) >> COUNT_BITS) + 1);
    (count <= RECOVERIES_MAX).then_some(time << COUNT_BITS | count)
}

#[cfg(test)]
mod tests {
    use super::{RECOVERIES_MAX, after, recoveries};

    #[test]
    fn the_later_of_two_recoveries_is_higher_and_a_clock_that_is_behind_lowers_nothing() {
        let next = |known, now_ms| after([known, 0], now_ms).expect("few");
        let first = next(0, 1000);
        let other_side = next(0, 3000);
        let second = next(first, 2000);
        assert_eq!((first, recoveries(second)), (256_001, 2));
        assert!(other_side > second && next(other_side, 5) > other_side);
        assert_eq!(after([0, RECOVERIES_MAX], 1000), None);
    }
}
