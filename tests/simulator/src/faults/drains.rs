//! Disks that are drained, and taken back or removed in the end. Not a fault, but it comes at any
//! time, also while others happen.

use std::rc::Rc;

use proto::members::DrainDisks;
use proto::operations::Body;
use proto::rows::DiskState;
use types::ids::Partition;

use super::Faults;
use crate::inspect;
use crate::layout::Node;

impl Faults {
    /// Drains a disk unless one is being drained already. Some disks are returned to service after a while, and others
    /// stay drained.
    pub(super) fn drain(self: &Rc<Faults>) {
        let Some(leader) = self.cluster.leader() else { return };
        let index = self.below(self.chunkservers());
        let Some(Some(store)) = self.cluster.stores().get(index).cloned() else { return };
        let disks = inspect::disks(&leader);
        if disks.values().any(|row| row.draining && row.state() == DiskState::In) {
            return;
        }
        let own = disks.iter().find(|(_, row)| row.store == store.id().0 && row.state() == DiskState::In);
        let Some((disk, _)) = own else { return };
        self.cluster.fault("disk is drained", &format!("disk {disk} of {} is drained", Node::Chunk(index).name()));
        self.set_draining(*disk, true);
        if self.cluster.draw.chance(0.5) {
            let disk = *disk;
            self.later(self.cluster.draw.millis(500, 15_000), move |this| this.set_draining(disk, false));
        }
    }

    fn set_draining(&self, disk: u64, draining: bool) {
        let meta = self.meta.clone();
        // The drain may be refused, because the disk is lost by now or too few disks would be left.
        self.spawn(async move {
            let body = Body::DrainDisks(DrainDisks { disks: vec![disk], draining });
            drop(meta.command(Partition(0), body).await);
        });
    }
}
