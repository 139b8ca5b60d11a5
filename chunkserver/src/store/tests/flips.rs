//! Flips one bit in each byte of a small store in turn. The store must never return a wrong byte, silently lose an
//! acknowledged one, or accept an append of a fenced writer. A flip may go unnoticed only in bytes that docs/internals/formats.md
//! calls unreferenced. The data is flipped under both kinds of checkpoint; `journal` flips the bits of base and journal.

use std::collections::BTreeMap;
use std::path::Path;

use platform::Platform;
use platform::fault::DiskFault;
use proto::chunk::Inventory;
use proto::disk::checkpoint::Checkpoint;
use proto::disk::record::{BLOCK, HEADER_LEN, RecordHeader, RecordKind, blocks, payload_start};
use proto::disk::store_files::{CHECKPOINT, DATA};
use proto::level;
use types::ids::{Epoch, PlacementId, RequestId, StoreId};

use super::{append, pattern, simulated, target};
use crate::store::config::StoreConfig;
use crate::store::{Store, StoreError};

const SLOT: u64 = 16 << 10;

async fn open(platform: &Platform, feature_level: u64) -> Store {
    let config = StoreConfig { feature_level, slot_size: SLOT, journal_bytes: 32 << 10, ..super::config() };
    let disk = platform.open_disk(Path::new("/d")).expect("disk");
    Store::open(platform.clone(), disk, StoreId(77), config).await.expect("a store opens, whatever bit is flipped")
}

/// The placements of the test's shards. In order: sealed before the checkpoint, sealed after it, open, deleted, fenced.
const OLD: u64 = 1;
const SEALED: u64 = 2;
const OPEN: u64 = 3;
const DELETED: u64 = 4;
const FENCED: u64 = 5;

/// What was acknowledged, by placement.
type Acked = BTreeMap<u64, Vec<u8>>;

async fn fill(platform: &Platform, store: &Store, placement: u64, lens: &[usize], acked: &mut Acked) {
    let bytes = acked.entry(placement).or_default();
    for len in lens {
        let more = pattern(placement * 100 + bytes.len() as u64, *len);
        append(platform, store, placement, 1, bytes.len() as u64, &more).await.expect("append");
        bytes.extend(more);
    }
}

async fn write_and_delete(platform: &Platform, store: &Store) {
    fill(platform, store, DELETED, &[600], &mut Acked::new()).await;
    store.delete(&[PlacementId(DELETED)]).await.expect("delete");
}

/// Builds a store with every kind of record that a start reads. Returns what it acknowledged.
async fn build(platform: &Platform, feature_level: u64) -> Acked {
    let mut acked = Acked::new();
    let store = open(platform, feature_level).await;
    let has_journal = feature_level >= level::STORE_JOURNAL;
    if has_journal {
        // With a journal, a deletion writes a checkpoint, so do it first. Done later, it would leave the other shards
        // checkpointed, and recovery would not have to find them in the named slots.
        write_and_delete(platform, &store).await;
    }
    for (placement, lens) in [(OLD, &[100usize, 5000][..]), (SEALED, &[7000, 50])] {
        fill(platform, &store, placement, lens, &mut acked).await;
        store.fence(target(placement), Epoch(2), RequestId(1)).await.expect("fence");
        let len = acked[&placement].len() as u64;
        store.seal(target(placement), Epoch(2), len, RequestId(1)).await.expect("seal");
        if placement == OLD && has_journal {
            store.rewrite_base().await.expect("base");
        } else if placement == OLD {
            store.checkpoint().await.expect("checkpoint");
        }
    }
    fill(platform, &store, OPEN, &[3000, 8000], &mut acked).await;
    if !has_journal {
        write_and_delete(platform, &store).await;
    }
    fill(platform, &store, FENCED, &[900], &mut acked).await;
    store.fence(target(FENCED), Epoch(2), RequestId(1)).await.expect("fence");
    acked
}

/// The observable state of an opened store. If it equals that of the undamaged store, the flip went unnoticed.
#[derive(PartialEq, Debug)]
struct Observation {
    inventory: Vec<(u64, u64)>,
    damaged: usize,
    /// Which shards can be read.
    readable: Vec<bool>,
    /// Answers to fences: length, cut, sealed.
    fences: Vec<(u64, bool, bool)>,
}

