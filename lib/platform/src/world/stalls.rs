//! Random delays of simulated reactors, drawn from the seed: messages take time, and a reactor may stall while the
//! others keep running.

use std::cell::Cell;
use std::rc::Rc;
use std::task::Poll;

use super::Process;
use crate::join::BoxedTask;
use crate::work::Work;

/// While faults are on, one of this many batches of messages stalls its reactor.
const STALL_ONE_IN: u64 = 1_000;
const STALL_MAX_NS: u64 = 6_000_000_000;

/// The virtual time, in nanoseconds, before which no task of a reactor runs.
pub(crate) type StalledUntil = Rc<Cell<u64>>;

/// Delays a batch of `count` messages by 1 µs to 1 ms. With prices it is charged instead.
pub(crate) async fn delay(process: &Rc<Process>, stall: Option<&StalledUntil>, count: usize) {
    let world = &process.world;
    if world.options.prices.is_some() {
        return world.charge(Work::Message, count as f64);
    }
    if let Some(until) = stall
        && world.faulty(process.host)
        && world.schedule.below(STALL_ONE_IN) == 0
    {
        until.set(world.now() + world.schedule.below(STALL_MAX_NS));
        world.note_coverage(process.host, "reactor stands still");
    }
    process.sleep_ns(1_000 << world.schedule.below(11)).await;
}

/// Wraps a task so that it is not polled during a stall.
pub(crate) fn stallable(mut task: BoxedTask, process: Rc<Process>, until: StalledUntil) -> BoxedTask {
    Box::pin(async move {
        loop {
            let stall = std::future::poll_fn(|context| match until.get().saturating_sub(process.world.now()) {
                0 => task.as_mut().poll(context).map(|()| None),
                left_ns => Poll::Ready(Some(left_ns)),
            });
            let Some(left_ns) = stall.await else { return };
            process.sleep_ns(left_ns).await;
        }
    })
}
