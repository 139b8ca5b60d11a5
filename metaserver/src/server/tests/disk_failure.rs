//! Disks that fall silent: which of them are declared lost.

use proto::members::RemoveDisk;
use proto::meta::{CreateBucket, GrantChunks, LoseDisk, NewBody, PlannedChunk, PutObject};
use proto::operations::Body;
use proto::rows::{DiskState, ExtentRow, RedundancyRow};
use proto::service::code;
use types::redundancy::Redundancy;

use super::{World, grant_of, story};
use crate::server::placement::liveness::Liveness;

impl World {
    pub(super) async fn sealed_on(&self, sequence: u64, disks: &[u64]) -> u64 {
        let redundancy = RedundancyRow::from(Redundancy::Copies(2));
        let grant = GrantChunks { redundancy, ..grant_of(1, disks) };
        let granted = self.command(sequence, Body::GrantChunks(grant)).await.chunks.remove(0);
        for shard in &granted.row.shards {
            self.hold(shard.disk, shard.placement, granted.chunk, 100);
        }
        // The chunk is sealed but not released, so it stays although no object refers to it.
        self.server.parts.sealer.seal_chunk(granted.chunk, false).await.expect("seal");
        granted.chunk
    }

    pub(super) fn is_in(&self, disk: u64) -> bool {
        self.server.context().disks().expect("disks")[&disk].state() == DiskState::In
    }
}

#[test]
fn silent_disks_are_kept_while_something_cannot_be_read_without_them() {
    story(|world| async move {
        for disk in 3..=5 {
            world.silent_disk(disk).await;
        }
        let needs = world.sealed_on(4, &[3, 4]).await;
        let rebuilt = world.sealed_on(5, &[3, 1]).await;
        world.wait(900).await;
        assert_eq!([3, 4, 5].map(|disk| world.is_in(disk)), [true, true, false]);
        let shards = |chunk| world.server.context().chunk(chunk).expect("state").expect("chunk").shards;
        assert!(shards(needs).len() == 2 && shards(needs).iter().all(|shard| !shard.bad));
        assert!(shards(rebuilt).iter().any(|shard| shard.disk == 3 && shard.bad), "it is rebuilt elsewhere");
        // One of the two comes back, and the other is not needed any more.
        world.heard_disk(4).await;
        let own = shards(needs).into_iter().find(|shard| shard.disk == 4).expect("shard");
        world.hold(4, own.placement, needs, 100);
        world.wait(60).await;
        assert_eq!([3, 4].map(|disk| world.is_in(disk)), [false, true]);
        assert!(!shards(needs).is_empty());
    });
}

#[test]
fn failed_disk_is_kept_while_it_alone_can_be_read() {
    story(|world| async move {
        for disk in 3..=5 {
            world.silent_disk(disk).await;
        }
        let needs = world.sealed_on(4, &[3, 4]).await;
        let rebuilt = world.sealed_on(5, &[3, 1]).await;
        // Their flushes have failed.
        for disk in [3, 5] {
            world.reported_disk(disk, true).await;
        }
        world.wait(5).await;
        assert_eq!([3, 5].map(|disk| world.is_in(disk)), [true, false]);
        let shards = |chunk| world.server.context().chunk(chunk).expect("state").expect("chunk").shards;
        assert!(
            shards(needs).iter().any(|shard| shard.disk == 3 && !shard.bad),
            "it is read there, and copied from there"
        );
        assert!(shards(rebuilt).iter().any(|shard| shard.disk == 3 && shard.bad));
        world.heard_disk(4).await;
        let own = shards(needs).into_iter().find(|shard| shard.disk == 4).expect("shard");
        world.hold(4, own.placement, needs, 100);
        world.wait(60).await;
        assert!(!world.is_in(3) && !shards(needs).is_empty());
    });
}

#[test]
fn disk_that_answers_is_kept_while_a_commit_may_name_what_only_it_has() {
    story(|world| async move {
        world.heard_disk(3).await;
        world.wait(1).await;
        let grant = grant_of(1, &[3]);
        let open = world.command(4, Body::GrantChunks(grant)).await.chunks.remove(0);
        // The shard holds data that no object refers to yet.
        world.hold(3, open.row.shards[0].placement, open.chunk, 100);
        let remove = || Body::RemoveDisk(RemoveDisk { disk: 3, lost: true });
        assert_eq!(world.asked(5, remove()).await, Err(code::CONFLICT), "it is open");
        world.server.parts.sealer.seal_chunk(open.chunk, false).await.expect("seal");
        assert_eq!(world.asked(6, remove()).await, Err(code::CONFLICT), "it is sealed, and its writer is not done");
        *world.server.context().liveness.borrow_mut() = Liveness::default();
        assert_eq!(world.asked(7, remove()).await, Err(code::OTHER), "a new leader has not heard that it answers");
        world.wait(2).await;
        world.heard_disk(3).await;
        world.server.parts.sealer.seal_chunk(open.chunk, true).await.expect("release");
        assert_eq!(world.asked(8, remove()).await, Ok(None));
        assert!(!world.is_in(3));
    });
}

#[test]
fn open_chunk_on_lost_disks_is_sealed_empty_unless_an_object_names_it() {
    story(|world| async move {
        for level in 2..=proto::level::EMPTY_SEALS {
            let raise = Body::RaiseLevel(proto::members::RaiseLevel { level });
            assert_eq!(world.server.context().propose_own(raise).await.expect("raised").refusal(), None);
        }
        world.silent_disk(3).await;
        // Its store answers no fence either.
        world.fakes.borrow_mut().remove(&3);
        let grant = GrantChunks {
            session: 1,
            redundancy: Redundancy::Copies(1).into(),
            cell_size: 4096,
            capacity: 1 << 20,
            chunks: vec![PlannedChunk { disks: vec![3] }; 2],
            ..GrantChunks::default()
        };
        let granted = world.command(4, Body::GrantChunks(grant)).await.chunks;
        let unused = granted[0].chunk;
        let named = granted[1].chunk;
        let create = CreateBucket { name: "other".into(), owner: "u".into(), ..CreateBucket::default() };
        let bucket = world.command(5, Body::CreateBucket(create)).await.bucket.expect("a bucket").id;
        let body = NewBody {
            size: 9,
            extents: vec![ExtentRow { logical: 0, chunk: named, offset: 0, len: 9 }],
            ..NewBody::default()
        };
        world.command(6, Body::PutObject(PutObject { bucket, key: "k".into(), body, ..PutObject::default() })).await;
        let sealer = &world.server.parts.sealer;
        assert!(sealer.seal_chunk(unused, true).await.is_err(), "the disk may come back");
        world.command(7, Body::LoseDisk(LoseDisk { disk: 3 })).await;
        sealer.seal_chunk(unused, true).await.expect("seal");
        assert_eq!(world.server.context().chunk(unused).expect("state"), None);
        assert!(sealer.seal_chunk(named, true).await.is_err(), "lost data must not look empty");
    });
}
