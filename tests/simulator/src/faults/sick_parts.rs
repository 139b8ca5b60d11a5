//! Disks that are slow or hang, and links that are slow or cut. None of them loses data, so they come at any time.

use std::rc::Rc;
use std::time::Duration;

use platform::fault::DiskFault;

use super::Faults;
use crate::layout::{METAS, Node};
use crate::nodes::{chunk, meta};
use crate::sickness::{hanging_disk, slow_bytes_per_s, slow_disk};

impl Faults {
    pub(super) fn start_sick_parts(self: &Rc<Faults>) {
        let rates = &self.cluster.shape.rates;
        let every = |mean, inject: fn(&Rc<Faults>)| self.every_by(|this| &this.apart, mean, inject);
        every(rates.sick_disk, |this| this.sicken_disk("disk is slow", slow_disk(&this.apart)));
        every(rates.hanging_disk, |this| this.sicken_disk("disk hangs", hanging_disk(&this.apart)));
        every(rates.slow_link, Faults::limit_rate);
        every(rates.cut_link, Faults::cut_link);
    }

    /// Some sicknesses end before they get a verdict, and most after it.
    fn length_of_sickness(&self) -> Duration {
        self.apart.millis(500, 16_000)
    }

    fn sicken_disk(self: &Rc<Faults>, kind: &'static str, fault: DiskFault) {
        let drawn = self.apart.below(self.chunkservers() as u64) as usize;
        let (node, index, dir) = match self.apart.chance(0.2) {
            true => (Node::Meta(drawn % METAS), None, meta::DIR),
            false => (Node::Chunk(drawn), Some(drawn), chunk::DIR),
        };
        let lasts = self.length_of_sickness();
        self.cluster.fault(kind, &format!("disk of {}: {fault:?} for {lasts:?}", node.name()));
        self.simulation().disk_fault(&node.name(), dir, fault);
        self.later(lasts, move |this| this.cure(node, index, dir));
    }

    fn limit_rate(self: &Rc<Faults>) {
        let [one, other] = self.two_machines();
        let rate = slow_bytes_per_s(&self.apart);
        let lasts = self.length_of_sickness();
        if self.apart.chance(0.5) {
            self.cluster.fault("machine is slow", &format!("{one} has {rate} bytes/s for {lasts:?}"));
            self.processes_of(&one).iter().for_each(|node| self.simulation().limit_machine(&node.name(), rate));
        } else {
            self.cluster.fault("link is slow", &format!("{one} has {rate} bytes/s to {other} for {lasts:?}"));
            self.for_each_link(&one, &other, |from, to| self.simulation().limit_link(from, to, rate));
        }
        self.later(lasts, |this| this.simulation().lift_limits());
    }

    fn cut_link(self: &Rc<Faults>) {
        let [one, other] = self.two_machines();
        let lasts = self.length_of_sickness();
        self.cluster.fault("link is cut", &format!("{one} is cut off from {other} for {lasts:?}"));
        self.for_each_link(&one, &other, |from, to| self.simulation().partition(from, to, true));
        self.later(lasts, |this| this.simulation().heal_all());
    }

    /// Calls `change` with the names of each pair of processes of the two machines.
    fn for_each_link(&self, one: &str, other: &str, change: impl Fn(&str, &str)) {
        for from in self.processes_of(one) {
            self.processes_of(other).iter().for_each(|to| change(&from.name(), &to.name()));
        }
    }
}
