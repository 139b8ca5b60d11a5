//! One long outage, which mounts with write-back must outlast.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::select;

use super::Faults;
use crate::history::write_back::RECORD_QUEUED;
use crate::layout::{METAS, Node};

/// The outage begins when the mount has queued a record, or after this long.
const QUEUE_PATIENCE: Duration = Duration::from_secs(15);
/// The outage is renewed this often, because the end of another fault heals all links.
const RENEWAL_PERIOD: Duration = Duration::from_millis(100);

impl Faults {
    /// Pauses the leader or all metaservers, or cuts a mount off from everything. Returns when that is over.
    pub async fn outage(self: &Rc<Faults>, length: Duration) {
        self.wait(self.cluster.draw.millis(1000, 8000)).await;
        let mount = Node::Client(self.below(self.cluster.shape.work.clients)).name();
        select(pin!(self.simulation().trap(&mount, RECORD_QUEUED)), pin!(self.wait(QUEUE_PATIENCE))).await;
        self.simulation().resume(&mount);
        let leader = self.cluster.leader().map(|meta| meta.replica().address().trim_end_matches(":7000").to_owned());
        let paused: Vec<String> = match self.below(4) {
            0 => leader.into_iter().collect(),
            1 => (0..METAS).map(|index| Node::Meta(index).name()).collect(),
            _ => Vec::new(),
        };
        let mut unreached = Vec::new();
        if paused.is_empty() {
            unreached.extend(self.cluster.nodes().iter().map(|node| node.name()).filter(|name| *name != mount));
            self.cluster.fault("mount has a long outage", &format!("{mount} is cut off for {length:?}"));
        } else {
            self.cluster.fault("leader has a long pause", &format!("{paused:?} are stopped for {length:?}"));
        }
        let end = self.simulation().now() + length;
        // The loss of a disk needs calm, and so ends the outage.
        while self.simulation().now() < end && !self.calm.get() {
            paused.iter().for_each(|name| self.simulation().pause(name));
            unreached.iter().for_each(|name| self.simulation().partition(&mount, name, true));
            self.wait(RENEWAL_PERIOD).await;
        }
        paused.iter().for_each(|name| self.simulation().resume(name));
        self.simulation().heal_all();
    }
}
