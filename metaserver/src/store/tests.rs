//! The contract that both stores keep.

#![allow(clippy::disallowed_methods, reason = "the tests look at their directories, and clean up behind themselves")]

use std::path::Path;
use std::time::Duration;

use platform::Platform;

use super::memory::MemoryStore;
use super::paced_hash::paced_hash;
use super::page::push_row;
use super::reads::LOOKUP_ROWS_MAX;
use super::rocks::RocksStore;
use super::staged::StagedState;
use super::view::FrozenView;
use super::{BACKGROUND_NICE, DiskStore, FrozenState, StateStore};

fn contract(store: &StateStore) {
    rows_of_tables(store, b"");
    // Rows of these tables are cached.
    rows_of_tables(store, &[proto::keys::table::SESSION]);
}

fn rows_of_tables(store: &StateStore, table: &[u8]) {
    let row = |name: &str| [table, name.as_bytes()].concat();
    let put = |name: &str, value: &str| (row(name), Some(value.as_bytes().to_vec()));
    let get = |name: &str| store.get(&row(name)).expect("get").map(|value| String::from_utf8(value).expect("text"));
    store.replace(&[]).expect("empty");
    assert_eq!(get("a"), None);
    store.write(&vec![put("a", "1"), put("c", "3")]).expect("write");
    assert_eq!(get("a").as_deref(), Some("1"));
    store.write(&vec![put("b", "2"), (row("a"), None)]).expect("write");
    assert_eq!(get("a"), None);
    assert_eq!(get("b").as_deref(), Some("2"));
    let seen = |start: &str, end: Option<&str>| {
        let mut seen = Vec::new();
        store
            .scan(&row(start), end.map(row).as_deref(), &mut |key, value| {
                seen.push((key.to_vec(), Some(value.to_vec())));
                true
            })
            .expect("scan");
        seen
    };
    assert_eq!(seen("", None), [put("b", "2"), put("c", "3")]);
    assert_eq!(seen("b", Some("c")), [put("b", "2")]);
    store.replace(&[vec![(row("x"), b"9".to_vec())]]).expect("replace");
    assert_eq!(get("b"), None);
    assert_eq!(get("x").as_deref(), Some("9"));
}

#[test]
fn hash_is_of_its_moment_in_both_stores_and_a_closed_one_can_be_opened_again() {
    let dir = std::env::temp_dir().join(format!("bixi-hash-{}", std::process::id()));
    let opened = dir.clone();
    let again = dir.clone();
    platform::run(|platform| async move {
        let rocks = StateStore::on_disk(RocksStore::open(&opened).expect("open"));
        let memory = StateStore::in_memory(MemoryStore::default());
        let row = |key: &[u8], value: &[u8]| (key.to_vec(), Some(value.to_vec()));
        let mut hashes = Vec::new();
        for store in [&rocks, &memory] {
            store.write(&vec![row(b"a", b"1"), row(b"b", b"2"), row(&[0xff, 1], b"own")]).expect("write");
            let first = paced_hash(FrozenView::of(store, &platform).expect("view"), platform.clock());
            store.write(&vec![row(b"a", b"3")]).expect("write");
            let second = paced_hash(FrozenView::of(store, &platform).expect("view"), platform.clock());
            hashes.push((first.await.expect("hash"), second.await.expect("hash")));
        }
        assert_eq!(hashes[0], hashes[1]);
        assert_ne!(hashes[0].0, hashes[0].1);
        while !rocks.close(&platform) {
            platform.clock().sleep(std::time::Duration::from_millis(5)).await;
        }
        assert!(
            rocks.get(b"a").is_err() && rocks.write(&Vec::new()).is_err() && FrozenView::of(&rocks, &platform).is_err()
        );
        let store = RocksStore::open(&again).expect("the directory is released");
        assert_eq!(store.get(b"a").expect("get").as_deref(), Some(b"3".as_slice()));
    });
    std::fs::remove_dir_all(&dir).expect("clean up");
}

