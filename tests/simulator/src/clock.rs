//! The virtual time of the simulation that runs on this thread, for lines of a log.

use std::cell::RefCell;

use platform::sim::Simulation;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

thread_local! {
    static SHOWN: RefCell<Option<Simulation>> = const { RefCell::new(None) };
}

/// Logs to the standard output. Only the first call in a process has an effect.
pub fn start_log(filter: EnvFilter) {
    let format = tracing_subscriber::fmt().with_timer(VirtualTime).with_ansi(false).with_target(false);
    _ = format.with_test_writer().with_env_filter(filter).try_init();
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

struct VirtualTime;

impl FormatTime for VirtualTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> std::fmt::Result {
        match seconds() {
            Some(seconds) => write!(writer, "{seconds:12.6}"),
            None => write!(writer, "{:>12}", "-"),
        }
    }
}
