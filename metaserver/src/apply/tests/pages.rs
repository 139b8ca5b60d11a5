//! Promises of apply about changes made page by page, and about idle uploads.

use bytes::Bytes;
use proto::level;
use proto::members::RaiseLevel;
use proto::meta::{DropShards, EndSession, ExpireUpload, PurgeSessions, ReleaseChunks};
use proto::outcome::{Counted, MoveStarted, UploadCreated};
use proto::refusal::Refusal;
use types::ids::SessionId;

use super::*;
use crate::apply::sessions::{self, SessionState};

impl World {
    /// Loses a disk with all that it held.
    pub(super) fn lose(&self, disk: u64) {
        assert_eq!(self.bare(Body::LoseDisk(LoseDisk { disk })).refusal(), None);
        while self.drop_shards(disk, 10).read::<Counted>().count > 0 {}
    }

    pub(super) fn drop_shards(&self, disk: u64, most: u32) -> Outcome {
        self.bare(Body::DropShards(DropShards { disk, most, from_chunk: 0 }))
    }

    /// Ends the session that sends commands, and releases its chunks.
    pub(super) fn end_session(&self, chunks: &[u64]) {
        self.bare(Body::EndSession(EndSession { session: self.session }));
        self.bare(Body::ReleaseChunks(ReleaseChunks { chunks: chunks.to_vec() }));
    }

    /// Chunks that are sealed and in use.
    fn sealed_chunks(&mut self, count: usize) -> Vec<u64> {
        let bucket = self.bucket();
        let mut sealed = Vec::new();
        for number in 0..count {
            let chunk = self.chunk();
            self.command(1, Body::PutObject(put(BucketId(bucket.0), &number.to_string(), extents(chunk, 0, 100))));
            let keep = self.row(chunk).expect("chunk").shards.iter().map(|shard| shard.placement).collect();
            let seal = SealChunk { chunk, epoch: 1, len: 100, keep, release: false, ..SealChunk::default() };
            assert_eq!(self.bare(Body::SealChunk(seal)).refusal(), None);
            sealed.push(chunk);
        }
        sealed
    }
}

#[test]
fn chunks_drop_a_lost_disk_by_pages_and_nothing_is_moved_there_meanwhile() {
    let mut world = World::new();
    let chunks = world.sealed_chunks(7);
    assert_eq!(world.drop_shards(2, 3).refusal(), Some(Refusal::Disk), "it is in use");
    let with = |world: &World, disk: u64| {
        let has =
            |chunk: &&u64| world.row(**chunk).is_some_and(|row| row.shards.iter().any(|shard| shard.disk == disk));
        chunks.iter().filter(has).count()
    };
    let shards = vec![ShardRow { index: 1, disk: 3, ..ShardRow::default() }];
    let chunk = chunks[6];
    let moving = world
        .bare(Body::StartMove(StartMove { chunk, shards, target_redundancy: None, compresses: false }))
        .read::<MoveStarted>()
        .id;
    world.bare(Body::LoseDisk(LoseDisk { disk: 3 }));
    let finish = |commit| {
        world
            .bare(Body::FinishMove(FinishMove { chunk, id: moving, commit, frames: None, is_incompressible: false }))
            .refusal()
    };
    assert_eq!(finish(true), Some(Refusal::Chunk), "what it was copied from would go");
    assert_eq!(
        (world.drop_shards(3, 3).read::<Counted>().count, world.drop_shards(3, 3).read::<Counted>().count),
        (1, 0)
    );
    assert_eq!(finish(false), Some(Refusal::Chunk), "the loss has ended the move");

    world.bare(Body::LoseDisk(LoseDisk { disk: 2 }));
    assert_eq!(with(&world, 2), 7);
    assert_eq!(world.drop_shards(2, 3).read::<Counted>().count, 3);
    assert_eq!(with(&world, 2), 4);
    assert_eq!(
        (world.drop_shards(2, 4).read::<Counted>().count, world.drop_shards(2, 4).read::<Counted>().count),
        (4, 0)
    );
    assert_eq!((with(&world, 2), with(&world, 1)), (0, 7));

    // Older replicas know no pages.
    let mut older = World::of_level(level::PAGES - 1);
    let chunk = older.sealed_chunks(1)[0];
    older.bare(Body::LoseDisk(LoseDisk { disk: 2 }));
    assert_eq!(older.row(chunk).map(|row| row.shards.len()), Some(1));
    let mut older = World::of_level(level::PAGES - 1);
    let chunk = older.chunk();
    older.bare(Body::EndSession(EndSession { session: older.session }));
    assert!(older.row(chunk).is_some_and(|row| row.released));
}

