//! Chunks of copies that become stripes.

use proto::outcome::MoveStarted;
use proto::refusal::Refusal;
use proto::rows::Frames;

use super::*;

const STRIPES: Redundancy = Redundancy::Erasure { data: 2, parity: 1 };

impl World {
    /// A sealed chunk of copies with 10,000 bytes that is to become stripes, and its blob's bucket.
    fn copies_to_be_striped(&mut self) -> (u64, u64) {
        let bucket = self.bucket();
        let grant = GrantChunks { target_redundancy: Some(STRIPES.into()), ..grant_of(self.session, &[1, 2]) };
        let chunk = self.command(1, Body::GrantChunks(grant)).chunks[0].chunk;
        let object = Body::PutObject(put(BucketId(bucket.0), "key", extents(chunk, 5000, 5000)));
        assert_eq!(self.command(1, object).refusal(), None);
        let keep = self.row(chunk).expect("chunk").shards.iter().map(|shard| shard.placement).collect();
        self.bare(Body::SealChunk(SealChunk {
            chunk,
            epoch: 1,
            len: 10_000,
            keep,
            release: false,
            ..SealChunk::default()
        }));
        (chunk, bucket.0)
    }

    fn start_transcode(&mut self, chunk: u64, indexes: &[u32]) -> Outcome {
        let target = |index: &u32| ShardRow { index: *index, disk: u64::from(*index) + 1, ..ShardRow::default() };
        let shards = indexes.iter().map(target).collect();
        self.bare(Body::StartMove(StartMove {
            chunk,
            shards,
            target_redundancy: Some(RedundancyRow::from(STRIPES)),
            compresses: false,
        }))
    }

    fn release(&mut self, chunk: u64) {
        let seal = SealChunk { chunk, epoch: 1, len: 10_000, keep: Vec::new(), release: true, ..SealChunk::default() };
        assert_eq!(self.bare(Body::SealChunk(seal)).refusal(), None);
    }
}

#[test]
fn transcode_exchanges_layout_and_shards_at_once_and_extents_stay() {
    let mut world = World::new();
    let (chunk, bucket) = world.copies_to_be_striped();
    assert_eq!(world.start_transcode(chunk, &[0, 1, 2]).refusal(), Some(Refusal::Chunk), "its writer still has it");
    world.release(chunk);
    assert_eq!(world.start_transcode(chunk, &[0, 1]).refusal(), Some(Refusal::Malformed), "all shards are needed");
    assert_eq!(world.start_transcode(chunk, &[0, 2, 1]).refusal(), Some(Refusal::Malformed));
    let started = world.start_transcode(chunk, &[0, 1, 2]);
    assert_eq!(started.refusal(), None);
    let before = world.row(chunk).expect("chunk");
    assert_eq!(before.redundancy.policy(), Some(Redundancy::Copies(2)), "not before the commit");
    let pending = before.pending_move.expect("a move");
    assert_eq!((pending.shards.len(), pending.sealed_len), (3, 8192), "two stripes of two cells");
    world.bare(Body::FinishMove(FinishMove {
        chunk,
        id: started.read::<MoveStarted>().id,
        commit: true,
        frames: None,
        is_incompressible: false,
    }));
    let after = world.row(chunk).expect("chunk");
    assert_eq!((after.redundancy.policy(), after.sealed_len), (Some(STRIPES), 8192));
    assert_eq!((after.shards, after.target_redundancy, after.pending_move), (pending.shards, None, None));
    assert_eq!((after.live_bytes, world.deletes()), (5000, 2), "both copies are deleted");
    assert!(!world.is_listed_as_missing(chunk));
    // Deleting the object releases its extent from the striped chunk, as it would from a chunk of copies.
    let delete =
        DeleteObject { bucket, key: "key".into(), conditions: Conditions::default(), ..DeleteObject::default() };
    world.command(1, Body::DeleteObject(delete));
    assert_eq!((world.row(chunk), world.deletes()), (None, 5));
}

