//! The only interface to the machine: clock, randomness, tasks, a thread pool for blocking calls, network, disks.
//!
//! [`run`] gives the real machine (one current_thread tokio runtime and one io_uring on the calling
//! thread); [`sim::Simulation`] gives a simulated one on virtual time, drawn from a seed. Both give the
//! same concrete types, so that no code above needs a type parameter.
//!
//! What it leaves to others: frames and request ids (rpc), formats of files (chunkserver, metaserver).
//!
//! Invariants:
//! - nothing else in the workspace touches clock, randomness, threads, files or sockets;
//! - dropping a future does no IO; what was already handed to a disk may still happen;
//! - memory handed to the kernel lives until the kernel is done with it, whatever is dropped meanwhile.
// The lint directs all other crates to this one.
#![allow(clippy::disallowed_methods)]

pub mod allocator;
pub mod blocking_pool;
pub mod buffer;
pub mod clock;
pub mod connection_limiter;
pub mod disk;
pub mod fair_budget;
pub mod fair_cache;
pub mod fault;
pub mod hardware;
pub mod injected;
mod join;
pub mod lag;
pub mod link_share;
pub mod local_socket;
mod mailbox;
pub mod meter;
pub mod mount;
pub mod net;
pub mod random;
pub mod reactor;
pub mod shared;
pub mod signal;
pub mod sim;
pub mod spans;
pub mod stagger;
pub mod stop;
pub mod tasks;
pub mod text_file;
pub mod thread_priority;
pub mod tls;
pub mod traffic;
pub mod work;
pub mod worker;
mod world;

use std::cell::{Cell, OnceCell};
use std::future::Future;
use std::path::Path;
use std::rc::Rc;
use std::sync::OnceLock;

use blocking_pool::BlockingPool;
use clock::Clock;
use disk::real::Engine;
use disk::uring::Ring;
use disk::{Disk, DiskError};
use injected::{InjectedBug, InjectedBugs};
use meter::Meters;
use net::Net;
use random::Random;
use spans::CallSpans;
use tasks::{TaskHandle, Tasks};
use traffic::Traffic;
use worker::{Worker, WorkerStatus};
use world::Process;

/// A handle on the machine (or on one process of a simulated cluster). Cheap to clone, bound to its thread.
#[derive(Clone)]
pub struct Platform {
    inner: Rc<PlatformParts>,
}

struct PlatformParts {
    clock: Clock,
    random: Random,
    tasks: Tasks,
    /// The latency meters of the process. A reactor shares those of the reactor that started it.
    meters: OnceCell<Meters>,
    is_lag_watched: Cell<bool>,
    call_spans: CallSpans,
    net: Net,
    blocking_pool: BlockingPool,
    hashing_pool: BlockingPool,
    lookup_pool: BlockingPool,
    reactor: OnceCell<reactor::OwnReactor>,
    machine: Machine,
}

enum Machine {
    Real {
        engine: Engine,
        /// Made when the first disk is opened; `None` inside when the kernel refuses.
        ring: OnceCell<Option<Rc<Ring>>>,
    },
    Simulated(Rc<Process>),
}

/// How [`run_with`] sets up the real machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RunOptions {
    /// Which disk engine [`Platform::open_disk`] uses. Default: io_uring if the kernel permits, else plain files.
    pub engine: Engine,
}

impl Platform {
    /// Monotonic time, wall time, sleeping.
    pub fn clock(&self) -> &Clock {
        &self.inner.clock
    }

    /// Random bytes and numbers.
    pub fn random(&self) -> &Random {
        &self.inner.random
    }

    /// Starting tasks on this thread.
    pub fn tasks(&self) -> &Tasks {
        &self.inner.tasks
    }

    /// Runs `worker` step by step until it is done or its task is aborted. The first step begins at once.
    pub fn spawn_worker(&self, worker: impl Worker) -> TaskHandle<()> {
        self.spawn_any_worker(Box::new(worker))
    }

    fn spawn_any_worker(&self, worker: Box<dyn worker::AnyWorker>) -> TaskHandle<()> {
        self.tasks().spawn(self.meters().workers.run(self.clock().clone(), worker))
    }

