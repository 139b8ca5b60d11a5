//! Long work in steps: several are under way while nobody else wants the disks; while users are served there, one
//! after the other, with a pause after each. Disks say so themselves ([`Shards::is_busy`]), so nothing is to be tuned.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use platform::clock::{Clock, Instant};
use tokio::sync::Notify;

use crate::chunk::shards::Shards;

/// Shard bytes of one step.
pub(super) const STEP: u64 = 1 << 20;
/// Steps under way at once while nobody else wants the disks.
const DEPTH: usize = 4;
/// The pause after a step while users are served, in times of the step: a quarter of the time is enough then.
const PAUSE: u32 = 3;
/// At most: what was slow for another reason is not to stop.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// For so long: what takes too long in all is taken from the executor, and begins anew.
const MAKES_WAY: Duration = Duration::from_secs(35);

/// Who does the work of an executor, and when it makes way.
#[derive(Clone)]
pub(super) struct Steps {
    pub clock: Clock,
    pub shards: Shards,
}

impl Steps {
    /// Has `each` done for all of `0..len`, piece by piece; answers what came of them, in order.
    ///
    /// # Errors
    /// The first of them; what else is under way is given up.
    pub async fn run<T, F: Future<Output = Result<T, String>>>(
        &self,
        len: u64,
        step: u64,
        each: impl Fn(u64, u64) -> F,
    ) -> Result<Vec<T>, String> {
        let (mut at, mut running, mut done) = (0, FuturesUnordered::new(), BTreeMap::new());
        let first = self.clock.now();
        loop {
            let began = self.clock.now();
            let makes_way = began.saturating_since(first) < MAKES_WAY;
            let most = if makes_way && self.shards.is_busy() { 1 } else { DEPTH };
            while at < len && running.len() < most {
                let (from, upto) = (at, len.min(at + step));
                let work = each(from, upto);
                running.push(async move { (from, work.await) });
                at = upto;
            }
            let Some((from, outcome)) = running.next().await else { return Ok(done.into_values().collect()) };
            done.insert(from, outcome?);
            if makes_way {
                self.make_way(began).await;
            }
        }
    }

    /// While users are served: a pause after a step that began at `began`, so that most of the time is theirs alone.
    pub async fn make_way(&self, began: Instant) {
        if self.shards.is_busy() {
            let took = self.clock.now().saturating_since(began);
            self.clock.sleep((took * PAUSE).min(PAUSE_MAX)).await;
        }
    }
}

/// Steps that are prepared side by side append in their order: one that comes early waits here, not at a disk that
/// would be called slow for it.
#[derive(Default)]
pub(super) struct Turn {
    upto: Cell<u64>,
    passed: Notify,
}

impl Turn {
    /// Returns when all steps before `from..upto` have begun to append.
    pub async fn wait(&self, from: u64, upto: u64) {
        loop {
            let passed = self.passed.notified();
            if self.upto.get() == from {
                break;
            }
            passed.await;
        }
        self.upto.set(upto);
        self.passed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::Turn;

    #[test]
    fn step_that_is_ready_early_waits_for_those_before_it() {
        let turn = Turn::default();
        let mut last = Box::pin(turn.wait(9, 12));
        let mut second = Box::pin(turn.wait(5, 9));
        assert!(last.as_mut().now_or_never().is_none());
        assert!(second.as_mut().now_or_never().is_none());
        assert!(turn.wait(0, 5).now_or_never().is_some());
        assert!(last.as_mut().now_or_never().is_none(), "one is before it still");
        assert!(second.as_mut().now_or_never().is_some());
        assert!(last.as_mut().now_or_never().is_some());
    }
}
