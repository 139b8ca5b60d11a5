//! Promises of large disks: what a checkpoint writes and a start reads, further data files, and a slow start.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use platform::fault::DiskFault;
use proto::chunk::{Fence, Inventory};
use proto::level;
use proto::service::{Answer, Request, code};
use rpc::call::Call;
use types::ids::{ChunkId, PlacementId, RequestId, StoreId};

use super::{append, open_with, pattern, simulated, small, target};
use crate::service::ChunkService;
use crate::store::config::StoreConfig;
use crate::store::fabricate::FabricatedShard;
use crate::store::shard::ShardKey;
use crate::store::{Store, StoreError};

const SLOT: u64 = 64 << 10;

#[test]
fn checkpoint_writes_and_start_reads_do_not_grow_with_the_shards() {
    simulated(|sim| async move {
        let platform = sim.node();
        let config = StoreConfig { slot_size: 16 << 10, ..small() };
        let store = open_with(&platform, config).await;
        let shard =
            |number| FabricatedShard { key: ShardKey { chunk: ChunkId(number), ..target(number) }, len_bytes: 9 };
        store.fabricate((1..=10_000).map(shard)).await.expect("fabricated");
        let before = sim.image();
        store.delete(&[PlacementId(5)]).await.expect("delete");
        let after = sim.image();
        assert_eq!(before.file("checkpoint-2"), after.file("checkpoint-2"));
        let old = before.file("journal-2").expect("journal");
        let new = after.file("journal-2").expect("journal");
        assert_eq!(old.chunks(4096).zip(new.chunks(4096)).filter(|(old, new)| old != new).count(), 1);
        append(&platform, &store, 20_000, 1, 0, b"open").await.expect("append");
        sim.crash();
        let platform = sim.node();
        let reads = Cell::new(0);
        let disk = platform.open_disk("/d".as_ref()).expect("disk");
        let count = || reads.update(|reads| reads + 1);
        let store = Store::open_with_progress(platform, disk, StoreId(77), config, &count).await.expect("store");
        assert!(reads.get() < 20, "{} reads", reads.get());
        assert_eq!(store.shard_count(), 10_000);
        let page = store.inventory(Inventory { after: 100, upto: u64::MAX, ..Inventory::default() });
        assert_eq!((page.shards.len(), page.upto), (4000, 4100));
    });
}

#[test]
fn shard_spans_data_files_and_a_missing_one_is_named() {
    simulated(|sim| async move {
        let platform = sim.node();
        let config = StoreConfig { file_bytes: 2 * SLOT, ..small() };
        let store = open_with(&platform, config).await;
        append(&platform, &store, 1, 1, 0, &pattern(1, 330_000)).await.expect("append");
        sim.crash();
        let store = open_with(&sim.node(), config).await;
        assert_eq!(store.read(target(1), 0, 330_000).await.expect("read"), pattern(1, 330_000));
        sim.crash();
        let image = sim.image();
        for (file, named) in [("data", "data"), ("data-1-2", "data-1-*"), ("data-2-4", "data-2-*")] {
            sim.restore(&image);
            let platform = sim.node();
            let disk = platform.open_disk("/d".as_ref()).expect("disk");
            disk.remove(file).await.expect("it was there");
            let opened = Store::open(platform, disk, StoreId(77), config).await;
            assert!(matches!(opened, Err(StoreError::FileMissing { name }) if name == named), "{file}");
            sim.crash();
        }
    });
}

#[test]
fn data_file_is_missed_from_its_first_append_on() {
    for (appends, file) in [(1, "data"), (3, "data-1-2")] {
        simulated(|sim| async move {
            let platform = sim.node();
            let config = StoreConfig { file_bytes: 2 * SLOT, named_batch_slots: 48, ..small() };
            let store = open_with(&platform, config).await;
            for placement in 1..=appends {
                append(&platform, &store, placement, 1, 0, b"a slot each").await.expect("append");
            }
            sim.crash();
            let platform = sim.node();
            let disk = platform.open_disk("/d".as_ref()).expect("disk");
            disk.remove(file).await.expect("it was there");
            let opened = Store::open(platform, disk, StoreId(77), config).await;
            assert!(matches!(opened, Err(StoreError::FileMissing { .. })), "{file}");
        });
    }
}