#[test]
fn only_chunks_of_ended_sessions_are_released() {
    let mut world = World::new();
    let chunk = world.chunk();
    let is_released = |world: &World| world.row(chunk).is_some_and(|row| row.released);
    world.bare(Body::ReleaseChunks(ReleaseChunks { chunks: vec![chunk, 99] }));
    assert!(!is_released(&world), "its writer lives");
    world.bare(Body::EndSession(EndSession { session: world.session }));
    assert!(!is_released(&world));
    world.end_session(&[chunk]);
    assert!(is_released(&world));
}

#[test]
fn an_ended_session_is_deleted_once_it_holds_no_chunk_and_stays_ended() {
    let mut world = World::new();
    let chunk = world.sealed_chunks(1)[0];
    let rows_after_purge = |world: &World| {
        assert_eq!(world.bare(Body::PurgeSessions(PurgeSessions { nonces: vec![7, 99] })).refusal(), None);
        let count = |table| Txn::new(&world.store).scan_prefix(&[table], usize::MAX).expect("store is sound").len();
        (count(keys::table::SESSION), count(keys::table::OUTCOME))
    };
    assert_eq!(rows_after_purge(&world), (1, 4), "it lives");
    world.bare(Body::EndSession(EndSession { session: world.session }));
    assert_eq!(rows_after_purge(&world), (1, 1), "its chunk is not released");
    world.end_session(&[chunk]);
    assert_eq!(rows_after_purge(&world), (0, 0));

    let state = |session| sessions::state(&Txn::new(&world.store), SessionId(session)).expect("store is sound");
    assert_eq!((state(world.session), state(world.session + 1)), (SessionState::Ended, SessionState::NotRegistered));
    let late = Body::CreateBucket(CreateBucket { name: "late".into(), owner: "u".into(), ..CreateBucket::default() });
    assert_eq!(world.command(1, late).refusal(), Some(Refusal::NoSession));
    let again = world.bare(Body::RegisterSession(RegisterSession {
        name: "t".into(),
        nonce: 7,
        known_level: proto::level::CURRENT,
    }));
    assert_eq!(again.read::<Registered>().id, world.session + 1, "a late registration does not revive it");
}

#[test]
fn an_upload_expires_unless_something_of_it_is_younger() {
    let mut world = World::new();
    let bucket = world.bucket();
    let create = CreateUpload { bucket: bucket.0, key: "up".into(), ..CreateUpload::default() };
    let upload = world.command(1, Body::CreateUpload(create)).read::<UploadCreated>().id;
    let body = NewBody { inline: Bytes::from_static(b"tiny"), size: 4, ..NewBody::default() };
    let part =
        PutPart { bucket: bucket.0, key: "up".into(), upload, number: 1, etag: "e".into(), body, ..PutPart::default() };
    assert_eq!(world.command(1, Body::PutPart(part)).refusal(), None);
    // `World` sends its commands with the time 9.
    let expire = |before_ms| {
        let body = Body::ExpireUpload(ExpireUpload { bucket: bucket.0, key: "up".into(), upload, before_ms });
        world.run(&Command { partition: 1, now_ms: 99, body: Some(body), ..Command::default() }).refusal()
    };
    assert_eq!((expire(9), expire(10), expire(10)), (Some(Refusal::NoUpload), None, Some(Refusal::NoUpload)));
    assert!(Txn::new(&world.store).scan_prefix(&[keys::table::PART], 1).expect("store is sound").is_empty());
}

#[test]
fn the_cluster_knows_when_its_level_rose() {
    let world = World::of_level(level::UPLOADS_EXPIRE - 1);
    let raised = || Txn::new(&world.store).get::<ClusterRow>(&keys::cluster()).expect("sound").map(|row| row.raised_ms);
    assert_eq!(raised(), Some(0));
    world.bare(Body::RaiseLevel(RaiseLevel { level: level::UPLOADS_EXPIRE }));
    assert_eq!(raised(), Some(5));
}
