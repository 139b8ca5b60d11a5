//! Repeats requests to another store that fail for a transient reason.

use std::time::Duration;

use platform::clock::Clock;

/// Whether a request that failed with this status, or without a response, may succeed later.
pub fn is_transient(status: Option<u16>) -> bool {
    matches!(status, None | Some(408 | 429 | 500 | 502..))
}

/// Runs `attempt` until it succeeds, `may_repeat` refuses its error, or the pauses are used up.
pub async fn repeat<T, E>(
    clock: &Clock,
    pauses_ms: &[u64],
    may_repeat: impl Fn(&E) -> bool,
    attempt: impl AsyncFn() -> Result<T, E>,
) -> Result<T, E> {
    repeat_as_asked(clock, pauses_ms, |error| may_repeat(error).then_some(Duration::ZERO), attempt).await
}

/// Like [`repeat`]. `least_pause` gives the time that the store wants to be left alone, or `None` for an error that stays.
pub async fn repeat_as_asked<T, E>(
    clock: &Clock,
    pauses_ms: &[u64],
    least_pause: impl Fn(&E) -> Option<Duration>,
    attempt: impl AsyncFn() -> Result<T, E>,
) -> Result<T, E> {
    for pause_ms in pauses_ms {
        let result = attempt().await;
        let Some(least) = result.as_ref().err().and_then(&least_pause) else { return result };
        clock.sleep(least.max(Duration::from_millis(*pause_ms))).await;
    }
    attempt().await
}

/// Reads the header `Retry-After`, which has a number of seconds or a date.
pub fn retry_after(header: &str, now_ms: u64) -> Option<Duration> {
    let by_date = || Some(Duration::from_millis(crate::dates::parse_http_date(header)?.saturating_sub(now_ms)));
    header.trim().parse().ok().map(Duration::from_secs).or_else(by_date)
}
