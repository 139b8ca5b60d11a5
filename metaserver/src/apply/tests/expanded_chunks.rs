//! The chunks that take compressed bytes are marked, from the feature level on that knows the mark.

use proto::level::BOUNDED_DAMAGE;
use proto::meta::{ExtentMove, MoveExtents};
use proto::rows::Frames;

use super::*;

#[test]
fn copy_is_marked_if_it_is_larger_than_its_compressed_source() {
    for (level, live_bytes, is_marked) in
        [(BOUNDED_DAMAGE, 101, true), (BOUNDED_DAMAGE, 100, false), (BOUNDED_DAMAGE - 1, 101, false)]
    {
        let mut world = World::of_level(level);
        let [source, target] = [(); 2].map(|()| world.chunk());
        let frames = Some(Frames { stored_len: 100, ..Frames::default() });
        let mut txn = Txn::new(&world.store);
        txn.put(keys::chunk(ChunkId(source)), &ChunkRow { frames, live_bytes, ..world.row(source).expect("a chunk") });
        world.store.write(&txn.into_batch()).expect("write");
        let extent = |chunk| ExtentRow { logical: 0, chunk, offset: 0, len: 9 };
        let moves = vec![ExtentMove { blob: 1, old: extent(source), new: vec![extent(target)] }];
        assert_eq!(world.command(1, Body::MoveExtents(MoveExtents { chunk: source, moves })).refusal(), None);
        assert_eq!(world.row(target).expect("a chunk").is_expanded, is_marked, "level {level}, {live_bytes} bytes");
    }
}
