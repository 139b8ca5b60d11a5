//! What the two workers of a process share, and how they run their jobs.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use proto::site::query::WorkerState;
use proto::site::rows::SiteRow;
use tokio::sync::Semaphore;
use types::checksum::crc64;
use types::ids::DatasetId;

use super::tracker::{Tracker, Work};
use crate::context::SiteContext;
use crate::error::Result;
use crate::list_period;
use crate::receiving::Receiver;

/// How many jobs of each [`Queue`] run at once.
const PLACES: [usize; 4] = [32, 16, 4, 2];

pub(super) struct Shared {
    pub id: u64,
    pub receiver: Receiver,
    pub tracker: RefCell<Tracker>,
    /// The site's row, as the leader last reported it.
    pub site: RefCell<Option<SiteRow>>,
    /// The workers among which the datasets are divided.
    pub team: RefCell<Vec<u64>>,
    /// The number of datasets in the longer of the two sites' lists, at the last comparison.
    pub dataset_count: Cell<usize>,
    /// The cluster clock, as the leader last reported it.
    pub clock_ms: Cell<u64>,
    /// When the peer last answered.
    pub heard: Cell<Option<Instant>>,
    /// Why it did not answer last time.
    pub link_problem: RefCell<String>,
    places: [Semaphore; PLACES.len()],
}

/// Jobs wait only for those of their own queue, so that long ones hold up no urgent ones.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Queue {
    /// Role changes. They are urgent, because until one is finished the dataset takes writes at neither site, or at
    /// both.
    RoleChanges,
    Diffs,
    FirstCopies,
    Verifications,
}

impl Shared {
    pub fn new(context: &Rc<SiteContext>) -> Shared {
        Shared {
            id: context.platform().random().next_u64(),
            receiver: Receiver::new(context),
            tracker: RefCell::default(),
            site: RefCell::default(),
            team: RefCell::default(),
            dataset_count: Cell::default(),
            clock_ms: Cell::default(),
            heard: Cell::default(),
            link_problem: RefCell::default(),
            places: PLACES.map(Semaphore::new),
        }
    }

    pub fn context(&self) -> &SiteContext {
        &self.receiver.context
    }

    /// Nodes without an address may have no way to the peer, so they work only if no other does. A new leader lists none.
    /// Returns whether the team has changed.
    pub fn follow_team(&self, workers: &[WorkerState]) -> bool {
        let has_address = workers.iter().any(|worker| !worker.address.is_empty());
        let working = workers.iter().filter(|worker| !worker.address.is_empty() || !has_address);
        let team: Vec<u64> = working.map(|worker| worker.id).collect();
        !team.is_empty() && self.team.replace(team) != *self.team.borrow()
    }

    /// Whether this worker has the dataset, by rendezvous hashing. The members of a group go together.
    pub fn has(&self, dataset: DatasetId, group: &str) -> bool {
        let key = if group.is_empty() { dataset } else { DatasetId(crc64(group.as_bytes())) };
        let rank = |worker: &u64| crypto::hash::sha256([key.0, *worker].map(u64::to_be_bytes).as_flattened());
        self.team.borrow().iter().copied().max_by_key(rank) == Some(self.id)
    }

    /// Runs a job in a task, unless the same kind of work is running or paused on one of the datasets. The job returns
    /// the pause before that work may run again.
    pub fn spawn<F>(
        self: &Rc<Shared>,
        datasets: Vec<DatasetId>,
        work: Work,
        queue: Queue,
        job: impl FnOnce(Rc<Shared>) -> F + 'static,
    ) where
        F: Future<Output = Result<Duration>> + 'static,
    {
        if !self.tracker.borrow_mut().begin(&datasets, work, self.context().clock().now()) {
            return;
        }
        let this = Rc::clone(self);
        let running = async move {
            let _place = this.places[queue as usize].acquire().await;
            let result = Box::pin(job(Rc::clone(&this))).await;
            let is_news = this.tracker.borrow_mut().end(&datasets, work, this.context().clock().now(), &result);
            match result {
                Err(error) if is_news => {
                    tracing::warn!(dataset = format!("{:016x}", datasets[0]), %error, "a dataset's mirror is held up")
                }
                Err(error) => {
                    tracing::debug!(dataset = format!("{:016x}", datasets[0]), %error, "a dataset's mirror is held up")
                }
                Ok(_) => {}
            }
        };
        self.context().platform().tasks().spawn(running).detach();
    }

    pub fn is_in_team(&self) -> bool {
        self.team.borrow().contains(&self.id)
    }

    /// See [`list_period::usual`].
    pub fn list_period(&self) -> Duration {
        let dataset_count = self.dataset_count.get();
        let worker_count = self.team.borrow().len();
        let site = self.site.borrow();
        site.as_ref().map_or(Duration::ZERO, |site| list_period::usual(dataset_count, worker_count, &site.settings))
    }

    pub fn hasty_list_period(&self) -> Duration {
        list_period::hasty(self.list_period())
    }
}
