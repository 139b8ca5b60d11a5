//! Raising the feature level through all steps, with large tables.

use std::cell::Cell;

use proto::bucket::{Quota, SetQuota, UsageRow};
use proto::keys;
use proto::level;
use proto::members::RaiseLevel;
use proto::meta::CreateBucket;
use proto::operations::{Body, Command};
use proto::volume::VolumeRow;

use super::World;
use crate::apply::txn::{ROWS_AT_ONCE, Txn};
use crate::store::{FrozenState, StateStore, StoreFault, Visit};

const ROW_COUNT: usize = 3 * ROWS_AT_ONCE;

/// Notes the most rows that one scan has taken.
struct WatchedState<'a> {
    store: &'a StateStore,
    longest_scan: Cell<usize>,
}

impl FrozenState for WatchedState<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        self.store.get(key)
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault> {
        let mut count = 0;
        self.store.scan(start, end, &mut |key, value| {
            count += 1;
            self.longest_scan.update(|longest| longest.max(count));
            visit(key, value)
        })
    }
}

#[test]
fn no_step_reads_a_table_in_one_piece() {
    let mut world = World::of_level(level::OF_FIRST_MOUNTS);
    let quota = Quota { bytes: 1 << 40, ..Quota::default() };
    let mut rows = Txn::new(&world.store);
    for number in 0..ROW_COUNT {
        rows.put(keys::account_usage(&format!("other{number}")), &UsageRow { quota, ..UsageRow::default() });
        let name = format!("anna/volume{number}");
        rows.put(
            keys::volume(&name),
            &VolumeRow { name, size: 10, group: "anna/group".into(), ..VolumeRow::default() },
        );
    }
    world.store.write(&rows.into_batch()).expect("write");
    for number in 0..ROW_COUNT {
        let bucket = CreateBucket { name: format!("bucket{number}"), owner: "anna".into(), ..CreateBucket::default() };
        assert_eq!(world.command(1, Body::CreateBucket(bucket)).refusal(), None);
    }
    let set_quota = SetQuota { account: "anna".into(), quota, ..SetQuota::default() };
    assert_eq!(world.command(0, Body::SetQuota(set_quota)).refusal(), None);

    for level in level::OF_FIRST_MOUNTS + 1..=level::CURRENT {
        let state = WatchedState { store: &world.store, longest_scan: Cell::new(0) };
        let mut txn = Txn::new(&state);
        let command = Command { body: Some(Body::RaiseLevel(RaiseLevel { level })), ..Command::default() };
        assert_eq!(crate::apply::apply(&mut txn, &command).expect("apply").refusal(), None);
        assert!(state.longest_scan.get() <= ROWS_AT_ONCE + 1, "level {level}: {}", state.longest_scan.get());
        world.store.write(&txn.into_batch()).expect("write");
    }
    let txn = Txn::new(&world.store);
    let usage: UsageRow = txn.get(&keys::account_usage("anna")).expect("read").expect("it has a quota");
    assert_eq!(usage.other_bytes, Some(10 * ROW_COUNT as u64));
    assert_eq!(txn.scan_prefix(&keys::owned_buckets("anna"), usize::MAX).expect("read").len(), ROW_COUNT);
    assert_eq!(crate::apply::indexes::problem(&txn).expect("read"), None);
}
