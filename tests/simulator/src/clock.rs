//! The virtual time of the simulation that runs on this thread, for lines of a log.

use std::cell::RefCell;

use platform::sim::Simulation;

thread_local! {
    static SHOWN: RefCell<Option<Simulation>> = const { RefCell::new(None) };
}

/// Stamps this thread's log lines with the time of `simulation`.
pub fn show(simulation: &Simulation) {
    SHOWN.with(|shown| *shown.borrow_mut() = Some(simulation.clone()));
}

/// Stops stamping this thread's log lines.
pub fn hide() {
    SHOWN.with(|shown| *shown.borrow_mut() = None);
}

/// Seconds of virtual time, if a simulation runs on this thread.
pub fn seconds() -> Option<f64> {
    SHOWN.with(|shown| shown.borrow().as_ref().map(|simulation| simulation.now().0 as f64 / 1e9))
}
