//! Tests of how recovery handles torn, corrupt and missing records.

use std::rc::Rc;
use std::time::Duration;

use platform::fault::DiskFault;
use platform::sim::{SimOptions, Simulation};
use proto::chunk::Inventory;
use types::ids::{Epoch, RequestId};

use crate::store::StoreError;
use crate::store::tests::{append, open, pattern, simulated, target};

const SLOT: u64 = 1 << 20;

/// Corrupts byte `at` of every header in one slot of a shard with three, while no checkpoint includes that slot. Returns the
/// shard's reply to a fence afterwards, as (length, cut).
fn fenced_after_rot_in(slot: u64, at: u64) -> (u64, bool) {
    simulated(move |sim| async move {
        let platform = sim.node();
        let store = open(&platform).await;
        for step in 0..10 {
            append(&platform, &store, 1, 1, step * 250_000, &pattern(step, 250_000)).await.expect("append");
        }
        let records = store.records(target(1).placement);
        records.iter().filter(|(position, _)| position / SLOT == slot).for_each(|(position, _)| sim.rot(position + at));
        sim.crash();
        let platform = sim.node();
        let store = open(&platform).await;
        if at < 128 {
            let refused = append(&platform, &store, 1, 1, 2_500_000, b"x").await;
            assert!(refused.is_err(), "a shard that was cut takes nothing before its fence");
        }
        let state = store.fence(target(1), Epoch(2), RequestId(1)).await.expect("fence");
        (state.len, state.cut)
    })
}

#[test]
fn slot_without_a_header_is_rot_if_a_later_slot_vouches_for_it() {
    for (slot, at) in [(0, 9), (0, 20), (0, 60), (1, 9), (1, 60)] {
        assert_eq!(fenced_after_rot_in(slot, at), (2_500_000, true), "rot at {at} of the headers of slot {slot}");
    }
    // A corrupt table or payload below a later record's durable mark does not shorten the shard. The read reports it instead.
    for at in [128 + 5, 4096 + 77] {
        assert_eq!(fenced_after_rot_in(1, at), (2_500_000, false));
    }
}

#[test]
fn shard_whose_last_slot_is_orphaned_is_cut() {
    for at in [9, 20, 60] {
        let (len, cut) = fenced_after_rot_in(2, at);
        assert!(cut && len < 2 * SLOT, "rot at {at} of the last slot's headers: {len}, cut: {cut}");
    }
}

#[test]
fn first_block_of_a_new_slot_costs_only_its_record_whatever_it_reads_as() {
    for slot in 0..3 {
        for harm in 0..3 {
            simulated(move |sim| async move {
                let platform = sim.node();
                let store = open(&platform).await;
                for step in 0..25 {
                    append(&platform, &store, 1, 1, step * 100_000, &pattern(step, 100_000)).await.expect("append");
                }
                let records = store.records(target(1).placement);
                let first_of = |slot| records.iter().find(|(position, _)| position / SLOT == slot).expect("a record").0;
                let file = "data".to_owned();
                let offset = first_of(slot);
                sim.crash();
                sim.fault(match harm {
                    0 => DiskFault::ZeroSector { file, offset },
                    1 => DiskFault::BadSector { file, offset },
                    _ => DiskFault::Misdirect { file, from: first_of((slot + 1) % 3), to: offset },
                });
                let store = open(&sim.node()).await;
                let mut failed_count = 0;
                for step in 0..25 {
                    match store.read(target(1), step * 100_000, 100_000).await {
                        Ok(read) => assert_eq!(read, pattern(step, 100_000)),
                        Err(error) => {
                            assert!(matches!(error, StoreError::Rot { .. }), "slot {slot}, harm {harm}: {error}");
                            failed_count += 1;
                        }
                    }
                }
                assert_eq!(failed_count, 1, "slot {slot}, harm {harm}");
            });
        }
    }
}

