//! Times and periods in flags.

use s3_client::dates::parse_rfc3339;
use types::period::parse_period;

/// The value of `--at`.
#[derive(Clone, Copy)]
pub enum Moment {
    UnixMs(u64),
    AgoMs(u64),
}

impl Moment {
    pub fn unix_ms(self, now_ms: u64) -> u64 {
        match self {
            Moment::UnixMs(unix_ms) => unix_ms,
            Moment::AgoMs(ago_ms) => now_ms.saturating_sub(ago_ms),
        }
    }
}

pub fn moment(text: &str) -> Result<Moment, &'static str> {
    // The parser would take 30 February for a day of March.
    let is_real_day = |day: &str| parse_rfc3339(day).is_some_and(|ms| s3_client::dates::iso8601(ms).starts_with(day));
    let found = parse_rfc3339(text.trim())
        .filter(|_| text.trim().get(..10).is_some_and(is_real_day))
        .map(Moment::UnixMs)
        .or_else(|| period_ms(text).ok().map(Moment::AgoMs));
    found.ok_or(
        "expected a time with its zone, like 2026-03-01T10:40:00Z or 2026-03-01T18:40:00+08:00, or a period, like 2h",
    )
}

pub fn period_ms(text: &str) -> Result<u64, String> {
    let in_ms = text.strip_suffix("ms").and_then(|digits| digits.parse().ok());
    let of_seconds = || {
        let seconds = parse_period(text).map_err(|error| error.to_string())?;
        seconds.checked_mul(1000).ok_or_else(|| format!("the period {text:?} is too long"))
    };
    in_ms.map_or_else(of_seconds, Ok)
}
