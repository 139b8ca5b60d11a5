//! The mirror's periods. They follow the cluster clock, and the wall clock only for rows that have no reading of it. Pure.

use proto::site::rows::{MirrorSnapshotRow, Moment, Verification};

const VERIFICATION_PERIOD_MS: u64 = 7 * 24 * 3600 * 1000;

pub(super) fn is_verification_due(last: &Verification, now: Moment) -> bool {
    match last.ended_clock_ms {
        Some(ended_ms) => now.clock_ms >= ended_ms.saturating_add(VERIFICATION_PERIOD_MS),
        // A copy that bears a time far in the future was made while the wall clock was ahead.
        None if last.ended_count == 0 => now.unix_ms.abs_diff(last.ended_ms) >= VERIFICATION_PERIOD_MS,
        None => now.unix_ms >= last.ended_ms.saturating_add(VERIFICATION_PERIOD_MS),
    }
}

/// How long ago this site has taken a snapshot.
pub(super) fn age_ms(snapshot: &MirrorSnapshotRow, now: Moment) -> u64 {
    match snapshot.taken_clock_ms {
        Some(taken_ms) => now.clock_ms.saturating_sub(taken_ms),
        None => now.unix_ms.saturating_sub(snapshot.taken_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::{MirrorSnapshotRow, Moment, Verification, age_ms, is_verification_due};

    const DAY_MS: u64 = 86_400_000;

    #[test]
    fn periods_pass_alike_whatever_the_wall_clock_said_at_their_start_or_says_now() {
        for (then, now) in [(100, 100), (160, 100), (40, 100), (100, 160), (100, 40)] {
            let after = |days: u64| Moment { unix_ms: (now + days) * DAY_MS, clock_ms: (90 + days) * DAY_MS };
            let ended_clock_ms = Some(90 * DAY_MS);
            let last = Verification { ended_ms: then * DAY_MS, ended_clock_ms, ended_count: 1, ..Default::default() };
            assert_eq!([6, 7].map(|days| is_verification_due(&last, after(days))), [false, true], "{then} {now}");
            let snapshot =
                MirrorSnapshotRow { taken_ms: then * DAY_MS, taken_clock_ms: ended_clock_ms, ..Default::default() };
            assert_eq!(age_ms(&snapshot, after(1)), DAY_MS, "{then} {now}");
        }
    }
}
