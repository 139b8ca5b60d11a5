//! Workers: named background loops that an operator can list (`bixi task list`).
//!
//! A worker owns its state and says after each step when the next one is due. The loop, the sleep and the entry in the
//! list are here, once. Loops on the path of requests (accept, flush, Raft) are plain tasks.

use std::cell::RefCell;
use std::future::Future;
use std::rc::{Rc, Weak};
use std::time::Duration;

use crate::clock::{Clock, Instant};

/// Background work that goes step by step; started by [`crate::Platform::spawn_worker`].
pub trait Worker: 'static {
    /// Its name in the list, in lowercase with hyphens: `shard-deletion`.
    fn name(&self) -> String;

    /// A few words for an operator on where the work stands. Asked at the start and after each step.
    fn state(&self) -> String;

    /// Does one bounded piece of work. It may wait for an event first.
    fn step(&mut self) -> impl Future<Output = Next>;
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
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WorkerStatus {
    /// See [`Worker::name`].
    pub name: String,
    /// See [`Worker::state`].
    pub state: String,
    /// Steps that have finished.
    pub steps: u64,
    /// When the next step begins; `None` while one is running or waits for an event.
    pub next_step: Option<Instant>,
}

/// The workers of a process. Each task holds its own status, so an aborted worker leaves the list too.
#[derive(Default)]
pub(crate) struct Workers(RefCell<Vec<Weak<RefCell<WorkerStatus>>>>);

impl Workers {
    pub(crate) fn list(&self) -> Vec<WorkerStatus> {
        self.0.borrow().iter().filter_map(Weak::upgrade).map(|status| status.borrow().clone()).collect()
    }

    pub(crate) fn run<W: Worker>(&self, clock: Clock, mut worker: W) -> impl Future<Output = ()> + use<W> {
        let status = WorkerStatus { name: worker.name(), state: worker.state(), steps: 0, next_step: None };
        let status = Rc::new(RefCell::new(status));
        let mut all = self.0.borrow_mut();
        all.retain(|other| other.strong_count() > 0);
        all.push(Rc::downgrade(&status));
        async move {
            loop {
                let next = worker.step().await;
                status.borrow_mut().steps += 1;
                status.borrow_mut().state = worker.state();
                match next {
                    Next::Now => crate::tasks::yield_now().await,
                    Next::After(pause) => {
                        status.borrow_mut().next_step = Some(clock.now() + pause);
                        clock.sleep(pause).await;
                        status.borrow_mut().next_step = None;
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

    use super::{Next, Worker};

    struct Script(Vec<Next>);

    impl Worker for Script {
        fn name(&self) -> String {
            "script".into()
        }

        fn state(&self) -> String {
            format!("{} left", self.0.len())
        }

        async fn step(&mut self) -> Next {
            self.0.remove(0)
        }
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
