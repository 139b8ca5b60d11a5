//! Volumes in a cluster without faults.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::volume::{self, AttachOptions, MaintenanceConfig, Volume, VolumeContext};
use platform::sim::Simulation;
use simulator::cluster::Cluster;
use simulator::nodes::client::{heartbeat, layers};
use simulator::shape::{CHUNKS, METAS, Node, Shape};
use types::ids::Partition;
use types::redundancy::Redundancy;

#[test]
fn a_clone_on_another_reactor_does_not_fence_a_parent_whose_checkpoint_is_late() {
    let mut shape = Shape::draw(0, &[], None, 0);
    (shape.level, shape.older) = (proto::level::CURRENT, Vec::new());
    let simulation = Simulation::new(0, shape.machine.clone());
    simulation.set_faults(false);
    let cluster = Rc::new(Cluster::new(shape, simulation.clone(), simulator::nodes::start));
    let story = async move {
        (0..METAS).map(Node::Meta).chain((0..CHUNKS).map(Node::Chunk)).for_each(|node| cluster.boot(node));
        let meta = simulator::seed::found(&cluster).await.expect("a cluster").meta;
        // The reactors of a server have one name and a session each.
        let [one, other] = [0, 1].map(|_| {
            let own = layers(&cluster, meta.platform(), "server", &cluster.row(), 0);
            meta.platform().tasks().spawn(heartbeat(own.meta.clone())).detach();
            VolumeContext { meta: own.meta, shards: own.shards, reader: own.reader, owner: "server".to_owned() }
        });
        volume::create(&meta, "parent", 1 << 20, Redundancy::Copies(2), Partition(0), None).await.expect("a volume");
        let config = MaintenanceConfig { period: Duration::from_secs(20), ..MaintenanceConfig::default() };
        let options = AttachOptions { force: false, since: None, for_maintenance: false, config };
        let parent = Volume::attach_as(&one, "parent", options).await.expect("it is free");
        parent.write(0, Bytes::from_static(b"before")).await.expect("a write");
        assert!(!parent.take_snapshot("s").await.expect("a snapshot").ready);
        volume::clone(&meta, "parent", "s", "clone", 0, None).await.expect("a clone");

        let clone = Volume::attach(&other, "clone", false, None).await.expect("it waits for the checkpoint");

        parent.write(0, Bytes::from_static(b"after!")).await.expect("the parent is still attached");
        assert_eq!(clone.read(0, 6).await.expect("a read"), b"before"[..]);
        cluster.close();
    };
    simulation.run(story, Duration::from_secs(120)).expect("the story ends");
}
