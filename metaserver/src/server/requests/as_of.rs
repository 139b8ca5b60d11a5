//! What the readers of a standby see while a diff is half applied: the bucket as its newest complete snapshot has it.

use proto::keys::{self, table};
use proto::service::{class, code};
use tree::rows::TreeError;
use tree::{s3_rows, store};
use types::ids::{BucketId, Tick};

use crate::apply::trees::{inspect, reader_tick};
use crate::server::error::MetaServerError;
use crate::store::{FrozenState, StoreFault, Visit};

/// Rows that a scan reads ahead.
const ROWS_AT_ONCE: usize = 64;

/// Runs `read` on the state, with the rows of a mirrored bucket as its readers see them. `None` if its first copy is not
/// complete.
pub(super) fn read<T>(
    state: &dyn FrozenState,
    mirrored_bucket: Option<BucketId>,
    read: impl FnOnce(&dyn FrozenState) -> Result<T, StoreFault>,
) -> Result<Option<T>, StoreFault> {
    let Some(bucket) = mirrored_bucket else { return read(state).map(Some) };
    match reader_tick(state, bucket)? {
        None => read(state).map(Some),
        Some(0) => Ok(None),
        Some(tick) => read(&AsOf { state, bucket, tick: Tick(tick) }).map(Some),
    }
}

pub(super) fn lacks_first_copy() -> MetaServerError {
    MetaServerError::new(
        class::GIVE_UP,
        code::OTHER,
        "this site is the bucket's standby, and its first copy is not complete",
    )
}

struct AsOf<'a> {
    state: &'a dyn FrozenState,
    bucket: BucketId,
    tick: Tick,
}

impl AsOf<'_> {
    /// The key within the bucket, if this key or prefix is of its rows.
    fn relative(&self, key: &[u8]) -> Option<Vec<u8>> {
        match *key.first()? {
            table::TREE_ROW => key
                .strip_prefix(&keys::tree_row(self.bucket, &[])[..])
                .filter(|key| !key.is_empty())
                .map(<[u8]>::to_vec),
            table::PART if key.len() >= 3 => Some(s3_rows::key_of(key)),
            first @ (table::OBJECT | table::OLD_VERSION | table::UPLOAD | table::TOMBSTONE) => {
                key.starts_with(&keys::content(first, self.bucket, "")).then(|| s3_rows::key_of(key))
            }
            _ => None,
        }
    }

    fn stored(&self, key: &[u8], value: Vec<u8>) -> (Vec<u8>, Vec<u8>) {
        match s3_rows::place_of(self.bucket, key) {
            Some(place) => (place, s3_rows::to_stored(&value)),
            None => (keys::tree_row(self.bucket, key), value),
        }
    }

    /// Whether this is the row of a user's snapshot from an increment that is not committed yet. Readers must not see
    /// it.
    fn is_hidden(&self, key: &[u8], value: &[u8]) -> bool {
        key[0] == tree::keys::SNAPSHOT && store::since(value) > self.tick
    }
}

impl FrozenState for AsOf<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        match self.relative(key) {
            Some(own) if tree::keys::is_seen_by_snapshots(own[0]) => {
                let value =
                    inspect(self.state, self.bucket, 0, |tree| tree.value_at_tick(self.tick, &own)).map_err(fault)?;
                Ok(value.map(|value| self.stored(&own, value).1))
            }
            own => Ok(self.state.get(key)?.filter(|value| !own.is_some_and(|own| self.is_hidden(&own, value)))),
        }
    }

    /// Callers scan within one table.
    fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault> {
        let Some(mut from) = self.relative(start) else { return self.state.scan(start, end, visit) };
        if !tree::keys::is_seen_by_snapshots(from[0]) {
            return self.state.scan(start, end, &mut |key, value| self.is_hidden(&from, value) || visit(key, value));
        }
        let own_end = end.and_then(|end| self.relative(end)).unwrap_or_default();
        let prefix = from[..from.iter().zip(&own_end).take_while(|(one, other)| one == other).count().max(1)].to_vec();
        loop {
            let read = |tree: &mut store::Tree<'_>| tree.values_at_tick(self.tick, &prefix, &from, ROWS_AT_ONCE);
            let rows = inspect(self.state, self.bucket, 0, read).map_err(fault)?;
            let next = rows.get(ROWS_AT_ONCE - 1).map(|(key, _)| keys::after(key));
            for (key, value) in rows {
                let (key, value) = self.stored(&key, value);
                if end.is_some_and(|end| *key >= *end) || !visit(&key, &value) {
                    return Ok(());
                }
            }
            let Some(next) = next else { return Ok(()) };
            from = next;
        }
    }
}

fn fault(error: TreeError) -> StoreFault {
    StoreFault(error.to_string())
}
