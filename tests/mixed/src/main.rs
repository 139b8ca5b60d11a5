//! `bixi-sim-mixed`: the simulator with the code of the newest release linked in as well. `build.sh` sets up the
//! workspace, in which the crates of both revisions share one `platform`.

use std::rc::Rc;

use metaserver_before::store::StateStore;
use platform::sim::Simulation;
use simulator::layout::{Layout, Node};
use simulator::previous::{Previous, REVISION, Revision, Rows};
use simulator::shape::Shape;
use simulator_before::cluster as before;
use simulator_before::layout::{Layout as LayoutBefore, Node as NodeBefore};

/// The previous revision's code, with its own `Cluster`.
struct Program(Rc<before::Cluster>);

fn node(node: Node) -> NodeBefore {
    match node {
        Node::Meta(index) => NodeBefore::Meta(index),
        Node::Chunk(index) => NodeBefore::Chunk(index),
        Node::Client(index) => NodeBefore::Client(index),
    }
}

/// Converts the shape to the previous revision's type and creates its cluster.
fn program(shape: &Shape, simulation: &Simulation) -> Box<dyn Previous> {
    let mut own = simulator_before::shape::Shape::draw(shape.seed, &[], None, 0);
    own.layout = match shape.layout {
        Layout::Apart => LayoutBefore::Apart,
        Layout::ThreeMachines { disks_each } => LayoutBefore::ThreeMachines { disks_each },
    };
    own.policy = shape.policy;
    (own.level, own.older) = (shape.level, Vec::new());
    (own.partitions, own.cell_size, own.chunk_capacity) = (shape.partitions, shape.cell_size, shape.chunk_capacity);
    (own.slot_size, own.checkpoint_records, own.scrub) = (shape.slot_size, shape.checkpoint_records, shape.scrub);
    (own.segment_size, own.flush_entries, own.keep_entries) =
        (shape.segment_size, shape.flush_entries, shape.keep_entries);
    own.times.disk_silent = shape.times.disk_silent;
    own.times.disk_lost = shape.times.disk_lost;
    own.times.session_silent = shape.times.session_silent;
    own.times.fence_timeout = shape.times.fence_timeout;
    own.times.job_lease = shape.times.job_lease;
    own.rates.lose_zone = shape.rates.lose_zone;
    own.work.clients = shape.work.clients;
    own.reactors = shape.reactors;
    Box::new(Program(Rc::new(before::Cluster::new(own, simulation.clone(), simulator_before::nodes::start))))
}

impl Previous for Program {
    fn boot(&self, of: Node) {
        self.0.boot(node(of));
    }

    fn crash(&self, of: Node) {
        self.0.crash(node(of));
    }

    fn kill(&self, of: Node) {
        self.0.kill(node(of));
    }

    fn excuse(&self, index: usize) {
        self.0.excuse(index);
    }

    fn state(&self, index: usize) -> Option<Rows> {
        let mut rows = Rows::new();
        let read = StateStore::in_memory(self.0.state(index)).scan(&[], None, &mut |key, value| {
            rows.push((key.to_vec(), value.to_vec()));
            true
        });
        read.ok().filter(|()| self.0.has_started(index)).map(|()| rows)
    }

    fn take_state(&self, index: usize, rows: Rows) {
        self.0.has_started_now(index);
        let taken = StateStore::in_memory(self.0.state(index)).replace(&[rows]);
        assert!(taken.is_ok(), "a map takes everything");
    }

    fn violations(&self) -> Vec<String> {
        self.0.violations().iter().map(ToString::to_string).collect()
    }

    fn close(&self) {
        self.0.close();
    }
}

fn main() {
    let revision = Revision { level: proto_before::level::CURRENT, program };
    assert!(REVISION.set(revision).is_ok(), "it is set once");
    simulator::program::main();
}