    /// The workers of this process, in the order in which they were started.
    pub fn workers(&self) -> Vec<WorkerStatus> {
        self.meters().workers.list(|_| true)
    }

    /// The workers of this process whose last step has failed.
    pub fn failing_workers(&self) -> Vec<WorkerStatus> {
        self.meters().workers.list(|status| status.failing_since.is_some())
    }

    /// The latencies of this process.
    pub fn meters(&self) -> &Meters {
        self.inner.meters.get_or_init(Meters::default)
    }

    /// From now on this reactor counts in [`Meters::lag`]. Further calls do nothing.
    pub fn watch_lag(&self) {
        if !self.inner.is_lag_watched.replace(true) {
            self.tasks().spawn(self.meters().lag.watch(self.clock().clone()));
        }
    }

    /// The traffic of the link on which this machine has `local_addr`. `None` for the loopback device, or if it is not known.
    pub async fn traffic(&self, local_addr: &str) -> Option<Traffic> {
        if let Machine::Simulated(process) = &self.inner.machine {
            return process.world.traffic(process.host);
        }
        let local_addr = local_addr.parse().ok()?;
        self.lookup_pool().run(move || Traffic::of_address(local_addr)).await
    }

    /// The internal calls of traced requests.
    pub fn call_spans(&self) -> &CallSpans {
        &self.inner.call_spans
    }

    /// Byte streams between processes.
    pub fn net(&self) -> &Net {
        &self.inner.net
    }

    /// Threads for calls that block.
    pub fn blocking_pool(&self) -> &BlockingPool {
        &self.inner.blocking_pool
    }

    /// Threads for hashing, which must not wait behind calls that block.
    pub fn hashing_pool(&self) -> &BlockingPool {
        &self.inner.hashing_pool
    }

    /// Threads for short reads that wait for a disk. There are many, so that an SSD has several reads in flight.
    pub fn lookup_pool(&self) -> &BlockingPool {
        &self.inner.lookup_pool
    }

    /// The name of this machine and the id of this process, by which other programs tell whether it still runs.
    pub fn host_and_process_id(&self) -> (String, u32) {
        match &self.inner.machine {
            Machine::Real { .. } => (hardware::host_name(), std::process::id()),
            Machine::Simulated(_) => ("simulated".to_owned(), 1),
        }
    }

    /// Opens the directory `path` as a disk and makes it (mode 0700) if absent. Takes no lock: see [`Disk::try_lock`].
    pub fn open_disk(&self, path: &Path) -> Result<Disk, DiskError> {
        match &self.inner.machine {
            Machine::Real { engine, .. } => self.open_real_disk(path, *engine),
            Machine::Simulated(process) => Ok(Disk::new(disk::simulated::open(process, path, Default::default()))),
        }
    }

    /// Opens a directory of the real machine with a chosen engine, for comparing engines.
    pub fn open_real_disk(&self, path: &Path, engine: Engine) -> Result<Disk, DiskError> {
        disk::real::open(path, engine, || self.ring())
    }

    /// Whether the simulation was asked to inject this bug. False on a real machine.
    pub fn injected(&self, bug: InjectedBug) -> bool {
        self.injected_bugs().has(bug)
    }

    /// The bugs that the simulation injects. None on a real machine.
    pub fn injected_bugs(&self) -> InjectedBugs {
        match &self.inner.machine {
            Machine::Real { .. } => InjectedBugs::default(),
            Machine::Simulated(process) => process.world.injected,
        }
    }

    pub fn is_simulated(&self) -> bool {
        matches!(self.inner.machine, Machine::Simulated(_))
    }

    /// In a simulation with prices, keeps the reactor of the running task busy for `count` units of `work`.
    pub fn charge(&self, work: work::Work, count: usize) {
        if let Machine::Simulated(process) = &self.inner.machine {
            process.world.charge(work, count as f64);
        }
    }