#[test]
fn transcode_that_is_given_up_leaves_the_copies() {
    let mut world = World::new();
    let (chunk, _) = world.copies_to_be_striped();
    world.release(chunk);
    let started = world.start_transcode(chunk, &[0, 1, 2]);
    let abort = FinishMove {
        chunk,
        id: started.read::<MoveStarted>().id,
        commit: false,
        frames: None,
        is_incompressible: false,
    };
    assert_eq!(world.bare(Body::FinishMove(abort)).refusal(), None);
    let row = world.row(chunk).expect("chunk");
    assert_eq!((row.redundancy.policy(), row.sealed_len), (Some(Redundancy::Copies(2)), 10_000));
    assert_eq!((row.shards.len(), row.target_redundancy.is_some(), world.deletes()), (2, true, 3));
    // Losing one of its disks also ends the transcode.
    world.start_transcode(chunk, &[0, 1, 2]);
    world.lose(3);
    assert_eq!(world.row(chunk).expect("chunk").pending_move, None);
}

const FRAMES: Frames = Frames { logical_len: 10_000, stored_len: 3000, frame_size: 4096, table_crc: 7 };

impl World {
    /// Starts a compression, and ends it with this report. Returns the refusal of its start.
    fn compress(&mut self, chunk: u64, report: FinishMove) -> Option<Refusal> {
        let row = self.row(chunk).expect("chunk");
        let target_redundancy = row.redundancy.policy().map(RedundancyRow::from);
        let started =
            self.bare(Body::StartMove(StartMove { chunk, shards: row.shards, target_redundancy, compresses: true }));
        if started.refusal().is_none() {
            self.bare(Body::FinishMove(FinishMove { chunk, id: started.read::<MoveStarted>().id, ..report }));
        }
        started.refusal()
    }
}

#[test]
fn chunk_is_compressed_once_and_a_later_transcode_keeps_its_frames() {
    let mut world = World::new();
    let (chunk, _) = world.copies_to_be_striped();
    let report = |frames| FinishMove { commit: true, frames, ..FinishMove::default() };
    assert_eq!(world.compress(chunk, report(Some(FRAMES))), Some(Refusal::Chunk), "its writer still has it");
    world.release(chunk);
    let plain = world.row(chunk);
    for wrong in [None, Some(Frames { logical_len: 9999, ..FRAMES })] {
        assert_eq!((world.compress(chunk, report(wrong)), world.row(chunk)), (None, plain.clone()));
    }
    assert_eq!(world.compress(chunk, report(Some(FRAMES))), None);
    let row = world.row(chunk).expect("chunk");
    assert_eq!((row.logical_len(), row.sealed_len, row.live_bytes), (10_000, 3000, 5000));
    assert_eq!(
        (row.redundancy.policy(), row.redundancy.for_older_programs().policy()),
        (Some(Redundancy::Copies(2)), None)
    );
    assert_eq!(world.compress(chunk, report(Some(FRAMES))), Some(Refusal::Chunk));
    let id = world.start_transcode(chunk, &[0, 1, 2]).read::<MoveStarted>().id;
    world.bare(Body::FinishMove(FinishMove { chunk, id, ..report(None) }));
    let row = world.row(chunk).expect("chunk");
    assert_eq!((row.frames, row.logical_len(), row.sealed_len), (Some(FRAMES), 10_000, 4096));
    assert_eq!((row.redundancy.policy(), row.redundancy.for_older_programs().policy()), (Some(STRIPES), None));
}

#[test]
fn chunk_that_saves_too_little_is_never_tried_again() {
    let mut world = World::new();
    let (chunk, _) = world.copies_to_be_striped();
    world.release(chunk);
    let report = FinishMove { is_incompressible: true, ..FinishMove::default() };
    assert_eq!([world.compress(chunk, report), world.compress(chunk, report)], [None, Some(Refusal::Chunk)]);
}
