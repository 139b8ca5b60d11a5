//! One damaged header costs its own record and no other, wherever it lies in its slot. Copies that have rotted at different
//! records then still make a whole one.

use std::ops::Range;

use futures_util::future::join_all;
use platform::Platform;
use proto::disk::store_files::generation_of;
use types::ids::{Epoch, RequestId};

use super::{SingleNode, append, open_with, pattern, simulated, small, target};
use crate::store::{Store, StoreError};

/// Four appends fill a small slot, so that the shard has three slots with several records each.
const APPEND_LEN: usize = 9000;
const APPENDS: usize = 12;
const LEN: usize = APPEND_LEN * APPENDS;
/// Bytes of a header: in its magic number, its placement, its slot's sequence, its checksum and its table.
const SINGLE_BYTES: [&[u64]; 5] = [&[0], &[16], &[56], &[90], &[130]];
/// After this nothing in the header looks like a record of the shard.
const UNRECOGNISABLE: &[u64] = &[0, 16, 56];

#[derive(Clone, Copy, PartialEq, Debug)]
enum History {
    OneByOne,
    /// Later records are written before earlier ones are durable, and so do not show that those were.
    ThreeAtOnce,
    Sealed,
    /// The start reads the first record of every slot.
    SealedWithoutCheckpoint,
}

#[test]
fn damaged_header_costs_only_its_record() {
    for history in [History::OneByOne, History::ThreeAtOnce, History::Sealed, History::SealedWithoutCheckpoint] {
        for bytes in SINGLE_BYTES.into_iter().chain([UNRECOGNISABLE]) {
            // The last three appends have no later one that shows them to be durable.
            for record in 0..APPENDS - 3 {
                simulated(move |sim| check(sim, history, record, bytes));
            }
        }
    }
}

#[test]
fn first_record_that_disagrees_with_the_later_ones_may_have_been_another_shards() {
    for (bytes, is_in_doubt) in [(&[0][..], false), (UNRECOGNISABLE, true)] {
        simulated(move |sim| async move {
            let platform = sim.node();
            let store = open_with(&platform, small()).await;
            append(&platform, &store, 2, 1, 0, b"one").await.expect("append");
            append(&platform, &store, 2, 1, 3, b"two").await.expect("append");
            let (position, _) = store.records(target(2).placement)[0];
            bytes.iter().for_each(|at| sim.rot(position + at));
            sim.crash();
            let store = open_with(&sim.node(), small()).await;
            let known = store.fence(target(2), Epoch(2), RequestId(1)).await.expect("fence");
            let unknown = store.fence(target(3), Epoch(2), RequestId(1)).await.expect("fence");
            assert_eq!((known.len, known.cut, unknown.from_disk), (6, is_in_doubt, is_in_doubt));
        });
    }
}

async fn check(sim: SingleNode, history: History, record: usize, bytes: &[u64]) {
    let platform = sim.node();
    let store = open_with(&platform, small()).await;
    let content = pattern(1, LEN);
    write(&platform, &store, history, &content).await;
    let records = store.records(target(1).placement);
    let ranges: Vec<Range<usize>> =
        (records.iter()).scan(0, |end, (_, len)| Some(std::mem::replace(end, *end + *len as usize)..*end)).collect();
    bytes.iter().for_each(|at| sim.rot(records[record].0 + at));
    // The second start has the checkpoint of the first.
    for start in 0..2 {
        sim.crash();
        if history == History::SealedWithoutCheckpoint {
            let disk = sim.node().open_disk("/d".as_ref()).expect("disk");
            for (name, _) in sim.files().iter().filter(|(name, _)| generation_of(name).is_some()) {
                disk.remove(name).await.expect("it is removed");
            }
            sim.crash();
        }
        let store = open_with(&sim.node(), small()).await;
        let case = format!("{history:?}, bytes {bytes:?} of record {record}, start {start}");
        assert_eq!(store.shard(target(1).placement).map(|state| state.len), Some(LEN as u64), "{case}");
        for (index, range) in ranges.iter().enumerate() {
            match store.read(target(1), range.start as u64, range.len()).await {
                Ok(read) => assert!(index != record && read == content[range.clone()], "{case}: {index}"),
                Err(error) => {
                    assert!(index == record && matches!(error, StoreError::Rot { .. }), "{case}: {index}: {error}")
                }
            }
        }
    }
}

async fn write(platform: &Platform, store: &Store, history: History, content: &[u8]) {
    let appends: Vec<(usize, &[u8])> = content.chunks(APPEND_LEN).enumerate().collect();
    for group in appends.chunks(if history == History::ThreeAtOnce { 3 } else { 1 }) {
        let calls =
            group.iter().map(|(index, bytes)| append(platform, store, 1, 1, (index * APPEND_LEN) as u64, bytes));
        assert!(join_all(calls).await.iter().all(Result::is_ok));
    }
    if matches!(history, History::Sealed | History::SealedWithoutCheckpoint) {
        store.seal(target(1), Epoch(2), LEN as u64, RequestId(1)).await.expect("seal");
    }
}
