//! Workers: named background loops that an operator can list (`bixi task list`).
//!
//! A worker owns its state and says after each step when the next one is due. The loop, the sleep, the handling of
//! failures and the entry in the list are here, once.
//! Loops on the path of requests (accept, flush, Raft) are plain tasks.

use std::fmt::Display;
use std::future::Future;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;

use crate::clock::{Clock, Instant};
use crate::shared::Shared;

const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// A cause may quote another server's answer.
const PROBLEM_CHARS_MAX: usize = 500;

/// Background work that goes step by step; started by [`crate::Platform::spawn_worker`].
pub trait Worker: 'static {
    /// Its name in the list, in lowercase with hyphens: `shard-deletion`.
    fn name(&self) -> String;

    /// A few words for an operator on where the work stands. Asked at the start and after each step.
    fn state(&self) -> String;

    /// Does one bounded piece of work. It may wait for an event first.
    fn step(&mut self) -> impl Future<Output = StepResult>;
}

pub type StepResult = Result<Next, Problem>;

/// Why a step has failed. The worker is not stopped: its next step follows after a pause.
#[derive(Clone, Debug)]
pub struct Problem {
    text: String,
    pause: Duration,
    backs_off: bool,
}

impl Problem {
    /// `what` says what was not done, and `cause` why. The next step follows after `pause`, or later if the failures go on.
    pub fn new(what: &str, cause: impl Display, pause: Duration) -> Problem {
        Problem { text: format!("{what}: {cause}").chars().take(PROBLEM_CHARS_MAX).collect(), pause, backs_off: true }
    }

    /// For work that requests or leases wait for, which must resume as soon as it can.
    #[must_use]
    pub fn without_backoff(self) -> Problem {
        Problem { backs_off: false, ..self }
    }

    /// The pause grows to a tenth of the time for which the worker has failed, so it makes no outage much longer.
    fn pause_after(&self, failing_for: Duration) -> Duration {
        if self.backs_off { self.pause.max((failing_for / 10).min(BACKOFF_MAX)) } else { self.pause }
    }
}

/// When a worker's next step is due.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Next {
    /// As soon as the other ready tasks have run.
    Now,
    /// After a pause.
    After(Duration),
    /// Never: the worker leaves the list.
    Done,
}

/// One line of the list of workers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WorkerStatus {
    /// See [`Worker::name`].
    pub name: String,
    /// See [`Worker::state`].
    pub state: String,
    /// Steps that have finished.
    pub steps: u64,
    /// When the next step begins; `None` while one is running or waits for an event.
    pub next_step: Option<Instant>,
    /// Steps that have failed.
    pub failures: u64,
    /// The problem of the last step that failed. It is kept when later ones succeed.
    pub last_problem: Option<String>,
    /// Since when every step has failed; `None` if the last one has succeeded.
    pub failing_since: Option<Instant>,
    /// The time from then until the last failed step. The pause after a step does not count, since nothing has failed in it.
    pub failed_for: Duration,
}

impl WorkerStatus {
    /// Records the end of a step, and returns when the next one is due.
    fn note_step(&mut self, result: StepResult, now: Instant) -> Next {
        self.steps += 1;
        let next = match result {
            Ok(next) => {
                self.failing_since = None;
                next
            }
            Err(problem) => {
                tracing::debug!(worker = self.name, problem = problem.text, "a step has failed");
                self.failed_for = now.saturating_since(*self.failing_since.get_or_insert(now));
                let pause = problem.pause_after(self.failed_for);
                self.failures += 1;
                self.last_problem = Some(problem.text);
                if pause.is_zero() { Next::Now } else { Next::After(pause) }
            }
        };
        self.next_step = if let Next::After(pause) = next { Some(now + pause) } else { None };
        next
    }
}

/// The workers of all reactors of a process. Each task holds its own status, so an aborted worker leaves the list too.
#[derive(Clone, Default)]
pub(crate) struct Workers(Shared<Vec<Weak<Shared<WorkerStatus>>>>);

