//! Timestamps of files.

use proto::tree::rows::Time;
use time::UtcDateTime;

/// Nanoseconds of a second.
pub const NANOS: u32 = 1_000_000_000;

/// From milliseconds since 1970.
pub fn of_ms(ms: u64) -> Time {
    Time { seconds: (ms / 1000) as i64, nanos: (ms % 1000) as u32 * 1_000_000 }
}

/// Milliseconds since 1970, held to the years that HTTP dates can express.
pub fn to_ms(time: Time) -> u64 {
    const END_OF_9999: i64 = 253_402_300_799;
    time.seconds.clamp(0, END_OF_9999) as u64 * 1000 + u64::from(time.nanos / 1_000_000)
}

/// The timestamp of a change at `now_ms` that follows one at `last`. It is later, by a nanosecond if need be, because kernels
/// and `make` detect changes by it. Only a clock that was set back by more than a minute is followed backwards.
pub(crate) fn after(last: Time, now_ms: u64) -> Time {
    let now = of_ms(now_ms);
    if now > last || last.seconds - now.seconds > 60 {
        return now;
    }
    let nanos = last.nanos + 1;
    Time { seconds: last.seconds + i64::from(nanos / NANOS), nanos: nanos % NANOS }
}

/// `20261225T031500Z`, at most the end of the year 9999. Names of automatic snapshots hold it, so all replicas must agree.
pub fn compact_utc(ms: u64) -> String {
    let utc = UtcDateTime::from_unix_timestamp(of_ms(ms).seconds).unwrap_or(UtcDateTime::MAX);
    let (year, month, day) = utc.to_calendar_date();
    let (hour, minute, second) = utc.as_hms();
    format!("{year}{:02}{day:02}T{hour:02}{minute:02}{second:02}Z", u8::from(month))
}

#[cfg(test)]
mod tests {
    use super::{Time, after, compact_utc, of_ms};

    #[test]
    fn change_is_later_than_the_one_before_unless_the_clock_was_far_ahead() {
        assert_eq!(after(of_ms(5000), 5000), Time { seconds: 5, nanos: 1 });
        assert_eq!(after(Time { seconds: 5, nanos: 999_999_999 }, 4000), of_ms(6000));
        assert_eq!(after(of_ms(9_000_000), 4000), of_ms(4000));
    }

    #[test]
    fn dates_know_leap_years() {
        assert_eq!(compact_utc(0), "19700101T000000Z");
        assert_eq!(compact_utc(951_868_799_000), "20000229T235959Z");
        assert_eq!(compact_utc(u64::MAX), "99991231T235959Z");
    }
}
