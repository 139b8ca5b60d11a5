//! Gives back the space of deleted values in RocksDB's blob files, where the bodies of small objects lie.
//!
//! RocksDB's garbage collection rewrites the oldest files whether or not anything in them is dead. So it is switched on only
//! while a quarter of all their bytes is dead.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use platform::Platform;
use rocksdb::DB;

use crate::store::StoreFault;

const DEAD_SHARE: f64 = 0.25;
/// The oldest files that are rewritten together. It bounds the space that a collection needs before it frees any.
const FILES_AT_ONCE: f64 = 4.0;

#[derive(Default)]
pub(super) struct BlobCollection {
    /// Whether the database has been told to collect. A thread that is telling it holds a clone.
    is_on: Arc<AtomicBool>,
}

impl BlobCollection {
    /// Switches the collection on or off, in the background. No file has more than `file_bytes`.
    pub(super) fn adjust(&self, platform: &Platform, db: Arc<DB>, file_bytes: usize) -> Result<(), StoreFault> {
        let bytes = |property| db.property_int_value(property).ok().flatten().unwrap_or(0) as f64;
        let all_bytes = bytes("rocksdb.live-blob-file-size");
        let is_due = bytes("rocksdb.live-blob-file-garbage-size") > DEAD_SHARE * all_bytes;
        if Arc::strong_count(&self.is_on) > 1 || !is_due && !self.is_on.load(Ordering::Acquire) {
            return Ok(());
        }
        let oldest_share = (FILES_AT_ONCE * file_bytes as f64 / all_bytes).min(1.0);
        // The dead bytes may lie in younger files, and then the oldest ones must move to let the collection get there.
        let dead_share_min = if oldest_share < 1.0 { 0.0 } else { DEAD_SHARE };
        let is_on = Arc::clone(&self.is_on);
        let job = move || {
            let set = db.set_options(&[
                ("enable_blob_garbage_collection", &is_due.to_string()),
                ("blob_garbage_collection_age_cutoff", &oldest_share.to_string()),
                ("blob_garbage_collection_force_threshold", &dead_share_min.to_string()),
            ]);
            // A call that has failed may have taken effect all the same, so the next round repeats it.
            is_on.store(is_due || set.is_err(), Ordering::Release);
        };
        platform.blocking_pool().start_thread("state-blobs", job).map_err(|error| StoreFault::of("collect", error))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proto::keys;
    use types::ids::{BlobId, Partition};

    use crate::store::StateStore;
    use crate::store::rocks::RocksStore;

    #[test]
    fn idle_store_gives_back_the_space_of_bodies_deleted_among_live_ones() {
        let dir = std::env::temp_dir().join(format!("bixi-blobs-{}", std::process::id()));
        let path = dir.clone();
        platform::run(|platform| async move {
            let store = StateStore::on_disk(RocksStore::open_sized(&path, 1 << 20).expect("open"));
            let key = |number: u64| keys::blob(Partition(0), BlobId(number));
            let body: Vec<u8> = (0..512).flat_map(|_| platform.random().next_u64().to_le_bytes()).collect();
            (0..3000).for_each(|number| store.write(&vec![(key(number), Some(body.clone()))]).expect("write"));
            store.flush(&platform).await.expect("flush");
            let full_bytes = store.size_bytes();
            assert!(full_bytes > 3000 * 4096, "blob files count");
            // The oldest files stay whole, and no file becomes empty.
            let is_deleted = |number: &u64| *number >= 1200 && !number.is_multiple_of(10);
            store.write(&(0..3000).filter(is_deleted).map(|number| (key(number), None)).collect()).expect("write");
            let shrinking = async {
                while store.size_bytes() > full_bytes * 2 / 3 {
                    store.tidy(&platform).expect("tidy");
                    platform.clock().sleep(Duration::from_millis(50)).await;
                }
            };
            platform.clock().timeout(Duration::from_secs(120), shrinking).await.expect("the space returns");
            for number in 0..3000 {
                assert_eq!(store.get(&key(number)).expect("get"), (!is_deleted(&number)).then(|| body.clone()));
            }
            while !store.close(&platform) {
                platform.clock().sleep(Duration::from_millis(5)).await;
            }
        });
        std::fs::remove_dir_all(&dir).expect("clean up");
    }
}
