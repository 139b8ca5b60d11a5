//! Promises of apply about disks that are drained and removed.

use proto::level;
use proto::members::{DrainDisks, RemoveDisk};
use proto::meta::{Conditions, DeleteObject, FinishMove, SealChunk, ShortenChunk, StartMove};
use proto::operations::Body;
use proto::outcome::{Counted, MoveStarted, Registered};
use proto::refusal::Refusal;
use proto::rows::{DiskRow, DiskState, ShardRow};
use types::ids::{BucketId, DiskId};

use super::{Txn, World, extents, grant_of, keys, put};

impl World {
    fn disk(&self, disk: u64) -> DiskRow {
        Txn::new(&self.store).get(&keys::disk(DiskId(disk))).expect("store is sound").expect("disk")
    }

    fn drain(&self, disks: &[u64], draining: bool) -> Option<Refusal> {
        self.bare(Body::DrainDisks(DrainDisks { disks: disks.to_vec(), draining })).refusal()
    }

    fn remove(&self, disk: u64, lost: bool) -> Option<Refusal> {
        let refusal = self.bare(Body::RemoveDisk(RemoveDisk { disk, lost })).refusal();
        while self.drop_shards(disk, 10).read::<Counted>().count > 0 {}
        refusal
    }

    /// Moves the shard of the chunk that lies on a disk to another one.
    fn move_shard(&self, chunk: u64, from: u64, disk: u64) -> Option<Refusal> {
        let row = self.row(chunk).expect("chunk");
        let index = row.shards.iter().find(|shard| shard.disk == from).expect("shard").index;
        let shards = vec![ShardRow { index, disk, ..ShardRow::default() }];
        let started =
            self.bare(Body::StartMove(StartMove { chunk, shards, target_redundancy: None, compresses: false }));
        if started.refusal().is_some() {
            return started.refusal();
        }
        self.bare(Body::FinishMove(FinishMove {
            chunk,
            id: started.read::<MoveStarted>().id,
            commit: true,
            frames: None,
            is_incompressible: false,
        }))
        .refusal()
    }
}

#[test]
fn disk_is_removed_only_when_no_shard_there_is_needed() {
    let mut world = World::new();
    let chunk = world.sealed_chunk();
    assert_eq!(world.remove(9, false), Some(Refusal::NoDisk));
    assert_eq!(world.remove(1, false), Some(Refusal::Disk), "in use");
    assert_eq!(world.drain(&[1], true), None);
    assert_eq!(world.remove(1, false), Some(Refusal::Disk), "not drained yet");
    assert_eq!(world.move_shard(chunk, 1, 3), None);
    assert_eq!(world.remove(1, false), None);
    let row = world.disk(1);
    assert!(row.removed && !row.draining && row.state() == DiskState::Lost);
    assert_eq!(world.deletes(), 0, "nothing there needs deleting any more");
    assert_eq!(world.row(chunk).expect("chunk").shards.len(), 2);
    assert!(!world.is_listed_as_missing(chunk));
}

#[test]
fn open_chunk_and_pending_move_keep_a_disk_and_what_holds_no_bytes_does_not() {
    let mut world = World::new();
    let open = world.chunk();
    let sealed = world.sealed_chunk();
    world.drain(&[1], true);
    assert_eq!(world.remove(1, false), Some(Refusal::Disk), "bytes may be there that nobody has committed yet");
    let keep = world.row(open).expect("chunk").shards.iter().map(|shard| shard.placement).collect();
    world.bare(Body::SealChunk(SealChunk {
        chunk: open,
        epoch: 1,
        len: 0,
        keep,
        release: false,
        ..SealChunk::default()
    }));
    assert_eq!(world.move_shard(sealed, 1, 3), None);
    world.drain(&[1], false);
    let back = vec![ShardRow { index: 0, disk: 1, ..ShardRow::default() }];
    let started = world.bare(Body::StartMove(StartMove {
        chunk: sealed,
        shards: back,
        target_redundancy: None,
        compresses: false,
    }));
    assert_eq!(started.refusal(), None);
    assert_eq!(world.remove(1, false), Some(Refusal::Disk), "a shard is on its way there");
    world.bare(Body::FinishMove(FinishMove {
        chunk: sealed,
        id: started.read::<MoveStarted>().id,
        commit: false,
        frames: None,
        is_incompressible: false,
    }));
    assert_eq!(world.remove(1, false), None);
    assert!(world.row(open).expect("chunk").shards.iter().all(|shard| shard.disk != 1));
}

#[test]
fn disk_that_is_removed_as_lost_has_its_chunks_repaired() {
    let mut world = World::new();
    let chunk = world.sealed_chunk();
    assert_eq!(world.remove(1, true), None);
    assert_eq!(world.row(chunk).expect("chunk").shards.len(), 1);
    assert!(world.is_listed_as_missing(chunk));
    assert!(world.disk(1).removed);
    assert_eq!(world.remove(1, false), None, "said twice");
}

