//! The driver's part: it makes the tree before the faults, and checks and empties it after them.

use std::error::Error;
use std::time::Duration;

use client::trees::Result;
use proto::rows::BucketKind;
use proto::tree::change::{Action, Caller, Create, Dentry, SnapshotName};
use proto::tree::query::{AskEntries, Question};
use tree::inode::ROOT;
use tree::mode;
use types::names::BucketName;

use super::actor::FileActor;
use super::racer::Racer;
use super::write_back;
use crate::cluster::Cluster;
use crate::inspect;
use crate::workloads::layers::Layers;
use crate::workloads::real_tree::RealTree;

const LOG: &str = "log";
const SHARED: &str = "shared";
/// Without faults, dead mounts are forgotten and space is freed within this time.
const IDLE_WITHIN_SECONDS: u64 = 90;

/// Makes the bucket, its directories and the log.
pub async fn create(cluster: &Cluster, layers: &Layers) -> std::result::Result<(), Box<dyn Error>> {
    let files = &cluster.files;
    let bucket = layers.objects.create_bucket_of_kind(&BucketName::new("tree")?, "owner", BucketKind::Tree).await?;
    files.bucket.set(bucket.id.0);
    let mount = FileActor::start(cluster, layers).await?.mount;
    let root = Caller::default();
    let new = |name: &str, kind: u32| Create { at: Dentry::new(ROOT, name), mode: kind | 0o777, ..Create::default() };
    for (index, directory) in files.directories.iter().enumerate() {
        directory.inode.set(mount.create(&root, new(&index.to_string(), mode::DIRECTORY)).await?.inode);
    }
    let shared = mount.create(&root, new(SHARED, mode::DIRECTORY)).await?.inode;
    files.shared.borrow_mut().watch(bucket.id, shared);
    files.log.set(mount.create(&root, new(LOG, mode::FILE)).await?.inode);
    if cluster.shape.work.write_back {
        let name = BucketName::new("write-back")?;
        let bucket = layers.objects.create_bucket_of_kind(&name, "owner", BucketKind::Tree).await?;
        files.write_back.borrow_mut().bucket = bucket.id;
    }
    Ok(mount.stop().await?)
}

/// Reads everything through a new mount, then removes it. No row may be left.
pub async fn finish(cluster: &Cluster, layers: &Layers) -> Result<()> {
    if cluster.shape.work.write_back {
        finish_write_back(cluster, layers).await?;
    }
    let actor = FileActor::start(cluster, layers).await?;
    let files = &cluster.files;
    let mount = &actor.mount;
    wait_until_idle(&actor).await?;
    Racer::new(cluster, mount).verify_all().await?;
    actor.fsck().await?;
    for directory in &files.directories {
        actor.verify(directory).await?;
        actor.verify_snapshot(directory).await?;
        let plain = directory.plain.borrow().clone();
        actor.report(mount.wrong_count(directory.inode.get(), &plain).await?);
    }
    actor.report(files.judge_log(&mount.read(&mount.attributes(files.log.get()).await?).await?));
    for name in (0..files.directories.len()).map(|index| index.to_string()).chain([LOG, SHARED].map(str::to_owned)) {
        mount.tree().manage(Action::RemoveAll(Dentry::new(ROOT, name))).await?;
    }
    for snapshot in mount.tree().status().await?.snapshots {
        mount.tree().manage(Action::DeleteSnapshot(SnapshotName { name: snapshot.name })).await?;
    }
    mount.stop().await?;
    wait_until_idle(&actor).await?;
    if let Some(leader) = cluster.leader() {
        actor.report(inspect::tree_leftovers(&leader).pop().or(inspect::references(&leader).pop()));
    }
    Ok(())
}

async fn finish_write_back(cluster: &Cluster, layers: &Layers) -> Result<()> {
    let bucket = cluster.files.write_back.borrow().bucket;
    let actor = FileActor::start_in(cluster, layers, bucket).await?;
    wait_until_idle(&actor).await?;
    write_back::verify_logs(&actor).await?;
    actor.fsck().await?;
    let tree = actor.mount.tree();
    let ask = AskEntries { inode: ROOT, after: 2, max: 1000, with_attributes: false };
    for entry in tree.ask(Question::List(ask)).await?.entries {
        tree.manage(Action::RemoveAll(Dentry::new(ROOT, entry.name))).await?;
    }
    actor.mount.stop().await?;
    wait_until_idle(&actor).await
}

/// Waits until the other mounts are gone and no background work is left.
async fn wait_until_idle(actor: &FileActor<'_>) -> Result<()> {
    let tree = actor.mount.tree();
    for _ in 0..IDLE_WITHIN_SECONDS {
        let is_quiet = actor.cluster.files.directories.iter().all(|directory| actor.is_quiet(directory));
        let status = tree.status().await?;
        let is_alone = status.mounts.iter().all(|session| *session == tree.meta().session());
        if is_quiet && is_alone && status.orphans == 0 && !status.is_freeing && status.requested.is_empty() {
            return Ok(());
        }
        actor.sleep(Duration::from_secs(1)).await;
    }
    actor.report(Some(format!("background work does not end: {:?}", tree.status().await?)));
    Ok(())
}