#[test]
fn bad_sector_behind_the_last_append_costs_nothing() {
    simulated(|sim| async move {
        let platform = sim.node();
        let store = open(&platform).await;
        append(&platform, &store, 1, 1, 0, &pattern(1, 8192)).await.expect("append");
        let (position, _) = store.records(target(1).placement)[0];
        sim.crash();
        sim.fault(DiskFault::BadSector { file: "data".into(), offset: position + 3 * 4096 });
        let store = open(&sim.node()).await;
        assert_eq!(store.read(target(1), 0, 8192).await.expect("read"), pattern(1, 8192));
        assert_eq!(store.fence(target(1), Epoch(2), RequestId(1)).await.expect("fence").len, 8192);
    });
}

#[test]
fn fence_that_survives_a_power_cut_does_not_vouch_for_appends_that_were_torn_by_it() {
    let mut torn = 0;
    for seed in 0..200 {
        let slow = Duration::from_millis(50);
        let options = SimOptions { disk_flush: (slow, slow), ..SimOptions::default() };
        let simulation = Rc::new(Simulation::new(seed, options));
        simulation.set_faults(false);
        let sim = Rc::clone(&simulation);
        let run = async move {
            let platform = sim.node("n");
            let store = open(&platform).await;
            append(&platform, &store, 1, 1, 0, &pattern(1, 5000)).await.expect("append");
            // Both are written, neither is flushed.
            let more = pattern(2, 20_000);
            let fencing = async {
                platform.clock().sleep(Duration::from_millis(1)).await;
                store.fence(target(1), Epoch(2), RequestId(1)).await
            };
            let writing = futures_util::future::join(append(&platform, &store, 1, 1, 5000, &more), fencing);
            assert!(platform.clock().timeout(Duration::from_millis(20), writing).await.is_err());
            sim.crash("n");
            let platform = sim.node("n");
            let store = open(&platform).await;
            let state = store.fence(target(1), Epoch(3), RequestId(1)).await.expect("fence");
            assert!(state.len >= 5000, "what was acknowledged is there");
            let read = store.read(target(1), 0, state.len as usize).await;
            assert!(read.is_ok(), "seed {seed}: {} bytes are answered, and they cannot be read: {read:?}", state.len);
            state.len == 5000
        };
        torn += u32::from(simulation.run(run, Duration::from_secs(60)).expect("story ends"));
    }
    assert!(torn > 20 && torn < 180, "{torn} of 200 were torn");
}

#[test]
fn damaged_slot_is_reported_once() {
    simulated(|sim| async move {
        let platform = sim.node();
        let store = open(&platform).await;
        append(&platform, &store, 1, 1, 0, &pattern(1, 9000)).await.expect("append");
        sim.rot(4096 + 9);
        sim.crash();
        open(&sim.node()).await;
        sim.crash();
        let platform = sim.node();
        let store = open(&platform).await;
        append(&platform, &store, 2, 1, 0, &pattern(1, 9000)).await.expect("append");
        let state = store.fence(target(2), Epoch(2), RequestId(1)).await.expect("fence");
        assert_eq!((state.len, state.cut), (9000, false), "what came later has lost nothing");
    });
}

#[test]
fn shard_that_may_have_been_lost_is_not_taken_for_an_unwritten_one() {
    simulated(|sim| async move {
        let platform = sim.node();
        let store = open(&platform).await;
        append(&platform, &store, 1, 1, 0, &pattern(1, 9000)).await.expect("append");
        let state = store.fence(target(2), Epoch(2), RequestId(1)).await.expect("fence");
        assert_eq!((state.len, state.cut, state.from_disk), (0, true, false));
        sim.rot(4096 + 9);
        // The second start finds no damage any more.
        for _ in 0..2 {
            sim.crash();
            open(&sim.node()).await;
        }
        sim.crash();
        let store = open(&sim.node()).await;
        let state = store.fence(target(1), Epoch(2), RequestId(1)).await.expect("fence");
        assert_eq!((state.len, state.cut, state.from_disk), (0, true, true));
    });
}