#[test]
fn drained_disk_takes_no_shards_until_it_is_taken_back() {
    let mut world = World::new();
    let chunk = world.sealed_chunk();
    assert_eq!(world.drain(&[3, 9], true), Some(Refusal::NoDisk));
    assert!(!world.disk(3).draining, "all of them or none");
    assert_eq!(world.drain(&[3], true), None);
    assert_eq!(world.move_shard(chunk, 1, 3), Some(Refusal::Disk));
    let grant = grant_of(world.session, &[1, 3]);
    let granted = world.command(1, Body::GrantChunks(grant));
    assert_eq!(granted.refusal(), Some(Refusal::Disk), "the leader had chosen it before");
    assert_eq!(world.drain(&[3], false), None);
    assert_eq!(world.move_shard(chunk, 1, 3), None);
}

#[test]
fn process_that_starts_again_does_not_take_its_disk_back() {
    let mut world = World::new();
    let chunk = world.sealed_chunk();
    world.drain(&[1], true);
    let again = DiskRow { store: 1, node: "n1".into(), path: "/elsewhere".into(), ..DiskRow::default() };
    assert_eq!(world.bare(Body::RegisterDisk(again.clone())).read::<Registered>().id, 1);
    let row = world.disk(1);
    assert!(row.draining && row.path == "/elsewhere");
    world.move_shard(chunk, 1, 3);
    world.remove(1, false);
    assert_eq!(world.bare(Body::RegisterDisk(again.clone())).refusal(), Some(Refusal::Disk));
    // A wiped disk has a new store id and registers as a new disk. The flags that its process sends are ignored.
    let anew = DiskRow { store: 77, draining: true, removed: true, ..again };
    let number = world.bare(Body::RegisterDisk(anew)).read::<Registered>().id;
    assert_eq!(number, 4);
    assert!(!world.disk(4).draining && !world.disk(4).removed);
}

#[test]
fn another_store_at_a_path_does_not_make_the_old_one_lost() {
    for (level, state) in [(level::KEEPS_REPLACED - 1, DiskState::Lost), (level::KEEPS_REPLACED, DiskState::In)] {
        let mut world = World::of_level(level);
        let chunk = world.sealed_chunk();
        let other = DiskRow { store: 99, node: "n1".into(), path: "/d".into(), ..DiskRow::default() };
        assert_eq!(world.bare(Body::RegisterDisk(other)).read::<Registered>().id, 4);
        assert_eq!(world.disk(1).state(), state);
        let holds = world.row(chunk).expect("chunk").shards.iter().any(|shard| shard.disk == 1);
        assert_eq!(holds, state == DiskState::In);
        let again = DiskRow { store: 1, node: "n1".into(), path: "/d".into(), ..DiskRow::default() };
        assert_eq!(world.bare(Body::RegisterDisk(again)).refusal().is_none(), state == DiskState::In);
    }
}

#[test]
fn chunk_that_is_deleted_leaves_its_drained_disk_free() {
    let mut world = World::new();
    let chunk = world.sealed_chunk();
    // The number of the first bucket in partition 1.
    let bucket = 1 << 48 | 1;
    world.drain(&[2], true);
    let delete = DeleteObject { bucket, key: "k".into(), conditions: Conditions::default(), ..DeleteObject::default() };
    assert_eq!(world.command(1, Body::DeleteObject(delete)).refusal(), None);
    assert!(world.row(chunk).is_none());
    assert_eq!(world.remove(2, false), None);
}

#[test]
fn chunk_is_shortened_only_without_a_good_copy_and_never_below_a_commit() {
    let mut world = World::new();
    let bucket = BucketId(world.bucket().0);
    let chunk = world.command(1, Body::GrantChunks(grant_of(world.session, &[1, 2]))).chunks[0].chunk;
    assert_eq!(world.command(1, Body::PutObject(put(bucket, "early", extents(chunk, 0, 4000)))).refusal(), None);
    let shards = world.row(chunk).expect("chunk").shards;
    let keep = vec![shards[0].placement];
    let keep_absent = vec![shards[1].placement];
    world.bare(Body::SealChunk(SealChunk { chunk, epoch: 1, len: 9000, keep, keep_absent, ..SealChunk::default() }));
    let shorten = |world: &World, sealed_len, len| {
        world.bare(Body::ShortenChunk(ShortenChunk { chunk, sealed_len, len })).refusal()
    };
    assert_eq!(shorten(&world, 9000, 6000), Some(Refusal::Chunk), "a good copy has the end");
    assert_eq!(world.remove(shards[0].disk, true), None);
    for (sealed_len, len) in [(9000, 3999), (9000, 9000), (8000, 6000)] {
        assert_eq!(shorten(&world, sealed_len, len), Some(Refusal::Chunk), "from {sealed_len} to {len}");
    }
    assert_eq!(shorten(&world, 9000, 6000), None);
    assert!(world.is_listed_as_missing(chunk));
    assert_eq!(world.command(1, Body::PutObject(put(bucket, "within", extents(chunk, 4000, 2000)))).refusal(), None);
    assert!(world.command(1, Body::PutObject(put(bucket, "beyond", extents(chunk, 6000, 1)))).refusal().is_some());
}
