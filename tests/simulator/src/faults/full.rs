//! Disks that are full for a while. Writers use other disks or get an error, and everything resumes on its own when
//! there is space again.

use std::rc::Rc;

use platform::fault::DiskFault;

use super::Faults;
use crate::layout::{METAS, Node};
use crate::nodes::{chunk, meta};

/// Space left to a metaserver: so little that it refuses commands that grow its state, but enough for the others.
const META_LEFT: u64 = 20 << 20;

impl Faults {
    /// Fills up one, some or all chunk disks, or fills the disk of a metaserver up to its reserve.
    pub(super) fn fill(self: &Rc<Faults>) {
        let draw = &self.apart;
        let (nodes, dir, left) = if draw.chance(0.25) {
            (vec![Node::Meta(draw.below(METAS as u64) as usize)], meta::DIR, META_LEFT)
        } else {
            let count = *draw.pick(&[1, 1, 2, self.chunkservers()]);
            let first = draw.below(self.chunkservers() as u64) as usize;
            let nodes = (first..first + count).map(|index| Node::Chunk(index % self.chunkservers())).collect();
            // The free space that is left makes the disk full at once, or within the store's reserve, or after a few
            // more slots.
            (nodes, chunk::DIR, *draw.pick(&[0, 0, 200 << 10, 2 << 20]))
        };
        let lasts = draw.millis(500, 8000);
        let names: Vec<String> = nodes.iter().map(|node| node.name()).collect();
        let what = format!("disk of {} has {} KiB left for {lasts:?}", names.join(" "), left >> 10);
        self.cluster.fault("disk is full", &what);
        self.cluster.lacks_room_for(lasts);
        for name in &names {
            self.simulation().disk_fault(name, dir, DiskFault::RoomFor(left));
        }
        self.later(lasts, move |this| {
            for node in nodes {
                let index = if let Node::Chunk(index) = node { Some(index) } else { None };
                this.cure(node, index, dir);
            }
        });
    }
}
