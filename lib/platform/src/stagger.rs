//! Tries several ways to one goal in turn, without waiting for one that is silent. RFC 8305 describes this for addresses.

use std::pin::pin;

use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;

/// The result of the first attempt that succeeds, or else the error that came first. The next attempt begins when one has failed, or
/// when `pause` has passed. `None` if there is no attempt.
pub async fn first_success<T, E, Pause: Future>(
    attempts: impl IntoIterator<Item: Future<Output = Result<T, E>>>,
    pause: impl Fn() -> Pause,
) -> Option<Result<T, E>> {
    let mut waiting = attempts.into_iter().peekable();
    let mut running = FuturesUnordered::new();
    let mut failure = None;
    loop {
        running.extend(waiting.next());
        let ended = match waiting.peek() {
            None => running.next().await,
            Some(_) => match select(running.next(), pin!(pause())).await {
                Either::Left((ended, _)) => ended,
                Either::Right(_) => continue,
            },
        };
        match ended {
            Some(Ok(value)) => return Some(Ok(value)),
            Some(Err(error)) => failure = failure.or(Some(error)),
            None => return failure.map(Err),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt;

    use super::first_success;

    type Outcome = Option<Result<u8, u8>>;

    /// `None` stands for an attempt that is silent.
    fn run<Pause: Future>(attempts: &[Outcome], pause: impl Fn() -> Pause) -> Option<Outcome> {
        let attempt = async |outcome: &Outcome| match outcome {
            Some(result) => *result,
            None => pending().await,
        };
        first_success(attempts.iter().map(attempt), pause).now_or_never()
    }

    #[test]
    fn a_silent_attempt_delays_the_next_by_one_pause_and_a_failed_one_not_at_all() {
        assert_eq!(run(&[None, Some(Ok(2))], || ready(())), Some(Some(Ok(2))));
        assert_eq!(run(&[None, Some(Ok(2))], pending::<()>), None);
        assert_eq!(run(&[Some(Err(1)), Some(Ok(2)), Some(Ok(3))], pending::<()>), Some(Some(Ok(2))));
        assert_eq!(run(&[Some(Err(1)), Some(Err(2))], pending::<()>), Some(Some(Err(1))));
        assert_eq!(run(&[], pending::<()>), Some(None));
    }
}
