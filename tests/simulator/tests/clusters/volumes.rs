//! Volumes in a cluster without faults.

use std::time::Duration;

use bytes::Bytes;
use client::volume::{self, AttachOptions, MaintenanceConfig, Snapshot, Volume, VolumeContext};
use node::membership::heartbeat::Heartbeat;
use simulator::layout::{CHUNKS, METAS, Node};
use simulator::nodes::client::layers;
use simulator::shape::Shape;
use types::ids::Partition;
use types::redundancy::Redundancy;

/// Runs `story` with the contexts of two reactors of one server.
fn with_two_reactors(story: impl AsyncFnOnce(VolumeContext, VolumeContext) + 'static) {
    let mut shape = Shape::draw(0, &[], None, 0);
    (shape.level, shape.older) = (proto::level::CURRENT, Vec::new());
    crate::story::run(0, shape, Duration::from_secs(600), async move |cluster| {
        (0..METAS).map(Node::Meta).chain((0..CHUNKS).map(Node::Chunk)).for_each(|node| cluster.boot(node));
        let meta = simulator::founding::found(&cluster).await.expect("a cluster").meta;
        // The reactors of a server have one name and a session each.
        let [one, other] = [0, 1].map(|_| {
            let own = layers(&cluster, meta.platform(), "server", &cluster.row(), 0);
            meta.platform().spawn_worker(Heartbeat::without_disks(own.meta.clone()));
            VolumeContext { meta: own.meta, shards: own.shards, reader: own.reader, owner: "server".to_owned() }
        });
        story(one, other).await;
    });
}

#[test]
fn a_clone_on_another_reactor_does_not_fence_a_parent_whose_checkpoint_is_late() {
    with_two_reactors(async |one, other| {
        let meta = &one.meta;
        volume::create(meta, "parent", 1 << 20, Redundancy::Copies(2), Partition(0), volume::VolumeOptions::default())
            .await
            .expect("a volume");
        let config = MaintenanceConfig { period: Duration::from_secs(20), ..MaintenanceConfig::default() };
        let options = AttachOptions { config, ..AttachOptions::default() };
        let parent = Volume::attach_as(&one, "parent", options).await.expect("it is free");
        parent.write(0, Bytes::from_static(b"before")).await.expect("a write");
        assert!(!parent.take_snapshot("s").await.expect("a snapshot").ready);
        volume::clone(meta, "parent", "s", "clone", 0, None).await.expect("a clone");

        let clone = Volume::attach(&other, "clone", false, None).await.expect("it waits for the checkpoint");

        parent.write(0, Bytes::from_static(b"after!")).await.expect("the parent is still attached");
        assert_eq!(clone.read(0, 6).await.expect("a read"), b"before"[..]);
    });
}

#[test]
fn a_snapshot_is_taken_at_any_moment_of_a_detach() {
    with_two_reactors(async |one, other| {
        let platform = one.meta.platform();
        let clock = one.meta.platform().clock();
        volume::create(&one.meta, "v", 1 << 20, Redundancy::Copies(2), Partition(0), volume::VolumeOptions::default())
            .await
            .expect("a volume");
        // The first round measures a detach, and the others spread their snapshots over that time.
        let mut detach_time = Duration::ZERO;
        for round in 0..40u8 {
            let owner = Volume::attach(&one, "v", false, None).await.expect("it is free");
            owner.write(0, Bytes::from(vec![round])).await.expect("a write");
            let began = clock.now();
            let own_clock = clock.clone();
            let detach = platform.tasks().spawn(async move { owner.detach().await.map(|()| own_clock.now()) });
            clock.sleep(detach_time * u32::from(round) / 40).await;
            let name = format!("s{round}");
            let asked = clock.now();

            volume::take_snapshot(&other, "v", &name).await.expect("a snapshot");

            assert!(clock.now().saturating_since(asked) < Duration::from_secs(4), "it waited for an owner that left");
            let ended = detach.await.expect("the task").expect("detached");
            if round == 0 {
                detach_time = ended.saturating_since(began);
            }
            let snapshot = Snapshot::open(&other, "v", &name).await.expect("it is there");
            assert_eq!(snapshot.read(0, 1).await.expect("a read"), [round][..]);
        }
    });
}
