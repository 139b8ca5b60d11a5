//! Deposed leaders that still believe they lead.

use std::rc::Rc;
use std::time::Duration;

use super::Faults;
use crate::layout::{METAS, Node};

impl Faults {
    /// The leader cannot reach the other metaservers, while all other links work.
    pub(super) fn split(self: &Rc<Faults>) {
        let Some(leader) = self.cluster.leader() else { return };
        let leader = leader.replica().address().trim_end_matches(":7000").to_owned();
        if self.cluster.draw.chance(0.5) {
            return self.leave_behind(leader);
        }
        self.cluster.fault(
            "leader is cut off from the other metaservers",
            &format!("{leader} is cut off from the other metaservers"),
        );
        self.cut_off(&leader);
        self.later(self.cluster.draw.millis(500, 5000), |this| this.simulation().heal_all());
    }

    /// Cuts a metaserver off from the others.
    fn cut_off(&self, meta: &str) {
        for other in (0..METAS).map(|index| Node::Meta(index).name()).filter(|name| name != meta) {
            self.simulation().partition(meta, &other, true);
        }
    }

    /// Pauses and isolates the leader until another is elected. A new client finds the new leader, while the old
    /// clients do not know of it. Then the old leader resumes, still believing that it leads.
    fn leave_behind(self: &Rc<Faults>, leader: String) {
        let this = self.clone();
        self.spawn(async move {
            this.cluster.fault("leader is left behind", &format!("{leader} is stopped until there is another leader"));
            this.simulation().pause(&leader);
            this.cut_off(&leader);
            // One client may be cut off from all other metaservers, so that its mount asks the old leader to renew its
            // lease.
            let has_loyal_mount = this.cluster.shape.work.files && this.cluster.draw.chance(0.5);
            for other in
                (0..METAS).map(|index| Node::Meta(index).name()).filter(|name| has_loyal_mount && *name != leader)
            {
                this.simulation().partition(&Node::Client(0).name(), &other, true);
            }
            let address = format!("{leader}:7000");
            for _ in 0..40 {
                this.wait(Duration::from_millis(50)).await;
                let now = this.cluster.leader();
                if !this.on.get() || now.is_some_and(|meta| meta.replica().address() != address) {
                    break;
                }
            }
            if this.on.get() {
                this.cluster.boot(Node::Client(this.below(this.cluster.shape.work.clients)));
                this.wait(this.cluster.draw.millis(200, 1200)).await;
            }
            if has_loyal_mount {
                // Waits until the new leader has let the old leases expire, and has made changes.
                this.wait(Duration::from_secs(3)).await;
            }
            this.simulation().resume(&leader);
            this.wait(this.cluster.draw.millis(300, 2000)).await;
            this.simulation().heal_all();
        });
    }
}
