//! The cores of a simulation with prices. Each reactor has one, so the one thread of the simulator can stand for hundreds.
//!
//! A core runs its tasks in the order in which they became ready. What a task does happens at once, and the core is then busy for as
//! long as that work has cost. Caches, locks and memory that real cores share are not modelled.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use super::timers::Timers;
use crate::mailbox::Mailbox;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CoreId(usize);

pub(crate) struct Cores<Task> {
    all: RefCell<Vec<Core<Task>>>,
    /// The cores that have ready tasks and are not running one, by the time at which they are free.
    due: RefCell<BinaryHeap<Reverse<(u64, CoreId)>>>,
    running: Cell<Option<CoreId>>,
}

struct Core<Task> {
    ready: VecDeque<Task>,
    busy_until: u64,
    /// The part of a real core that it gets.
    share: f64,
    /// That of its reactor, which reports how busy it has been.
    mailbox: Option<Arc<Mailbox>>,
}

impl<Task> Cores<Task> {
    pub(crate) fn new() -> Cores<Task> {
        Cores { all: RefCell::default(), due: RefCell::default(), running: Cell::default() }
    }

    pub(crate) fn add(&self) -> CoreId {
        let mut all = self.all.borrow_mut();
        all.push(Core { ready: VecDeque::new(), busy_until: 0, share: 1.0, mailbox: None });
        CoreId(all.len() - 1)
    }

    pub(crate) fn report_to(&self, CoreId(index): CoreId, mailbox: Arc<Mailbox>) {
        self.all.borrow_mut()[index].mailbox = Some(mailbox);
    }

    pub(crate) fn set_share(&self, CoreId(index): CoreId, share: f64) {
        self.all.borrow_mut()[index].share = share;
    }

    /// Call it between polls only.
    pub(crate) fn enqueue(&self, id: CoreId, task: Task, now: u64, timers: &mut Timers) {
        let core = &mut self.all.borrow_mut()[id.0];
        core.ready.push_back(task);
        if core.ready.len() == 1 {
            self.make_due(id, core, now, timers);
        }
    }

    /// The next task of a core that is free. Work is charged to that core until [`Cores::end_poll`].
    pub(crate) fn begin_poll(&self, now: u64) -> Option<Task> {
        let mut due = self.due.borrow_mut();
        let Reverse((_, id)) = *due.peek().filter(|Reverse((free_at, _))| *free_at <= now)?;
        due.pop();
        self.running.set(Some(id));
        self.all.borrow_mut()[id.0].ready.pop_front()
    }

    pub(crate) fn end_poll(&self, now: u64, timers: &mut Timers) {
        if let Some(id) = self.running.take()
            && let core = &self.all.borrow()[id.0]
            && !core.ready.is_empty()
        {
            self.make_due(id, core, now, timers);
        }
    }

    pub(crate) fn charge(&self, cost: Duration, now: u64) {
        let Some(id) = self.running.get() else { return };
        let core = &mut self.all.borrow_mut()[id.0];
        let time = cost.div_f64(core.share);
        core.busy_until = core.busy_until.max(now) + time.as_nanos() as u64;
        core.mailbox.as_ref().inspect(|mailbox| mailbox.add_busy_time(time));
    }

    /// The timer wakes nothing. It only keeps the clock from passing that moment.
    fn make_due(&self, id: CoreId, core: &Core<Task>, now: u64, timers: &mut Timers) {
        self.due.borrow_mut().push(Reverse((core.busy_until, id)));
        if core.busy_until > now {
            timers.register(core.busy_until, Waker::noop().clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::Duration;
    use crate::Platform;
    use crate::sim::{SimOptions, Simulation};
    use crate::work::Work;

    const MS: Duration = Duration::from_millis(1);

    /// How long ten tasks of 1 ms take on each of `count` reactors, the first of which gets `share` of a core.
    fn time_of_tasks(count: usize, share: f64) -> Duration {
        let prices = |work| if work == Work::Apply { MS } else { Duration::ZERO };
        let simulation = Simulation::new(1, SimOptions { prices: Some(prices), ..SimOptions::default() });
        let first = simulation.node("host");
        first.hold_to_share(share);
        let reactors: Vec<Platform> =
            (1..count).map(|_| first.start_simulated_reactor()).chain([first.clone()]).collect();
        let story = async move {
            let began = first.clock().now();
            let tasks = reactors.iter().flat_map(|reactor| std::iter::repeat_n(reactor, 10)).map(|reactor| {
                let reactor = reactor.clone();
                reactor.clone().tasks().spawn(async move {
                    reactor.charge(Work::Apply, 1);
                    crate::tasks::yield_now().await;
                })
            });
            join_all(tasks).await;
            first.clock().now().saturating_since(began)
        };
        simulation.run(story, Duration::from_secs(1)).expect("the tasks end")
    }

    #[test]
    fn a_reactor_does_one_thing_at_a_time_at_its_share_and_reactors_work_side_by_side() {
        assert_eq!(time_of_tasks(1, 1.0).as_millis(), 10);
        assert_eq!(time_of_tasks(32, 1.0).as_millis(), 10);
        assert_eq!(time_of_tasks(32, 0.25).as_millis(), 40);
    }
}
