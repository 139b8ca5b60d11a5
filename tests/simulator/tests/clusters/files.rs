//! The mount core in a cluster without faults.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::file::dirty::Position;
use client::file::mount::Mount;
use client::file::read_ahead_budget::ReadAheadBudget;
use client::file::stalls::Stalls;
use client::object::Objects;
use client::trees::{FOR_EVER, TreeClient};
use proto::rows::BucketKind;
use proto::tree::change::{Action, Caller, Create, Dentry, Rename, SetQuota};
use proto::tree::errno::Errno;
use proto::tree::rows::Quota;
use simulator::cluster::Cluster;
use simulator::layout::{CHUNKS, METAS, Node};
use simulator::shape::Shape;
use tree::inode::ROOT;
use types::names::BucketName;

#[test]
fn rename_fails_if_the_buffered_content_was_dropped() {
    with_files(Duration::from_secs(60), async |cluster| {
        let mount = mount(&cluster).await;
        let root = Caller::default();
        let from = Dentry::new(ROOT, "new");
        let to = Dentry::new(ROOT, "final");
        let create = Create { at: from.clone(), mode: tree::mode::FILE, ..Create::default() };
        let (handle, _) = mount.create_and_open(&root, create).await.expect("a file");
        let quota = SetQuota { inode: ROOT, quota: Quota { bytes: 1, inodes: 0 } };
        mount.tree().manage(Action::SetQuota(quota)).await.expect("a quota");
        handle.write(Position::At(0), Bytes::from_static(b"content")).await.expect("it is buffered");
        cluster.simulation.platform().clock().sleep(Duration::from_secs(2)).await;

        assert_eq!(mount.rename(&root, Rename { from, to, ..Rename::default() }).await, Err(Errno::Quota));
        assert_eq!(handle.flush().await, Err(Errno::Quota));
    });
}

#[test]
fn stall_abandons_the_batch_under_way_and_fails_no_later_write() {
    with_files(Duration::from_secs(60), async |cluster| {
        let (tree, objects) = new_tree(&cluster).await;
        let clock = cluster.simulation.platform().clock().clone();
        // The stall detector is created without its worker, so any sleep counts as a stall.
        let stalls = Stalls::new(clock.clone());
        let mount = Mount::start_with_stalls(tree, objects.blobs().clone(), stalls, ReadAheadBudget::of_gateway());
        let mount = mount.await.expect("a mount");
        let create = Create { at: Dentry::new(ROOT, "file"), mode: tree::mode::FILE, ..Create::default() };
        let (handle, _) = mount.create_and_open(&Caller::default(), create).await.expect("a file");
        clock.sleep(Duration::from_secs(2)).await;
        handle.write(Position::At(0), Bytes::from_static(b"old and long")).await.expect("it is buffered");
        clock.sleep(Duration::from_millis(600)).await;

        let new = Bytes::from_static(b"new");
        handle.write_together(&Caller::default(), Position::At(0), new.clone()).await.expect("it is committed");
        assert_eq!(handle.read(0, 100).await, Ok(new));
    });
}

pub(crate) fn with_files(limit: Duration, story: impl AsyncFnOnce(Rc<Cluster>) + 'static) {
    let mut shape = Shape::draw(0, &[], None, 0);
    shape.have_files();
    crate::story::run(0, shape, limit, story);
}

pub(crate) async fn mount(cluster: &Rc<Cluster>) -> Mount {
    let (tree, objects) = new_tree(cluster).await;
    Mount::start(tree, objects.blobs().clone()).await.expect("a mount")
}

async fn new_tree(cluster: &Rc<Cluster>) -> (TreeClient, Objects) {
    (0..METAS).map(Node::Meta).chain((0..CHUNKS).map(Node::Chunk)).for_each(|node| cluster.boot(node));
    let layers = simulator::founding::found(cluster).await.expect("a cluster");
    let name = BucketName::new("tree").expect("a valid name");
    let bucket = layers.objects.create_bucket_of_kind(&name, "owner", BucketKind::Tree).await.expect("a bucket");
    (TreeClient::new(layers.meta, bucket.id, FOR_EVER), layers.objects)
}
