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
    for pause_ms in pauses_ms {
        match attempt().await {
            Err(error) if may_repeat(&error) => clock.sleep(Duration::from_millis(*pause_ms)).await,
            result => return result,
        }
    }
    attempt().await
}