#[test]
fn power_cut_while_a_damaged_slot_is_put_away_loses_nothing_and_says_so() {
    let mut cut_in_the_middle = 0;
    let mut whole = 0;
    for micros in (0..6000).step_by(20) {
        let (in_time, len, cut) = simulated(move |sim| async move {
            let platform = sim.node();
            let store = open(&platform).await;
            for step in 0..2 {
                append(&platform, &store, 1, 1, step * 750_000, &pattern(1, 750_000)).await.expect("append");
            }
            append(&platform, &store, 2, 1, 0, &pattern(2, 9000)).await.expect("append");
            store.fence(target(2), Epoch(2), RequestId(1)).await.expect("fence");
            store.seal(target(2), Epoch(2), 9000, RequestId(1)).await.expect("seal");
            // The second slot of the first shard.
            sim.rot(SLOT + 9);
            sim.crash();
            let platform = sim.node();
            let in_time = platform.clock().timeout(Duration::from_micros(micros), open(&platform)).await.is_ok();
            sim.crash();
            let store = open(&sim.node()).await;
            let read = store.read(target(2), 0, 9000).await.expect("sealed bytes");
            assert_eq!(&read[..], &pattern(2, 9000)[..]);
            let state = store.fence(target(1), Epoch(2), RequestId(1)).await.expect("fence");
            (in_time, state.len, state.cut)
        });
        assert!(cut, "{len} bytes are answered as if they were all, after {micros} us");
        *(if in_time { &mut whole } else { &mut cut_in_the_middle }) += 1;
    }
    assert!(cut_in_the_middle > 10 && whole > 10, "{cut_in_the_middle} cut, {whole} whole");
}

#[test]
fn cut_is_remembered_over_restarts_until_the_fence() {
    simulated(|sim| async move {
        let platform = sim.node();
        let store = open(&platform).await;
        append(&platform, &store, 1, 1, 0, &pattern(1, 9000)).await.expect("append");
        // Damages the checksum table of the only record; the fields that identify it stay valid.
        sim.rot(4096 + 128 + 3);
        for _ in 0..3 {
            sim.crash();
            let platform = sim.node();
            let store = open(&platform).await;
            let refused = append(&platform, &store, 1, 1, 0, b"x").await;
            assert!(matches!(refused, Err(StoreError::Broken)), "{refused:?}");
        }
        let store = open(&sim.node()).await;
        let state = store.fence(target(1), Epoch(2), RequestId(1)).await.expect("fence");
        assert_eq!((state.len, state.cut), (0, true));
    });
}

#[test]
fn fence_after_a_failed_first_write_of_a_slot_survives() {
    // With 0 bytes the first write of the shard fails, with more that of its second slot.
    for filled in [0, 1_000_000u64] {
        simulated(move |sim| async move {
            let platform = sim.node();
            let store = open(&platform).await;
            if filled > 0 {
                append(&platform, &store, 1, 1, 0, &pattern(1, filled as usize)).await.expect("append");
            }
            sim.fault(DiskFault::WriteFails);
            append(&platform, &store, 1, 1, filled, &pattern(2, 500_000)).await.expect_err("the disk fails");
            sim.fault(DiskFault::Healthy);
            let state = store.fence(target(1), Epoch(2), RequestId(1)).await.expect("fence");
            assert_eq!(state.len, filled);
            sim.crash();
            let platform = sim.node();
            let store = open(&platform).await;
            let refused = append(&platform, &store, 1, 1, filled, b"x").await;
            assert!(matches!(refused, Err(StoreError::Fenced { stored: Epoch(2) })), "{refused:?}");
            append(&platform, &store, 1, 2, filled, b"more").await.expect("the new epoch writes");
            if filled > 0 {
                let bytes = store.read(target(1), 0, filled as usize).await.expect("read");
                assert_eq!(&bytes[..], &pattern(1, filled as usize)[..]);
            }
        });
    }
}