#[test]
fn file_that_cannot_grow_makes_the_store_full_until_it_may_have_further_ones() {
    simulated(|sim| async move {
        let platform = sim.node();
        let config = StoreConfig { feature_level: level::STORE_JOURNAL - 1, file_bytes: 2 * SLOT, ..small() };
        let store = open_with(&platform, config).await;
        sim.fault(DiskFault::FileSizeMax(3 * SLOT));
        for placement in 1..=4 {
            assert_eq!(append(&platform, &store, placement, 1, 0, b"a slot each").await.is_ok(), placement < 4);
        }
        assert_eq!(store.space().available, 0);
        assert!(matches!(append(&platform, &store, 5, 1, 0, b"more").await, Err(StoreError::Full)));
        store.raise_level(level::STORE_JOURNAL);
        assert!(store.space().available > 0);
        append(&platform, &store, 6, 1, 0, b"more").await.expect("append");
        sim.crash();
        let store = open_with(&sim.node(), StoreConfig { feature_level: level::STORE_JOURNAL, ..config }).await;
        assert_eq!(store.read(target(6), 0, 4).await.expect("read"), b"more"[..]);
        assert_eq!(store.read(target(3), 0, 6).await.expect("read"), b"a slot"[..]);
    });
}

#[test]
fn starting_store_is_unavailable_and_silent_without_progress() {
    simulated(|sim| async move {
        let platform = sim.node();
        let service = ChunkService::default();
        let id = StoreId(77);
        let clock = platform.clock();
        let handler = service.handler(&platform, Rc::new(|_| unreachable!("a fence is for a store")));
        let fence = || {
            let body = Request::Fence(Fence { shard: target(1).name(), epoch: 2 });
            handler(Call {
                store: id,
                request: RequestId(1),
                deadline: clock.now(),
                roles: proto::roles::Roles::ALL,
                body,
                payload: Bytes::new(),
            })
        };
        service.expect(id, clock.now());
        assert!(matches!(fence().await.answer, Answer::Failed(failure) if failure.code == code::DISK));
        assert_eq!(service.starting(clock.now()), [id]);
        clock.sleep(Duration::from_secs(31)).await;
        assert_eq!(service.starting(clock.now()), []);
        let disk = platform.open_disk("/d".as_ref()).expect("disk");
        let reported_again = async {
            while service.starting(clock.now()).is_empty() {
                clock.sleep(Duration::from_micros(10)).await;
            }
        };
        let (opened, ()) = futures_util::future::join(service.open(&platform, disk, id, small()), reported_again).await;
        assert!(opened.is_ok() && service.starting(clock.now()).is_empty());
        assert!(matches!(fence().await.answer, Answer::Shard(_)));
    });
}

/// The size of the reference installation, on a real file system.
#[test]
fn start_of_a_store_of_20_tb_reads_under_1000_times() {
    let dir = std::env::temp_dir().join(format!("bixi-store-large-{}", std::process::id()));
    platform::run(|platform| async move {
        let disk = platform.open_disk(&dir).expect("disk");
        let config = StoreConfig::default();
        let store = Store::open(platform.clone(), disk.clone(), StoreId(1), config).await.expect("store");
        let key = |number| ShardKey { chunk: ChunkId(number), ..target(number) };
        let shards = (1..=480_000).map(|number| FabricatedShard { key: key(number), len_bytes: 39 << 20 });
        store.fabricate(shards).await.expect("fabricated");
        drop(store);
        let reads = Cell::new(0);
        let count = || reads.update(|reads| reads + 1);
        let store = Store::open_with_progress(platform, disk, StoreId(1), config, &count).await.expect("store");
        #[expect(clippy::disallowed_methods, reason = "a test cleans up behind itself")]
        std::fs::remove_dir_all(&dir).expect("clean up");
        assert_eq!((store.shard_count(), store.0.data.further_count()), (480_000, 18));
        assert!(reads.get() < 1000, "{} reads", reads.get());
    });
}
