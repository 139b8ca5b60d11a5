//! The blocking thread pool: a few threads for calls that block, such as RocksDB's, and a queue before them.
//!
//! The threads start with the first job and end with the last handle. A simulated pool calls inline. A job once queued
//! runs even if its caller stops waiting.
//!
//! One thread is woken at a time, and it wakes the next if jobs are left when it takes its own. So a burst of short jobs
//! costs the reactor one wake-up, and a job that blocks holds up no other.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use crate::tasks::AbortWhenDropped;
use crate::world::Process;

/// Threads of a platform's pool.
pub(crate) const THREADS: usize = 2;
pub(crate) const LOOKUP_THREADS: usize = 16;

/// A handle on the pool; clones share its threads.
#[derive(Clone)]
pub struct BlockingPool {
    kind: Kind,
}

#[derive(Clone)]
enum Kind {
    Real(Rc<Owner>),
    Simulated(Rc<Process>),
}

/// How long a simulated job takes, in nanoseconds: the minimum, and the most that is added to it at random.
const SIMULATED_NS: (u64, u64) = (10_000, 100_000);

type Job = Box<dyn FnOnce() + Send>;

/// Closes the queue when the last handle goes, which ends the threads.
struct Owner {
    queue: Arc<Queue>,
}

struct Queue {
    state: Mutex<QueueState>,
    changed: Condvar,
    threads_max: usize,
}

struct QueueState {
    jobs: VecDeque<Job>,
    threads: usize,
    idle: usize,
    /// A thread was woken or started, and has not looked at the queue yet.
    is_waking: bool,
    closed: bool,
}

impl BlockingPool {
    pub(crate) fn real(threads_max: usize) -> BlockingPool {
        let state = QueueState { jobs: VecDeque::new(), threads: 0, idle: 0, is_waking: false, closed: false };
        let queue = Arc::new(Queue { state: Mutex::new(state), changed: Condvar::new(), threads_max });
        BlockingPool { kind: Kind::Real(Rc::new(Owner { queue })) }
    }

    pub(crate) fn simulated(process: Rc<Process>) -> BlockingPool {
        BlockingPool { kind: Kind::Simulated(process) }
    }

    /// Runs `job` on a thread of the pool and gives back what it returns. A panic in it aborts the process.
    pub async fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        match &self.kind {
            Kind::Real(owner) => {
                let (answer, wait) = tokio::sync::oneshot::channel();
                owner.queue.push(Box::new(move || {
                    // The caller may have stopped waiting.
                    let _ = answer.send(job());
                }));
                wait.await.expect("a queued job always runs")
            }
            Kind::Simulated(process) => {
                process.check_alive().await;
                let answer = job();
                let more = process.world.disk_random.below(SIMULATED_NS.1);
                process.sleep_ns(SIMULATED_NS.0 + more).await;
                answer
            }
        }
    }

    /// Starts a dedicated thread for a job that runs for as long as something is served. A panic in it aborts the
    /// process.
    ///
    /// # Errors
    /// The system refuses a thread. `Unsupported`: the machine is simulated, where nothing may run beside it.
    pub fn start_thread(&self, name: &str, job: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
        self.start_boxed_thread(name, Box::new(job))
    }

    /// It is not generic, so that the standard library's code for a thread is compiled once.
    fn start_boxed_thread(&self, name: &str, job: Job) -> std::io::Result<()> {
        match &self.kind {
            Kind::Real(_) => {
                let guarded = move || {
                    let bomb = AbortWhenDropped;
                    job();
                    std::mem::forget(bomb);
                };
                std::thread::Builder::new().name(name.to_owned()).spawn(guarded).map(drop)
            }
            Kind::Simulated(_) => Err(std::io::ErrorKind::Unsupported.into()),
        }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.queue.lock().closed = true;
        self.queue.changed.notify_all();
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, QueueState> {
        // Jobs run outside the lock, so a poisoned lock holds no half-made change.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(self: &Arc<Self>, job: Job) {
        let mut state = self.lock();
        state.jobs.push_back(job);
        self.unlock_and_wake(state);
    }

    /// Wakes or starts a thread if jobs wait and none is on its way to them.
    fn unlock_and_wake(self: &Arc<Self>, mut state: MutexGuard<'_, QueueState>) {
        if state.jobs.is_empty() || state.is_waking {
            return;
        }
        if state.idle > 0 {
            state.is_waking = true;
            drop(state);
            self.changed.notify_one();
        } else if state.threads < self.threads_max {
            state.is_waking = true;
            state.threads += 1;
            drop(state);
            let queue = Arc::clone(self);
            std::thread::Builder::new()
                .name("blocking-pool".to_owned())
                .spawn(move || queue.work())
                .expect("the operating system refuses a thread");
        }
    }

    /// A thread's main loop. Jobs queued before the close still run: they may be writes.
    fn work(self: Arc<Self>) {
        let bomb = AbortWhenDropped;
        let mut state = self.lock();
        state.is_waking = false;
        loop {
            if let Some(job) = state.jobs.pop_front() {
                self.unlock_and_wake(state);
                job();
                state = self.lock();
            } else if state.closed {
                break;
            } else {
                state.idle += 1;
                state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
                state.idle -= 1;
                state.is_waking = false;
            }
        }
        std::mem::forget(bomb);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn jobs_run_and_answer() {
        let sum = crate::run(|platform| async move {
            let mut handles = Vec::new();
            for number in 0..100u64 {
                let blocking_pool = platform.blocking_pool().clone();
                handles.push(platform.tasks().spawn(async move { blocking_pool.run(move || number * 2).await }));
            }
            let mut sum = 0;
            for handle in handles {
                sum += handle.await.unwrap();
            }
            sum
        });
        assert_eq!(sum, 9900);
    }

    #[test]
    fn every_thread_takes_a_job_of_a_burst_although_the_first_ones_block() {
        crate::run(|platform| async move {
            // The first round starts the threads, and the others wake them.
            for _ in 0..200 {
                let all_run = std::sync::Arc::new(std::sync::Barrier::new(super::LOOKUP_THREADS));
                let jobs = (0..super::LOOKUP_THREADS).map(|_| {
                    let all_run = all_run.clone();
                    platform.lookup_pool().run(move || all_run.wait().is_leader())
                });
                let all_answer = futures_util::future::join_all(jobs);
                let answers = platform.clock().timeout(std::time::Duration::from_secs(60), all_answer).await;
                assert_eq!(answers.expect("a job got no thread").len(), super::LOOKUP_THREADS);
            }
        });
    }
}
