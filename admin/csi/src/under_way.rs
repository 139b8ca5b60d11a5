//! The volumes and snapshots that are being worked on.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Clock;

const REPAIR_PATIENCE: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(20);

/// Cheap to clone.
#[derive(Clone, Default)]
pub struct UnderWay(Rc<RefCell<BTreeMap<String, Cause>>>);

/// A guard that blocks other work on the same volume or snapshot until it is dropped.
pub struct Work(UnderWay, String);

#[derive(PartialEq, Eq)]
enum Cause {
    Call,
    Repair,
}

impl UnderWay {
    /// `None` if another call works on it. The orchestrator knows nothing of the driver's own repairs, so a call waits for those.
    pub async fn begin_call(&self, clock: &Clock, subject: &str) -> Option<Work> {
        let deadline = clock.now() + REPAIR_PATIENCE;
        while self.0.borrow().get(subject) == Some(&Cause::Repair) && clock.now() < deadline {
            clock.sleep(POLL).await;
        }
        self.begin(subject, Cause::Call)
    }

    /// `None` if there is work on it already.
    pub fn begin_repair(&self, subject: &str) -> Option<Work> {
        self.begin(subject, Cause::Repair)
    }

    fn begin(&self, subject: &str, cause: Cause) -> Option<Work> {
        let mut all = self.0.borrow_mut();
        if all.contains_key(subject) {
            return None;
        }
        all.insert(subject.to_owned(), cause);
        Some(Work(self.clone(), subject.to_owned()))
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        self.0.0.borrow_mut().remove(&self.1);
    }
}