/// A worker whatever its type, so that the loop around it is compiled once.
pub(crate) trait AnyWorker {
    fn name(&self) -> String;
    fn state(&self) -> String;
    fn step(&mut self) -> LocalBoxFuture<'_, StepResult>;
}

impl<W: Worker> AnyWorker for W {
    fn name(&self) -> String {
        Worker::name(self)
    }

    fn state(&self) -> String {
        Worker::state(self)
    }

    fn step(&mut self) -> LocalBoxFuture<'_, StepResult> {
        crate::tasks::pin_in_place(move || Worker::step(self))
    }
}

impl Workers {
    pub(crate) fn list(&self, is_wanted: fn(&WorkerStatus) -> bool) -> Vec<WorkerStatus> {
        let all = Vec::from_iter(self.0.lock().iter().filter_map(Weak::upgrade));
        all.iter().filter_map(|status| Some(&*status.lock()).filter(|status| is_wanted(status)).cloned()).collect()
    }

    pub(crate) fn run(&self, clock: Clock, mut worker: Box<dyn AnyWorker>) -> impl Future<Output = ()> + use<> {
        let status = Arc::new(Shared::new(WorkerStatus {
            name: worker.name(),
            state: worker.state(),
            ..WorkerStatus::default()
        }));
        let mut all = self.0.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&status));
        async move {
            loop {
                let result = worker.step().await;
                status.lock().state = worker.state();
                let next = status.lock().note_step(result, clock.now());
                match next {
                    Next::Now => crate::tasks::yield_now().await,
                    Next::After(pause) => {
                        clock.sleep(pause).await;
                        status.lock().next_step = None;
                    }
                    Next::Done => return,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Instant, Next, Problem, StepResult, Worker, WorkerStatus};

    struct Script(Vec<Next>);

    impl Worker for Script {
        fn name(&self) -> String {
            "script".into()
        }

        fn state(&self) -> String {
            format!("{} left", self.0.len())
        }

        async fn step(&mut self) -> StepResult {
            Ok(self.0.remove(0))
        }
    }

    #[test]
    fn failures_are_counted_and_lengthen_the_pause_until_a_step_succeeds() {
        let seconds = Duration::from_secs;
        let problem = Problem::new("nothing was sent", "no route", seconds(1));
        let mut status = WorkerStatus::default();
        for (at, pause) in [(0, 1), (5, 1), (100, 10), (3600, 30)] {
            assert_eq!(status.note_step(Err(problem.clone()), Instant(0) + seconds(at)), Next::After(seconds(pause)));
            assert_eq!((status.failing_since, status.failed_for), (Some(Instant(0)), seconds(at)));
        }
        let later = Instant(0) + seconds(4000);
        assert_eq!(status.note_step(Err(problem.clone().without_backoff()), later), Next::After(seconds(1)));
        status.note_step(Ok(Next::Now), later);
        assert_eq!((status.steps, status.failures, status.failing_since), (6, 5, None));
        assert_eq!(status.last_problem.as_deref(), Some("nothing was sent: no route"));
        assert_eq!(status.note_step(Err(problem), later), Next::After(seconds(1)));
    }

    #[test]
    fn worker_is_listed_until_it_is_done_or_aborted() {
        crate::run(|platform| async move {
            let sleeper = platform.spawn_worker(Script(vec![Next::After(Duration::from_secs(3600)), Next::Done]));
            let finisher = platform.spawn_worker(Script(vec![Next::Now, Next::Now, Next::Done]));
            assert_eq!(platform.workers().len(), 2);
            finisher.await.unwrap();
            let [status] = &platform.workers()[..] else { panic!("only the sleeper is left") };
            assert_eq!((status.state.as_str(), status.steps, status.next_step.is_some()), ("1 left", 1, true));
            sleeper.abort();
            assert!(sleeper.await.is_err());
            assert_eq!(platform.workers(), []);
        });
    }
}
