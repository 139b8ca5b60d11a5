//! The links and processors of an ordinary seed's machines, where they have less than the cluster could use at times.

use std::time::Duration;

use platform::sim::{Link, ProcessorQuota, Simulation};

use crate::draw::Draw;
use crate::layout::{Layout, Node};

/// A fifth of a core.
pub const QUOTA_PER_PERIOD: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Default, Debug)]
pub struct Scarcity {
    /// The link of each machine.
    pub link: Option<Link>,
    /// The quota of about half of the processes, for as long as there are faults.
    pub quota: Option<ProcessorQuota>,
}

impl Scarcity {
    pub fn draw(seed: u64) -> Scarcity {
        let draw = Draw::new(seed ^ 0x7363_6172);
        let link = Link { bytes_per_s: *draw.pick(&[1, 2, 5, 12]) * 1_000_000, queue: draw.millis(1, 40) };
        let quota = ProcessorQuota {
            per_period: QUOTA_PER_PERIOD,
            per_poll: Duration::from_micros(draw.between(20, 100)),
            per_byte: Duration::from_nanos(draw.between(5, 100)),
        };
        Scarcity { link: draw.chance(0.3).then_some(link), quota: draw.chance(0.2).then_some(quota) }
    }

    /// Call it before any of the `nodes` runs.
    pub fn apply(self, simulation: &Simulation, seed: u64, layout: Layout, nodes: &[Node]) {
        let draw = Draw::new(seed ^ 0x7175_6f74);
        for node in nodes {
            if let Some(link) = self.link {
                match nodes.iter().find(|first| layout.machine(**first) == layout.machine(*node)) {
                    Some(first) if first != node => simulation.place_beside(&node.name(), &first.name()),
                    _ => simulation.set_link(&node.name(), link),
                }
            }
            if let Some(quota) = self.quota.filter(|_| draw.chance(0.5)) {
                simulation.set_processor_quota(&node.name(), quota);
            }
        }
    }
}
