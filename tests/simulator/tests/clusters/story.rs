//! Runs a scripted story on a cluster that meets no faults but those of the script.

use std::rc::Rc;
use std::time::Duration;

use platform::sim::Simulation;
use simulator::cluster::Cluster;
use simulator::shape::Shape;

/// No node runs yet when `story` begins. `limit` is virtual time.
pub(crate) fn run<T: 'static>(
    seed: u64,
    shape: Shape,
    limit: Duration,
    story: impl AsyncFnOnce(Rc<Cluster>) -> T + 'static,
) -> T {
    let simulation = Simulation::new(seed, shape.machine.clone());
    simulation.set_faults(false);
    let cluster = Rc::new(Cluster::new(shape, simulation.clone(), simulator::nodes::start));
    let outcome = simulation.run(story(cluster.clone()), limit).expect("the story ends");
    cluster.close();
    outcome
}
