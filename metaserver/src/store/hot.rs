//! A cache of the rows that nearly every command reads: session, bucket, cluster, counters. A command needs half a
//! dozen of them, and each lookup in RocksDB costs microseconds.
//!
//! The cache is write-through: it holds nothing that the database does not.
//!
//! It holds at most [`ROWS_MAX`] rows of at most [`VALUE_MAX`] bytes.

use std::num::NonZeroUsize;

use lru::LruCache;
use proto::keys::table;

const ROWS_MAX: NonZeroUsize = NonZeroUsize::new(8192).unwrap();
/// A longer value is not kept.
const VALUE_MAX: usize = 1024;

/// A row's value; `None` if the row does not exist.
type Value = Option<Vec<u8>>;

/// The most recently read rows.
pub(super) struct HotRows(LruCache<Vec<u8>, Value>);

impl Default for HotRows {
    fn default() -> HotRows {
        HotRows(LruCache::new(ROWS_MAX))
    }
}

/// Whether rows like this one are read again and again.
pub(super) fn is_hot(key: &[u8]) -> bool {
    matches!(
        key.first(),
        Some(
            &(table::CLUSTER
                | table::COUNTER
                | table::SESSION
                | table::ACCOUNT
                | table::DISK
                | table::CHUNK
                | table::BUCKET
                | table::BUCKET_NUMBER
                | table::CLOCK
                | table::SETTING
                | table::USAGE
                | table::EVENT_QUEUE
                | table::ACCOUNT_USAGE
                | table::ACCESS_KEY
                | table::VOLUME
                | table::VOLUME_NUMBER
                | table::TREE_BUCKET
                | table::TREE_ROW)
        )
    )
}

impl HotRows {
    /// The cached value; `None` on a cache miss.
    pub(super) fn get(&mut self, key: &[u8]) -> Option<Value> {
        self.0.get(key).cloned()
    }

    /// Caches the result of a database read.
    pub(super) fn learn(&mut self, key: &[u8], value: &Value) {
        if value.as_ref().is_none_or(|value| value.len() <= VALUE_MAX) {
            self.0.put(key.to_vec(), value.clone());
        }
    }

    /// Updates a cached row after a database write.
    pub(super) fn change(&mut self, key: &[u8], value: Option<&[u8]>) {
        match value {
            Some(value) if value.len() > VALUE_MAX => drop(self.0.pop(key)),
            value => {
                if let Some(known) = self.0.peek_mut(key) {
                    *known = value.map(<[u8]>::to_vec);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{HotRows, ROWS_MAX, VALUE_MAX};

    #[test]
    fn what_changes_is_followed_and_what_is_too_long_is_not_kept() {
        let mut rows = HotRows::default();
        assert_eq!(rows.get(b"a"), None, "nothing is known");
        rows.learn(b"a", &None);
        assert_eq!(rows.get(b"a"), Some(None), "it is known that there is none");
        rows.change(b"a", Some(b"1"));
        assert_eq!(rows.get(b"a"), Some(Some(b"1".to_vec())));
        rows.change(b"b", Some(b"2"));
        assert_eq!(rows.get(b"b"), None, "a change alone makes no row hot");
        rows.change(b"a", Some(&vec![0; VALUE_MAX + 1]));
        assert_eq!(rows.get(b"a"), None);
        rows.learn(b"a", &Some(b"3".to_vec()));
        rows.change(b"a", None);
        assert_eq!(rows.get(b"a"), Some(None));
    }

    #[test]
    fn rows_in_use_outlive_those_that_are_not() {
        let mut rows = HotRows::default();
        rows.learn(b"used", &Some(b"1".to_vec()));
        rows.learn(b"unused", &Some(b"1".to_vec()));
        for number in 0..2 * ROWS_MAX.get() {
            rows.learn(&number.to_be_bytes(), &None);
            assert!(rows.get(b"used").is_some(), "{number}");
        }
        assert_eq!(rows.get(b"unused"), None);
        assert_eq!(rows.0.len(), ROWS_MAX.get());
    }
}
