//! Power cuts of whole machines, with all processes that run on them.

use std::rc::Rc;

use super::Faults;
use crate::layout::Node;

impl Faults {
    /// Cuts the power of two machines in turn. The second goes while chunks may still have two copies on it.
    pub(super) async fn crash_machines_in_turn(self: &Rc<Faults>) {
        for machine in self.two_machines() {
            if !self.on.get() || self.calm.get() {
                return;
            }
            let away = self.apart.millis(100, 8000);
            self.cluster.fault("power cut of a machine", &format!("power cut of {machine} for {away:?}"));
            for node in self.processes_of(&machine) {
                self.cluster.crash(node);
                self.back_later(node, away);
            }
            self.wait(away + self.apart.millis(0, *self.apart.pick(&[500, 15_000]))).await;
        }
    }

    /// Draws the names of two different machines. The first one has a chunkserver.
    pub(super) fn two_machines(&self) -> [String; 2] {
        let layout = self.cluster.shape.layout;
        let one = layout.machine(Node::Chunk(self.apart.below(self.chunkservers() as u64) as usize));
        let machines = self.cluster.nodes().into_iter().map(|node| layout.machine(node));
        let others: Vec<String> = machines.filter(|machine| *machine != one).collect();
        [one, self.apart.pick(&others).clone()]
    }

    pub(super) fn processes_of(&self, machine: &str) -> Vec<Node> {
        self.cluster.nodes().into_iter().filter(|node| self.cluster.shape.layout.machine(*node) == machine).collect()
    }
}