#[test]
fn abandoned_slot_of_a_checkpoint_gives_way_to_the_later_one() {
    simulated(|sim| async move {
        let platform = sim.node();
        let store = open(&platform).await;
        // Fills slot 0.
        append(&platform, &store, 1, 1, 0, &pattern(1, 1_040_000)).await.expect("append");
        sim.fault(DiskFault::WriteFails);
        sim.fault(DiskFault::SlowBy(1000));
        let writer = store.clone();
        let machine = platform.clone();
        let second = platform.tasks().spawn(async move { append(&machine, &writer, 1, 1, 1_040_000, b"second").await });
        while store.0.writing.get() == 0 {
            platform::tasks::yield_now().await;
        }
        sim.fault(DiskFault::Healthy);
        // This checkpoint lists slot 1, which holds nothing durable and never will.
        store.checkpoint().await.expect("checkpoint");
        second.await.expect("task").expect_err("the disk failed");
        store.fence(target(1), Epoch(2), RequestId(1)).await.expect("fence");
        sim.crash();
        let platform = sim.node();
        let store = open(&platform).await;
        let refused = append(&platform, &store, 1, 1, 1_040_000, b"x").await;
        assert!(matches!(refused, Err(StoreError::Fenced { stored: Epoch(2) })), "{refused:?}");
        assert_eq!(store.read(target(1), 0, 1_040_000).await.expect("read").len(), 1_040_000);
    });
}

#[test]
fn rotten_record_of_a_tail_is_reported_at_the_start() {
    simulated(|sim| async move {
        let platform = sim.node();
        let store = open(&platform).await;
        for step in 0..3 {
            append(&platform, &store, 1, 1, step * 9000, &pattern(step, 9000)).await.expect("append");
        }
        // The header of the second record: the third one says that it was durable.
        sim.rot(4096 + 4 * 4096 + 9);
        sim.crash();
        let store = open(&sim.node()).await;
        let damaged = store.inventory(Inventory { after: 0, upto: 0, ..Inventory::default() }).damaged;
        assert_eq!(damaged.iter().map(|name| name.placement).collect::<Vec<_>>(), [1]);
        let state = store.fence(target(1), Epoch(2), RequestId(1)).await.expect("fence");
        assert_eq!((state.len, state.cut), (27_000, false));
        assert!(matches!(store.read(target(1), 9000, 10).await, Err(StoreError::Rot { .. })));
    });
}

#[test]
fn rot_in_the_last_record_costs_only_its_block() {
    const BLOCKS: u64 = 5;
    for rotten in 0..BLOCKS {
        simulated(move |sim| async move {
            let platform = sim.node();
            let store = open(&platform).await;
            let bytes = pattern(1, (1 + BLOCKS as usize) * 4096);
            append(&platform, &store, 1, 1, 0, &bytes[..4096]).await.expect("append");
            append(&platform, &store, 1, 1, 4096, &bytes[4096..]).await.expect("append");
            let (position, _) = store.records(target(1).placement)[1];
            sim.rot(position + (1 + rotten) * 4096 + 7);
            // The later starts find the cut in the checkpoint and in the fence.
            for epoch in 2..5 {
                sim.crash();
                let store = open(&sim.node()).await;
                for block in 0..BLOCKS {
                    let start = (1 + block as usize) * 4096;
                    match store.read(target(1), start as u64, 4096).await {
                        Ok(read) => assert!(block != rotten && read == bytes[start..start + 4096]),
                        Err(error) => assert!(block == rotten && matches!(error, StoreError::Rot { .. }), "{error}"),
                    }
                }
                let intact = (1 + rotten as usize) * 4096;
                assert_eq!(store.read(target(1), 0, intact).await.expect("read across the cut"), bytes[..intact]);
                let beyond = store.read(target(1), bytes.len() as u64 - 1, 2).await;
                assert!(matches!(beyond, Err(StoreError::Beyond { len }) if len == bytes.len() as u64));
                let state = store.fence(target(1), Epoch(epoch), RequestId(1)).await.expect("fence");
                assert_eq!((state.len, state.cut), (4096, true), "a seal must not count on the record");
            }
        });
    }
}