    /// In a simulation with prices, gives this reactor only a share of its core, as a control group would.
    pub fn hold_to_share(&self, share: f64) {
        if let (Machine::Simulated(process), Some(core)) = (&self.inner.machine, self.tasks().core()) {
            process.world.cores.set_share(core, share);
        }
    }

    /// Lets the time pass that another thread would need in the metadata's database, which a simulation does not have.
    pub async fn simulate_database_work(&self) {
        if let Machine::Simulated(process) = &self.inner.machine {
            let max_us = process.world.options.database_work_max.as_micros() as u64;
            self.clock().sleep(std::time::Duration::from_micros(self.random().below(max_us))).await;
        }
    }

    /// Whether to corrupt computed parity: a failpoint for tests of real processes, which set `BIXI_TEST_WRONG_PARITY`.
    /// It needs debug assertions, so shipped builds do not have it.
    pub fn errs(&self) -> bool {
        static ERRS: OnceLock<bool> = OnceLock::new();
        let is_asked = || cfg!(debug_assertions) && std::env::var_os("BIXI_TEST_WRONG_PARITY").is_some();
        matches!(self.inner.machine, Machine::Real { .. }) && *ERRS.get_or_init(is_asked)
    }

    /// A coverage mark: something rare and interesting has just happened. A simulation counts it and may stop the
    /// process here; a real machine does nothing.
    pub fn cover(&self, what: &'static str) {
        if let Machine::Simulated(process) = &self.inner.machine {
            process.world.note_coverage(process.host, what);
        }
    }

    /// The ring of this thread; `None` if the kernel refuses io_uring or the machine is simulated.
    fn ring(&self) -> Option<Rc<Ring>> {
        match &self.inner.machine {
            Machine::Real { ring, .. } => ring.get_or_init(Ring::start).clone(),
            Machine::Simulated(_) => None,
        }
    }

    pub(crate) fn simulated(process: Rc<Process>, stall: Option<world::stalls::StalledUntil>) -> Platform {
        let inner = PlatformParts {
            clock: Clock::simulated(process.clone()),
            random: Random::simulated(process.random.clone()),
            tasks: Tasks::simulated(process.clone(), stall),
            meters: OnceCell::new(),
            is_lag_watched: Cell::new(false),
            call_spans: CallSpans::default(),
            net: Net::simulated(process.clone()),
            blocking_pool: BlockingPool::simulated(process.clone()),
            hashing_pool: BlockingPool::simulated(process.clone()),
            lookup_pool: BlockingPool::simulated(process.clone()),
            reactor: OnceCell::new(),
            machine: Machine::Simulated(process),
        };
        Platform { inner: Rc::new(inner) }
    }
}

/// Runs `make`'s future to its end on the real machine: one current_thread runtime, and one io_uring as soon as
/// a disk is opened. Tasks still running then are dropped; disk operations in flight are waited for.
///
/// # Panics
/// If the operating system refuses a runtime (epoll, timers).
pub fn run<F: Future>(make: impl FnOnce(Platform) -> F) -> F::Output {
    run_with(RunOptions::default(), make)
}

/// [`run`] with options.
pub fn run_with<F: Future>(options: RunOptions, make: impl FnOnce(Platform) -> F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .on_thread_park(mailbox::before_park)
        .on_thread_unpark(mailbox::after_unpark)
        .build_local(tokio::runtime::LocalOptions::default())
        .expect("the operating system refuses a runtime");
    let clock = Clock::real();
    let inner = PlatformParts {
        random: Random::real(),
        tasks: Tasks::real(),
        meters: OnceCell::new(),
        is_lag_watched: Cell::new(false),
        call_spans: CallSpans::default(),
        net: Net::real(),
        blocking_pool: BlockingPool::real(blocking_pool::THREADS),
        hashing_pool: BlockingPool::real(blocking_pool::THREADS),
        lookup_pool: BlockingPool::real(blocking_pool::LOOKUP_THREADS),
        reactor: OnceCell::new(),
        machine: Machine::Real { engine: options.engine, ring: OnceCell::new() },
        clock,
    };
    let platform = Platform { inner: Rc::new(inner) };
    runtime.block_on(async move { make(platform).await })
}
