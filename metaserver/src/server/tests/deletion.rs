//! When the shards of a freed chunk are deleted: not before the backup knows of it, and not soon after a recovery.

use proto::backup::{BackupName, BeginBackup, FinishRecovery};
use proto::meta::DeleteObject;
use proto::query::AskBucket;
use proto::{ask, keys};

use super::*;

impl World {
    async fn free_chunk(&self) {
        let bucket = self.ask(ask::Bucket(AskBucket { name: "bucket".into() })).await.bucket.expect("bucket").id;
        self.command(4, Body::DeleteObject(DeleteObject { bucket, key: "k".into(), ..DeleteObject::default() })).await;
    }

    fn held_shards(&self) -> usize {
        self.fakes.borrow().values().map(|fake| fake.held.len()).sum()
    }

    /// Frees the chunk in a state that a recovery has left, with this much of its week to go.
    async fn free_chunk_after_recovery(&self, left: Duration) {
        self.raise_level().await;
        let context = self.server.context();
        let until_ms = context.cluster_clock_ms().await.expect("clock") + left.as_millis() as u64;
        let row = ClusterRow { keeps_shards_until_clock_ms: Some(until_ms), ..context.cluster().expect("cluster") };
        context.replica.store().write(&vec![(keys::cluster(), Some(proto::encode(&row)))]).expect("write");
        self.free_chunk().await;
    }
}

#[test]
fn deletions_wait_an_hour_for_a_backup_that_has_stopped() {
    story(|world| async move {
        world.raise_level().await;
        let name = BackupName { backup: 7, place: "vault".into() };
        world.server.parts.backups.begin(BeginBackup { name }).await.expect("begun");
        world.free_chunk().await;
        world.wait(3590).await;
        assert_eq!(world.held_shards(), 2);
        world.wait(20).await;
        assert_eq!(world.held_shards(), 0);
    });
}

#[test]
fn after_a_recovery_no_shard_is_deleted_until_its_time_is_over() {
    story(|world| async move {
        world.free_chunk_after_recovery(Duration::from_secs(900)).await;
        // Longer than the quarantine of shards that no chunk names.
        world.wait(890).await;
        assert_eq!(world.held_shards(), 2);
        world.wait(20).await;
        assert_eq!(world.held_shards(), 0);
    });
}

#[test]
fn finishing_a_recovery_lets_deletions_go_on() {
    story(|world| async move {
        world.free_chunk_after_recovery(Duration::from_secs(900)).await;
        world.wait(20).await;
        assert_eq!(world.held_shards(), 2);
        world.command(5, Body::FinishRecovery(FinishRecovery {})).await;
        world.wait(2).await;
        assert_eq!(world.held_shards(), 0);
    });
}
