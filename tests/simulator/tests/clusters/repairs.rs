//! How soon repairs begin, in a cluster without other faults.

use std::time::Duration;

use client::file::dirty::Position;
use proto::chunk::ShardName;
use proto::meta::DiskShards;
use proto::operations::{Body, Command};
use proto::rows::ChunkState;
use proto::tree::change::{Caller, Create, Dentry};
use simulator::inspect;
use tree::inode::ROOT;

/// The time within which a repair must begin. Three such periods are shorter than the lifetime of the repair queue, so
/// the queue's periodic rebuild cannot be what starts the repair in all rounds.
const SOON: Duration = Duration::from_secs(3);

#[test]
fn bad_shard_of_an_open_chunk_is_repaired_right_after_the_seal() {
    crate::files::with_files(Duration::from_secs(120), async |cluster| {
        let mount = crate::files::mount(&cluster).await;
        let leader = cluster.leader().expect("a leader");
        let create = Create { at: Dentry::new(ROOT, "file"), mode: tree::mode::FILE, ..Create::default() };
        let (file, _) = mount.create_and_open(&Caller::default(), create).await.expect("a file");
        for _ in 0..3 {
            file.write_through(Position::End, vec![1; 20_000].into()).await.expect("it is written");
            let mut chunks = inspect::chunks(&leader).into_iter();
            let (chunk, row) =
                chunks.find(|(_, row)| row.state() == ChunkState::Open && row.live_bytes > 0).expect("an open chunk");
            let bad = &row.shards[0];
            let shards = vec![ShardName { placement: bad.placement, chunk, index: bad.index }];
            let mark =
                Command { body: Some(Body::MarkBad(DiskShards { disk: bad.disk, shards })), ..Command::default() };
            leader.replica().propose(&mark).await.expect("it is marked");
            mount.tree().meta().seal(chunk, false).await.expect("it is sealed");

            cluster.simulation.platform().clock().sleep(SOON).await;
            let shards = inspect::chunks(&leader).remove(&chunk).expect("the chunk").shards;
            assert_eq!(shards.iter().filter(|shard| !shard.bad).count(), row.shards.len(), "{shards:?}");
        }
    });
}