#[test]
fn both_stores_keep_the_contract() {
    contract(&StateStore::in_memory(MemoryStore::default()));
    let dir = std::env::temp_dir().join(format!("bixi-state-{}", std::process::id()));
    contract(&StateStore::on_disk(RocksStore::open(&dir).expect("open")));
    let again = RocksStore::open(&dir).expect("open again");
    let row = [&[proto::keys::table::SESSION], b"x".as_slice()].concat();
    assert_eq!(again.get(&row).expect("get"), Some(b"9".to_vec()), "replace is durable");
    drop(again);
    std::fs::remove_dir_all(&dir).expect("clean up");
}

/// A listing of a snapshot, for example, reads all rows that were added after it.
#[test]
fn a_lookup_of_thousands_of_rows_leaves_the_reactor_although_all_are_cached() {
    let dir = std::env::temp_dir().join(format!("bixi-long-lookup-{}", std::process::id()));
    let store = StateStore::on_disk(RocksStore::open(&dir).expect("open"));
    platform::run(|platform| async move {
        let key = |number: usize| (number as u64).to_be_bytes().to_vec();
        store.write(&(0..3 * LOOKUP_ROWS_MAX).map(|number| (key(number), Some(Vec::new()))).collect()).expect("write");
        let reactor = std::thread::current().id();
        for (wanted, is_on_reactor) in [(1000, true), (3 * LOOKUP_ROWS_MAX, false)] {
            let count = move |state: &dyn FrozenState| {
                let mut count = 0;
                state.scan(&[], Some(&key(wanted)), &mut |_, _| {
                    count += 1;
                    true
                })?;
                Ok((count, std::thread::current().id() == reactor))
            };
            let before = store.rows_read();
            assert_eq!(store.look_up(&platform, count).await.expect("scan"), (wanted, is_on_reactor));
            assert!(store.rows_read() - before <= LOOKUP_ROWS_MAX as u64);
        }
        while !store.close(&platform) {
            platform.clock().sleep(Duration::from_millis(5)).await;
        }
    });
    std::fs::remove_dir_all(&dir).expect("clean up");
}

/// A staged state whose only row has this key, written and flushed.
async fn staged_with(store: &StateStore, platform: &Platform, key: &[u8]) -> StagedState {
    let mut staged = StagedState::beside(store, platform).expect("stage");
    let mut page = Vec::new();
    push_row(&mut page, key, b"staged");
    staged.write(page.into()).await.expect("write");
    staged.flush(platform).await.expect("flush");
    staged
}

async fn keys_of(view: &FrozenView) -> Vec<Vec<u8>> {
    let read = view.read(|state| {
        let mut keys = Vec::new();
        let mut note = |key: &[u8], _: &[u8]| {
            keys.push(key.to_vec());
            true
        };
        state.scan(&[], None, &mut note).map(|()| keys)
    });
    read.await.expect("read")
}

async fn close(store: &StateStore, platform: &Platform) {
    while !store.close(platform) {
        platform.clock().sleep(Duration::from_millis(5)).await;
    }
}

fn folders(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).expect("list").flatten().filter(|entry| entry.path().is_dir());
    let mut names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

