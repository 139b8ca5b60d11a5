//! Space unique to a snapshot: data that it shares with neither the previous snapshot, the next one nor the volume.
//! Nothing is overwritten in place, so data that two snapshots share is shared by all between them.

use std::collections::{BTreeMap, BTreeSet};

use async_recursion::async_recursion as boxed;
use proto::volume::SnapshotRow;

use super::read_root;
use crate::chunk::reader::ChunkReader;
use crate::meta::MetaClient;
use crate::volume::admin::{chunks, named, snapshots};
use crate::volume::config::MaintenanceConfig;
use crate::volume::error::VolumeError;
use crate::volume::index::PAGE_SPAN;
use crate::volume::index::mapped::{Change, Mapped, compare};

/// Pages of indexes that are compared at most, and indexes that are read.
const PAGES_MAX: usize = 8192;
const INDEXES_MAX: usize = 256;
/// Pages that are passed without giving other tasks a turn.
const PAGES_AT_ONCE: u64 = 1024;

/// Unique bytes by snapshot number, as of the volume's last checkpoint. Snapshots are omitted while an index is not
/// stored yet, or if counting would take too long.
///
/// # Errors
/// There is no such volume, an index cannot be read.
#[boxed(?Send)]
pub async fn unique(meta: &MetaClient, reader: &ChunkReader, name: &str) -> Result<BTreeMap<u64, u64>, VolumeError> {
    let row = named(meta, name).await?;
    let mut all: Vec<SnapshotRow> = snapshots(meta, row.id()).await?;
    all.retain(|snapshot| !snapshot.is_internal());
    all.sort_by_key(|snapshot| snapshot.number);
    let mut found = BTreeMap::new();
    if all.is_empty() || all.len() > INDEXES_MAX || all.iter().any(|snapshot| !snapshot.ready) {
        return Ok(found);
    }
    // Data that a clone shares with its base does not count.
    let own: BTreeSet<u64> = chunks(meta, row.id()).await?.into_iter().map(|chunk| chunk.chunk).collect();
    let open = async |root: &[_]| {
        let index = read_root(reader, root).await?;
        Ok::<Mapped, VolumeError>(Mapped::new(reader.clone(), index, MaintenanceConfig::default().extents_max, None))
    };
    let mut pages = PAGES_MAX;
    let mut before = None;
    let mut this = open(&all[0].root).await?;
    for (at, snapshot) in all.iter().enumerate() {
        let next = match all.get(at + 1) {
            Some(next) => Some(open(&next.root).await?),
            None if row.base_to_read().is_some() => None,
            None => Some(open(&row.root).await?),
        };
        let others = [before.as_ref(), next.as_ref()];
        let Some(bytes) = only_in(&this, others, snapshot.size, Some(&own), &mut pages).await? else { break };
        found.insert(snapshot.number, bytes);
        let Some(next) = next else { break };
        before = Some(std::mem::replace(&mut this, next));
    }
    Ok(found)
}

/// Bytes of `map` that none of `others` shares; with `own`, only those in these chunks. `None` when the pages that may be
/// compared are used up.
pub(super) async fn only_in(
    map: &Mapped,
    others: [Option<&Mapped>; 2],
    size: u64,
    own: Option<&BTreeSet<u64>>,
    pages: &mut usize,
) -> Result<Option<u64>, VolumeError> {
    let mut bytes = 0;
    let mut at = 0;
    while at < size {
        let Some(next) = map.index.borrow().next_mapped(at).filter(|next| *next < size) else { break };
        let number = next / PAGE_SPAN;
        let start = number * PAGE_SPAN;
        let end = ((number + 1) * PAGE_SPAN).min(size);
        at = end;
        if number.is_multiple_of(PAGES_AT_ONCE) {
            platform::tasks::yield_now().await;
        }
        let stored = map.index.borrow().stored_at(number);
        let is_same = |other: &&Mapped| stored.is_some() && other.index.borrow().stored_at(number) == stored;
        if others.iter().flatten().any(is_same) {
            continue;
        }
        if *pages == 0 {
            return Ok(None);
        }
        *pages -= 1;
        let pieces = map.lookup(start, end - start).await?;
        let mut differs = Vec::new();
        for other in others.into_iter().flatten() {
            let mut found = Vec::new();
            compare(&other.lookup(start, end - start).await?, &pieces, &mut found);
            differs.push(found);
        }
        for piece in
            pieces.iter().filter(|piece| piece.at.is_some_and(|(chunk, _)| own.is_none_or(|own| own.contains(&chunk))))
        {
            bytes += changed_in_all(piece.start, piece.len, &differs);
        }
    }
    Ok(Some(bytes))
}

/// Counts the bytes of a range that every comparison in `differs` reports as changed.
fn changed_in_all(start: u64, len: u64, differs: &[Vec<Change>]) -> u64 {
    let mut at = start;
    let end = start + len;
    let mut sum = 0;
    while at < end {
        let mut upto = end;
        let mut is_changed = true;
        for changes in differs {
            let behind = changes.partition_point(|change| change.start <= at);
            let Some(change) = behind.checked_sub(1).and_then(|place| changes.get(place)) else { continue };
            upto = upto.min((change.start + change.len).max(at + 1));
            is_changed &= change.is_changed;
        }
        sum += if is_changed { upto - at } else { 0 };
        at = upto;
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::{Change, changed_in_all};

    #[test]
    fn bytes_count_that_are_changed_on_both_sides() {
        let change = |start, len, is_changed| Change { start, len, is_changed };
        let before = vec![change(0, 10, true), change(10, 10, false), change(20, 20, true)];
        let behind = vec![change(0, 5, false), change(5, 20, true), change(25, 15, false)];
        assert_eq!(changed_in_all(0, 40, &[before.clone(), behind]), 5 + 5);
        assert_eq!(changed_in_all(3, 10, &[before]), 7);
        assert_eq!(changed_in_all(3, 10, &[]), 10);
    }
}
