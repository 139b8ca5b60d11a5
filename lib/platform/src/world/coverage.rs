//! Counts the coverage marks that a run reaches; traps stop a process at one of them.
//!
//! The code says `platform.cover("...")` where something rare and interesting has just happened. A real machine forgets
//! it at once. In a simulation it is counted, so that a run can report the situations it never reached, and a test or a
//! fault may wait for it there.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use super::host_id::HostId;

#[derive(Default)]
pub(crate) struct Coverage {
    counts: RefCell<BTreeMap<&'static str, u64>>,
    traps: RefCell<Vec<Rc<CoverageState>>>,
}

struct CoverageState {
    host: HostId,
    what: &'static str,
    sprung: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl Coverage {
    /// Counts, and returns whether a trap of the host was waiting there.
    pub(crate) fn note(&self, host: HostId, what: &'static str) -> bool {
        *self.counts.borrow_mut().entry(what).or_default() += 1;
        let found = {
            let mut traps = self.traps.borrow_mut();
            let at = traps.iter().position(|trap| trap.host == host && trap.what == what);
            at.map(|at| traps.swap_remove(at))
        };
        let Some(trap) = found else { return false };
        trap.sprung.set(true);
        if let Some(waker) = trap.waker.borrow_mut().take() {
            waker.wake();
        }
        true
    }

    pub(crate) fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.counts.borrow().clone()
    }

    /// A trap; dropping it takes it away.
    pub(crate) fn set_trap(&self, host: HostId, what: &'static str) -> Trap<'_> {
        let state = Rc::new(CoverageState { host, what, sprung: Cell::new(false), waker: RefCell::default() });
        self.traps.borrow_mut().push(state.clone());
        Trap { coverage: self, state }
    }
}

/// Ready once the process has reached the place.
pub(crate) struct Trap<'a> {
    coverage: &'a Coverage,
    state: Rc<CoverageState>,
}

impl Drop for Trap<'_> {
    fn drop(&mut self) {
        self.coverage.traps.borrow_mut().retain(|known| !Rc::ptr_eq(known, &self.state));
    }
}

impl Future for Trap<'_> {
    type Output = ();
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.state.sprung.get() {
            return Poll::Ready(());
        }
        *self.state.waker.borrow_mut() = Some(cx.waker().clone());
        Poll::Pending
    }
}