/// Opens the store, then reads, lists and fences every shard.
///
/// # Panics
/// A promise is broken.
async fn look(platform: &Platform, feature_level: u64, acked: &Acked, what: &str) -> Observation {
    let store = open(platform, feature_level).await;
    let mut readable = Vec::new();
    for (placement, bytes) in acked {
        let read = store.read(target(*placement), 0, bytes.len()).await;
        if let Ok(read) = &read {
            assert!(read[..] == bytes[..], "{what}: shard {placement} gives other bytes");
        }
        readable.push(read.is_ok());
    }
    let page = store.inventory(Inventory { after: 0, upto: u64::MAX, ..Inventory::default() });
    let inventory = page.shards.iter().map(|shard| (shard.name.placement, shard.len)).collect();
    let damaged = store.damaged_count();
    for placement in [OLD, SEALED, FENCED] {
        let zombie = append(platform, &store, placement, 1, acked[&placement].len() as u64, b"too late").await;
        assert!(zombie.is_err(), "{what}: shard {placement} takes an append of a fenced writer");
    }
    let mut fences = Vec::new();
    for (placement, bytes) in acked {
        match store.fence(target(*placement), Epoch(9), RequestId(2)).await {
            Ok(state) => {
                let whole = state.len == bytes.len() as u64;
                assert!(whole || state.cut, "{what}: shard {placement} answers {} as if it were all", state.len);
                fences.push((state.len, state.cut, state.sealed));
            }
            Err(StoreError::Fenced { .. }) => panic!("{what}: an epoch came from nowhere"),
            Err(_) => fences.push((0, true, false)),
        }
    }
    Observation { inventory, damaged, readable, fences }
}

/// Which bytes of the data file are never read: the block before slot 0, blocks without a record, the padding after the
/// payload in a record's last block, header bytes that no checksum covers, and fences and seals that the checkpoint
/// knows of.
async fn unreferenced(store: &Store, len: u64) -> Vec<bool> {
    let bytes = store.0.data.read_at(0, len as usize).await.expect("read");
    let mut free = vec![true; len as usize];
    for start in (0..len as usize).step_by(BLOCK) {
        let Ok(header) = RecordHeader::decode(&bytes[start..start + BLOCK], StoreId(77)) else { continue };
        let payload = header.payload_len as usize;
        if header.placement.0 == OLD && header.kind != RecordKind::Data {
            continue;
        }
        free[start..start + 96].fill(false);
        free[start + HEADER_LEN..start + HEADER_LEN + 8 * blocks(payload)].fill(false);
        let from = start + payload_start(payload);
        free[from..from + payload].fill(false);
    }
    free
}

#[test]
fn every_bit_flip_is_noticed_or_hits_unused_bytes() {
    flip_bits(level::STORE_JOURNAL - 1);
}

#[test]
fn every_bit_flip_in_a_record_is_noticed_by_a_store_with_a_journal() {
    flip_bits(level::STORE_JOURNAL);
}

fn flip_bits(feature_level: u64) {
    let has_journal = feature_level >= level::STORE_JOURNAL;
    let unnoticed = simulated(move |sim| async move {
        let platform = sim.node();
        let acked = build(&platform, feature_level).await;
        sim.crash();
        let image = sim.image();
        let sound = look(&sim.node(), feature_level, &acked, "nothing flipped").await;
        sim.crash();
        sim.restore(&image);
        let free = unreferenced(
            &open(&sim.node(), feature_level).await,
            sim.files().into_iter().find(|(file, _)| file == "data").map_or(0, |(_, len)| len),
        )
        .await;
        sim.crash();
        sim.restore(&image);
        let mut unnoticed: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for (file, len) in sim.files().into_iter().filter(|(file, _)| !has_journal || file == DATA) {
            assert!(len <= 128 << 10, "{file} has {len} bytes");
            for offset in 0..len {
                // In the second run, with a journal, flipping a sample of the unused bytes is enough.
                if has_journal && free[offset as usize] && !offset.is_multiple_of(61) {
                    continue;
                }
                sim.restore(&image);
                let bit = (offset % 8) as u8;
                sim.fault(DiskFault::RotBit { file: file.clone(), offset, bit });
                let what = format!("bit {bit} of byte {offset} of {file}");
                let platform = sim.node();
                if file == CHECKPOINT {
                    // Nothing is lost: recovery reads every slot instead, and writes a new checkpoint.
                    let disk = platform.open_disk(Path::new("/d")).expect("disk");
                    let bytes = disk.read_file(CHECKPOINT).await.expect("read").expect("checkpoint");
                    assert!(Checkpoint::decode_file(&bytes).is_err(), "{what} passes");
                    drop(disk);
                    assert_eq!(look(&platform, feature_level, &acked, &what).await, sound, "{what}");
                    sim.crash();
                    continue;
                }
                let seen = look(&platform, feature_level, &acked, &what).await;
                if seen == sound && !free[offset as usize] {
                    unnoticed.entry(file.clone()).or_default().push(offset);
                }
                sim.crash();
            }
        }
        unnoticed
    });
    for (file, offsets) in &unnoticed {
        let mut ranges: Vec<(u64, u64)> = Vec::new();
        for offset in offsets {
            match ranges.last_mut() {
                Some((_, end)) if *end == *offset => *end += 1,
                _ => ranges.push((*offset, *offset + 1)),
            }
        }
        println!("{file}: {ranges:?}");
    }
    assert!(unnoticed.is_empty());
}
