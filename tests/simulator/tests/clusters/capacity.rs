//! More cores and more machines serve more requests to one bucket, if work takes as long as it does on real cores.

use simulator::capacity::{Experiment, Load};

const THREE_NODES: Experiment = Experiment {
    machines: 3,
    cores: 4,
    disks: 4,
    clients: 32,
    replica_percent: 100,
    leader_reads: false,
    counted_ms: 50,
};

/// How many times as many requests `larger` serves.
fn gain(load: Load, smaller: Experiment, larger: Experiment) -> f64 {
    let [low, high] =
        [smaller, larger].map(|experiment| experiment.run(load).expect("no request fails").requests_per_s);
    assert!(low > 0.0);
    println!("{load:?}: {low:.0} and {high:.0} a second");
    high / low
}

#[test]
fn sixteen_reactors_serve_eight_times_the_small_gets_of_one() {
    let alone = Experiment { machines: 1, ..THREE_NODES };
    assert!(gain(Load::Get, Experiment { cores: 1, ..alone }, Experiment { cores: 16, ..alone }) >= 8.0);
}

#[test]
fn sixteen_reactors_on_each_of_three_nodes_serve_eight_times_the_small_gets_of_one() {
    assert!(gain(Load::Get, Experiment { cores: 1, ..THREE_NODES }, Experiment { cores: 16, ..THREE_NODES }) >= 8.0);
}

#[test]
fn three_throttled_replicas_serve_far_more_gets_than_their_leader_alone() {
    let throttled = Experiment { replica_percent: 4, ..THREE_NODES };
    assert!(gain(Load::Get, Experiment { leader_reads: true, ..throttled }, throttled) >= 2.5);
}

#[test]
fn twelve_nodes_take_three_times_the_large_puts_of_three() {
    let three = Experiment { clients: 4, counted_ms: 300, ..THREE_NODES };
    assert!(gain(Load::LargePut, three, Experiment { machines: 12, ..three }) >= 3.0);
}
