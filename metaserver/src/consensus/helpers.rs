//! Chooses the other reactor to which a replica leaves some work, and does without one that hangs.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use platform::clock::Instant;
use platform::reactor::remote::Remote;
use rpc::peers::Peers;

/// A helper that has not begun a piece of work after this long gets no more until it has. It is well below the election timeout.
const DELAY_MAX: Duration = Duration::from_millis(200);

/// For each number of a helper: when it was given the work that is being watched, and whether that still waits.
#[derive(Default)]
pub(super) struct Helpers(RefCell<BTreeMap<usize, (Instant, Weak<()>)>>);

/// It goes to the helper with the work, and is dropped when that begins.
pub(super) type Waiting = Arc<()>;

impl Helpers {
    /// See [`Peers::helper`]. `None` if the replica has to do the work itself.
    pub(super) fn choose(&self, peers: &Peers, number: usize) -> Option<(Remote<Peers>, Waiting)> {
        let helper = peers.helper(number)?;
        let now = peers.platform().clock().now();
        let waiting = Waiting::default();
        let mut watched = self.0.borrow_mut();
        match watched.get(&number).filter(|(_, earlier)| earlier.strong_count() > 0) {
            Some((given, _)) if now > *given + DELAY_MAX => return None,
            Some(_) => {}
            None => _ = watched.insert(number, (now, Arc::downgrade(&waiting))),
        }
        Some((helper.clone(), waiting))
    }
}

#[cfg(test)]
mod tests {
    use platform::sim::{SimOptions, Simulation};
    use types::ids::ClusterId;

    use super::{DELAY_MAX, Helpers, Peers};

    #[test]
    fn a_helper_that_begins_nothing_is_passed_over_until_it_does() {
        let simulation = Simulation::new(1, SimOptions::default());
        simulation.set_faults(false);
        let platform = simulation.node("host");
        let story = async move {
            let peers = Peers::new(platform.clone(), ClusterId(1), Vec::new());
            let helpers = Helpers::default();
            assert!(helpers.choose(&peers, 0).is_none());
            peers.use_helpers(&[platform.start_reactor("helper").expect("it starts")]).await.expect("it runs");
            let stuck = helpers.choose(&peers, 0).expect("there is one");
            assert!(helpers.choose(&peers, 0).is_some());
            platform.clock().sleep(DELAY_MAX * 2).await;
            assert!(helpers.choose(&peers, 0).is_none());
            drop(stuck);
            assert!(helpers.choose(&peers, 0).is_some());
        };
        simulation.run(story, DELAY_MAX * 10).expect("the story ends");
    }
}
