//! A cache of the rows that nearly every command reads: session, bucket, cluster, counters. A command needs half a
//! dozen of them, and each lookup in RocksDB costs microseconds.
//!
//! Rows of objects that were read are kept apart, so that they cannot displace those.
//!
//! The cache follows the changes as they enter the write buffer. It is asked only for rows that are not in that buffer.

use std::num::NonZeroUsize;

use lru::LruCache;
use proto::keys::table;

const ROWS_MAX: NonZeroUsize = NonZeroUsize::new(8192).unwrap();
/// A longer value is not kept.
const VALUE_MAX: usize = 1024;
/// Bytes of the cached rows of objects.
const OBJECT_BYTES_MAX: usize = 8 << 20;
/// Large enough for a row with an inline body.
const OBJECT_ROW_MAX: usize = 12 << 10;
/// Bytes that an entry takes beside its key and value, roughly.
const ENTRY_BYTES: usize = 100;

/// A row's value; `None` if the row does not exist.
type Value = Option<Vec<u8>>;

/// The most recently read rows.
pub(super) struct HotRows {
    rows: LruCache<Vec<u8>, Value>,
    objects: LruCache<Vec<u8>, Value>,
    object_bytes: usize,
}

impl Default for HotRows {
    fn default() -> HotRows {
        HotRows { rows: LruCache::new(ROWS_MAX), objects: LruCache::unbounded(), object_bytes: 0 }
    }
}

pub(super) fn is_of_object(key: &[u8]) -> bool {
    matches!(key.first(), Some(&(table::OBJECT | table::BLOB)))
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
                | table::OPEN_CHUNK
                | table::MISSING
                | table::BUCKET
                | table::BUCKET_NUMBER
                | table::CLOCK
                | table::SETTING
                | table::USAGE
                | table::EVENT_QUEUE
                | table::ACCOUNT_USAGE
                | table::ACCESS_KEY
                | table::SEALING
                | table::REVOKED_HOSTS
                | table::KMS
                | table::VOLUME
                | table::VOLUME_NUMBER
                | table::TREE_BUCKET
                | table::TREE_ROW)
        )
    ) || is_of_object(key)
}

impl HotRows {
    /// The cached value; `None` on a cache miss.
    pub(super) fn get(&mut self, key: &[u8]) -> Option<Value> {
        if is_of_object(key) { self.objects.get(key).cloned() } else { self.rows.get(key).cloned() }
    }

    /// Caches the result of a database read.
    pub(super) fn learn(&mut self, key: &[u8], value: &Value) {
        if is_of_object(key) {
            if value.as_ref().is_none_or(|value| value.len() <= OBJECT_ROW_MAX) {
                self.learn_object(key, value);
            }
        } else if value.as_ref().is_none_or(|value| value.len() <= VALUE_MAX) {
            self.rows.put(key.to_vec(), value.clone());
        }
    }

    pub(super) fn clear(&mut self) {
        self.rows.clear();
        self.objects.clear();
        self.object_bytes = 0;
    }

    /// Updates a cached row after a change.
    pub(super) fn change(&mut self, key: &[u8], value: Option<&[u8]>) {
        match value {
            _ if is_of_object(key) => self.forget_object(key),
            Some(value) if value.len() > VALUE_MAX => drop(self.rows.pop(key)),
            value => {
                if let Some(known) = self.rows.peek_mut(key) {
                    *known = value.map(<[u8]>::to_vec);
                }
            }
        }
    }

    fn learn_object(&mut self, key: &[u8], value: &Value) {
        self.forget_object(key);
        self.objects.put(key.to_vec(), value.clone());
        self.object_bytes += entry_bytes(key, value);
        while self.object_bytes > OBJECT_BYTES_MAX
            && let Some((key, value)) = self.objects.pop_lru()
        {
            self.object_bytes -= entry_bytes(&key, &value);
        }
    }

    fn forget_object(&mut self, key: &[u8]) {
        self.object_bytes -= self.objects.pop(key).map_or(0, |value| entry_bytes(key, &value));
    }
}

fn entry_bytes(key: &[u8], value: &Value) -> usize {
    ENTRY_BYTES + key.len() + value.as_ref().map_or(0, Vec::len)
}

#[cfg(test)]
mod tests {
    use super::{HotRows, OBJECT_BYTES_MAX, ROWS_MAX, VALUE_MAX, table};

    #[test]
    fn objects_are_bounded_displace_no_other_row_and_go_when_they_change() {
        let mut rows = HotRows::default();
        let value = Some(vec![1; 4096]);
        let key = |number: u32| [&[table::OBJECT][..], &number.to_be_bytes()].concat();
        rows.learn(b"session", &None);
        (0..10_000).for_each(|number| rows.learn(&key(number), &value));
        assert!(rows.objects.len() <= OBJECT_BYTES_MAX / 4096 && rows.get(b"session").is_some());
        assert_eq!(rows.get(&key(9_999)), Some(value));
        rows.change(&key(9_999), Some(b"new"));
        assert_eq!(rows.get(&key(9_999)), None);
    }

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
        assert_eq!(rows.rows.len(), ROWS_MAX.get());
    }
}