#[test]
fn staged_state_begins_empty_and_replaces_the_old_one_only_when_activated() {
    let dir = std::env::temp_dir().join(format!("bixi-staged-{}", std::process::id()));
    let path = dir.clone();
    platform::run(|platform| async move {
        let rocks = StateStore::on_disk(RocksStore::open(&path).expect("open"));
        for store in [&rocks, &StateStore::in_memory(MemoryStore::default())] {
            let view = || FrozenView::of(store, &platform).expect("view");
            let old = [proto::keys::table::SESSION];
            store.write(&vec![(old.to_vec(), Some(b"1".to_vec()))]).expect("write");
            let before = view();
            drop(staged_with(store, &platform, b"abandoned").await);
            let staged = staged_with(store, &platform, b"new").await;
            store.write(&vec![(b"meanwhile".to_vec(), Some(b"2".to_vec()))]).expect("write");
            assert!(store.get(&old).expect("get").is_some() && store.get(b"new").expect("get").is_none());
            staged.activate(&platform).expect("activate");
            assert_eq!(store.get(&old).expect("get"), None, "no cached row survives");
            assert_eq!(keys_of(&view()).await, [b"new"]);
            assert_eq!(keys_of(&before).await, [old], "a view outlives its state");
            assert!(store.size_bytes() > 0);
        }
        close(&rocks, &platform).await;
        assert_eq!(folders(&path), ["state-3"]);
        assert!(RocksStore::open(&path).expect("open").get(b"new").expect("get").is_some());
    });
    std::fs::remove_dir_all(&dir).expect("clean up");
}

#[test]
fn leftovers_go_when_asked_and_a_damaged_state_only_when_it_is_replaced() {
    let dir = std::env::temp_dir().join(format!("bixi-leftovers-{}", std::process::id()));
    let path = dir.clone();
    platform::run(|platform| async move {
        drop(RocksStore::open(&path).expect("open"));
        std::fs::create_dir_all(path.join("state-7/half-written")).expect("leftover");
        let beside = || StateStore::on_disk(RocksStore::open_beside(&path, Default::default()).expect("open"));
        close(&beside(), &platform).await;
        assert_eq!(folders(&path), ["state-1", "state-7", "state-beside"]);
        let store = beside();
        store.remove_leftovers(&platform);
        close(&store, &platform).await;
        assert_eq!(folders(&path), ["state-1", "state-beside"]);
        let store = beside();
        staged_with(&store, &platform, b"new").await.activate(&platform).expect("activate");
        close(&store, &platform).await;
        assert_eq!(folders(&path), ["state-2"]);
    });
    std::fs::remove_dir_all(&dir).expect("clean up");
}

/// The nice value of the thread that this folder of /proc describes.
fn nice_value(thread: &Path) -> i32 {
    let status = std::fs::read_to_string(thread.join("stat")).expect("status of the thread");
    let (_, after_name) = status.rsplit_once(") ").expect("name");
    after_name.split(' ').nth(16).expect("field").parse().expect("number")
}

#[test]
fn compactions_and_background_reads_give_way_but_flushes_and_the_reactor_do_not() {
    const NICE_MAX: i32 = 19;
    let own_nice = || nice_value(Path::new("/proc/thread-self"));
    let usual = own_nice();
    let lowered = NICE_MAX.min(usual + i32::from(BACKGROUND_NICE));
    let dir = std::env::temp_dir().join(format!("bixi-priorities-{}", std::process::id()));
    let path = dir.clone();
    platform::run(|platform| async move {
        let rocks = StateStore::on_disk(RocksStore::open(&path).expect("open"));
        let memory = StateStore::in_memory(MemoryStore::default());
        for (store, in_background) in [(&rocks, lowered), (&memory, usual)] {
            let read = store.read_page_in_background(&platform, move |_| Ok(own_nice()));
            assert_eq!(read.await.expect("read"), in_background);
            assert_eq!(store.read_page(&platform, move |_| Ok(own_nice())).await.expect("read"), usual);
        }
        let of_threads = |name: &str| {
            let threads = std::fs::read_dir("/proc/self/task").expect("list").flatten().map(|entry| entry.path());
            let is_named =
                |thread: &Path| std::fs::read_to_string(thread.join("comm")).is_ok_and(|own| own.trim_end() == name);
            Vec::from_iter(threads.filter(|thread| is_named(thread)).map(|thread| nice_value(&thread)))
        };
        assert_eq!(of_threads("rocksdb:low"), [lowered]);
        assert_eq!(of_threads("rocksdb:high"), [usual]);
        assert_eq!(own_nice(), usual);
        close(&rocks, &platform).await;
    });
    std::fs::remove_dir_all(&dir).expect("clean up");
}
