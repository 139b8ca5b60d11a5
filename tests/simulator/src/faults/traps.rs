//! Power cuts at chosen steps of the code, which random ones would rarely hit.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{Either, select};

use super::{Faults, metadata};
use crate::layout::{METAS, Node};

const PATIENCE: Duration = Duration::from_secs(8);

/// The coverage marks between the writes of a store's checkpoint.
const CHECKPOINT_PLACES: [&str; 6] = [
    "store has a further data file",
    "store's journal is ahead of its mark",
    "store's new base is unfinished",
    "store's new base has no journal yet",
    "store's new base is not in force yet",
    "store's old base is not removed yet",
];

impl Faults {
    pub(super) fn meta_trap(self: &Rc<Faults>) {
        let node = Node::Meta(self.below(METAS));
        let place = *self.cluster.draw.pick(&metadata::PLACES);
        self.cut_power_at(node, place, "power cut in a delicate place");
    }

    /// Arranges a power cut during a checkpoint. The trap is set on every chunkserver, because a store seldom writes a
    /// new base.
    pub(super) fn checkpoint_trap(self: &Rc<Faults>) {
        for index in 0..self.chunkservers() {
            let place = *self.apart.pick(&CHECKPOINT_PLACES);
            self.cut_power_at(Node::Chunk(index), place, "power cut in a checkpoint");
        }
    }

    /// Cuts a node's power at a coverage mark, if it gets there soon.
    fn cut_power_at(self: &Rc<Faults>, node: Node, place: &'static str, kind: &'static str) {
        let this = self.clone();
        self.spawn(async move {
            let patience = std::pin::pin!(this.wait(PATIENCE));
            let name = node.name();
            let trap = std::pin::pin!(this.simulation().trap(&name, place));
            if let Either::Right(_) = select(trap, patience).await {
                return;
            }
            if !this.on.get() || this.calm.get() {
                return this.simulation().resume(&name);
            }
            this.cluster.fault(kind, &format!("power cut of {name} at \"{place}\""));
            this.cluster.crash(node);
            this.back_later(node, this.cluster.draw.millis(1, 3000));
        });
    }
}
