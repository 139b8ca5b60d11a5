//! Listings: range scans that roll keys up to common prefixes by jumping over them.

use proto::ask::{ObjectListing, PartListing, UploadListing};
use proto::keys;
use proto::query::{AskObjects, AskParts, AskUploads, ListedObject, ListedPart, ListedUpload, common_prefix};
use proto::rows::{BodyRow, PartRow, UploadRow};

use crate::apply::txn::{Row, Txn};
use crate::store::{FrozenState, StoreFault};

/// The most rows of one page.
const PAGE_MAX: usize = 1000;

pub(super) fn objects(store: &dyn FrozenState, ask: &AskObjects) -> Result<ObjectListing, StoreFault> {
    let partition = keys::partition_of(ask.bucket);
    let base = keys::object(partition, ask.bucket(), "");
    let max = (ask.max as usize).min(PAGE_MAX);
    let mut page = ObjectListing::default();
    if max == 0 {
        return Ok(page);
    }
    let end = keys::after_prefix(&keys::object(partition, ask.bucket(), &ask.prefix));
    let mut start = keys::object(partition, ask.bucket(), &ask.prefix);
    if !ask.after.is_empty() && ask.after.as_str() >= ask.prefix.as_str() {
        let after_rolled = common_prefix(&ask.after, &ask.prefix, &ask.delimiter).filter(|rolled| *rolled == ask.after);
        start = match after_rolled {
            // The marker is itself a common prefix: everything below it was already listed.
            Some(rolled) => match keys::after_prefix(&keys::object(partition, ask.bucket(), rolled)) {
                Some(next) => next,
                None => return Ok(page),
            },
            None => {
                let mut next = keys::object(partition, ask.bucket(), &ask.after);
                next.push(0);
                next
            }
        };
    } else if !ask.after.is_empty() && ask.after > ask.prefix {
        return Ok(page);
    }
    loop {
        let mut jump = None;
        let mut fault = None;
        let mut full = false;
        store.scan(&start, end.as_deref(), &mut |key, value| {
            let Ok(name) = std::str::from_utf8(&key[base.len()..]) else {
                fault = Some(StoreFault("object key is not UTF-8".into()));
                return false;
            };
            if page.listed.len() + page.prefixes.len() == max {
                full = true;
                return false;
            }
            if let Some(prefix) = common_prefix(name, &ask.prefix, &ask.delimiter) {
                page.prefixes.push(prefix.to_owned());
                page.next_after = prefix.to_owned();
                jump = keys::after_prefix(&keys::object(partition, ask.bucket(), prefix));
                return false;
            }
            match listed(name, value) {
                Ok(row) => page.listed.push(row),
                Err(error) => {
                    fault = Some(error);
                    return false;
                }
            }
            true
        })?;
        if let Some(fault) = fault {
            return Err(fault);
        }
        if full {
            page.truncated = true;
        }
        match jump {
            Some(next) if !full => start = next,
            _ => break,
        }
    }
    if page.truncated {
        let last_key = page.listed.last().map(|row| row.key.as_str()).unwrap_or_default();
        let last_prefix = page.prefixes.last().map(String::as_str).unwrap_or_default();
        page.next_after = last_key.max(last_prefix).to_owned();
    }
    Ok(page)
}

pub(super) fn listed(key: &str, row: &[u8]) -> Result<ListedObject, StoreFault> {
    proto::listing_fields::listed_object(key, row).ok_or_else(|| StoreFault("an object's row cannot be read".into()))
}

/// A page of unfinished uploads, by key, then upload.
pub(super) fn uploads(state: &dyn FrozenState, ask: &AskUploads) -> Result<UploadListing, StoreFault> {
    let max = (ask.max as usize).min(PAGE_MAX);
    let keys_with = |prefix: &str| keys::content(keys::table::UPLOAD, ask.bucket(), prefix);
    let end = keys::after_prefix(&keys_with(&ask.prefix));
    let mut page = UploadListing::default();
    let mut jump = (max > 0).then(|| after_marker(ask).max(keys_with(&ask.prefix)));
    while let Some(start) = jump.take().filter(|start| end.as_ref().is_none_or(|end| start < end)) {
        let mut add = |key: &[u8], value: &[u8]| {
            let row = UploadRow::from_bytes(value)?;
            let prefix = common_prefix(&row.key, &ask.prefix, &ask.delimiter);
            // If the marker is itself a common prefix, everything below it was already listed.
            let is_new = prefix != Some(&ask.after_key);
            page.truncated = is_new && page.uploads.len() + page.prefixes.len() == max;
            match prefix {
                _ if page.truncated => {}
                Some(prefix) => {
                    jump = keys::after_prefix(&keys_with(prefix));
                    page.prefixes.extend(is_new.then(|| prefix.to_owned()));
                }
                None => page.uploads.push(ListedUpload { upload: keys::upload_of(key).unwrap_or(0), row }),
            }
            Ok::<_, StoreFault>(!page.truncated && jump.is_none())
        };
        let mut goes_on = Ok(true);
        state.scan(&start, end.as_deref(), &mut |key, value| {
            goes_on = add(key, value);
            matches!(goes_on, Ok(true))
        })?;
        goes_on?;
    }
    Ok(page)
}

/// The first place at which an upload after the listing's marker can be. A marker without an upload stands for all of its key.
fn after_marker(ask: &AskUploads) -> Vec<u8> {
    if ask.after_key.is_empty() {
        return Vec::new();
    }
    let upload = if ask.after_upload == 0 { u64::MAX } else { ask.after_upload };
    keys::after(&keys::upload(keys::partition_of(ask.bucket), ask.bucket(), &ask.after_key, upload))
}

/// An upload and a page of its parts, without their bodies.
pub(super) fn parts(txn: &Txn<'_>, ask: &AskParts) -> Result<PartListing, StoreFault> {
    let partition = keys::partition_of(ask.bucket);
    let mut page = PartListing::default();
    let Some(row) = txn.get(&keys::upload(partition, ask.bucket(), &ask.key, ask.upload))? else { return Ok(page) };
    page.uploads.push(ListedUpload { upload: ask.upload, row });
    let max = (ask.max as usize).min(10_000);
    let from = keys::after(&keys::part(partition, ask.upload, ask.after));
    let rows = txn.scan_prefix_from(&keys::parts(partition, ask.upload), &from, max + 1)?;
    page.truncated = rows.len() > max;
    for (key, value) in rows.into_iter().take(max) {
        let row = PartRow { body: BodyRow::default(), ..PartRow::from_bytes(&value)? };
        page.parts.push(ListedPart { number: keys::part_of(&key).unwrap_or(0), row });
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use types::ids::BucketId;

    use super::*;
    use crate::store::StateStore;
    use crate::store::memory::MemoryStore;

    const BUCKET: BucketId = BucketId(7);

    /// The uploads are numbered from 1, and the first has these many parts.
    fn store_with(upload_keys: &[&str], part_count: u32) -> StateStore {
        let store = StateStore::in_memory(MemoryStore::default());
        let partition = keys::partition_of(BUCKET);
        let mut txn = Txn::new(&store);
        for (upload, key) in (1..).zip(upload_keys) {
            let row = UploadRow { key: (*key).into(), ..UploadRow::default() };
            txn.put(keys::upload(partition, BUCKET, key, upload), &row);
        }
        (1..=part_count).for_each(|number| txn.put(keys::part(partition, 1, number), &PartRow::default()));
        txn.put(keys::part(partition, 2, 1), &PartRow::default());
        store.write(&txn.into_batch()).expect("write");
        store
    }

    /// Each upload of a part asks for the upload's row in this way.
    #[test]
    fn a_page_of_parts_reads_only_that_page() {
        let store = store_with(&["key"], 10_000);
        let cases =
            [(0, 0, 0, true), (0, 3, 3, true), (9_997, 3, 3, false), (9_999, 3, 1, false), (u32::MAX, 3, 0, false)];
        for (after, max, count, truncated) in cases {
            let before = store.rows_read();
            let ask = AskParts { bucket: BUCKET.0, key: "key".into(), upload: 1, after, max };
            let page = parts(&Txn::new(&store), &ask).expect("store is sound");
            assert!(page.parts.iter().map(|part| part.number).eq((1..=count).map(|step| after + step)), "{ask:?}");
            assert_eq!((page.uploads.len(), page.truncated), (1, truncated), "{ask:?}");
            assert!(store.rows_read() - before <= u64::from(max) + 2, "{ask:?}");
        }
    }

    #[test]
    fn a_listing_of_uploads_jumps_over_a_common_prefix() {
        let store = store_with(&[vec!["dir/key"; 1000], vec!["last"]].concat(), 0);
        let ask = AskUploads { bucket: BUCKET.0, delimiter: "/".into(), max: 10, ..AskUploads::default() };
        let page = uploads(&store, &ask).expect("store is sound");
        assert_eq!((page.prefixes, page.uploads.len()), (vec!["dir/".to_owned()], 1));
        assert_eq!(store.rows_read(), 2);
    }

    #[test]
    fn every_page_of_uploads_is_what_a_filter_of_all_gives() {
        let upload_keys = ["a", "a", "a\0b", "a/", "a/b", "a/b", "a/b/c", "a0", "ab/c", "b"];
        let store = store_with(&upload_keys, 0);
        let texts = ["", "a", "a\0", "a/", "a/b", "a/b/", "ab", "b", "c"];
        let starts = texts.iter().flat_map(|prefix| texts.map(|after_key| (*prefix, after_key)));
        for ((prefix, after_key), delimiter) in starts.flat_map(|start| ["", "/", "b"].map(|one| (start, one))) {
            for (after_upload, max) in [(0, 1), (0, 100), (1, 2), (5, 100)] {
                let is_after = |key: &str, upload| match after_upload {
                    0 => key > after_key,
                    _ => (key, upload) > (after_key, after_upload),
                };
                let rest =
                    (1..).zip(upload_keys).filter(|(upload, key)| key.starts_with(prefix) && is_after(key, *upload));
                let mut expected =
                    Vec::from_iter(rest.map(|(upload, key)| common_prefix(key, prefix, delimiter).ok_or(upload)));
                expected.dedup();
                expected.retain(|entry| *entry != Ok(after_key));
                let truncated = expected.len() > max as usize;
                expected.truncate(max as usize);

                let [prefix, delimiter, after_key] = [prefix, delimiter, after_key].map(String::from);
                let ask = AskUploads { bucket: BUCKET.0, prefix, delimiter, after_key, after_upload, max };
                let page = uploads(&store, &ask).expect("store is sound");
                assert_eq!(page.prefixes, Vec::from_iter(expected.iter().filter_map(|entry| entry.ok())), "{ask:?}");
                let numbers = Vec::from_iter(page.uploads.iter().map(|listed| listed.upload));
                assert_eq!(numbers, Vec::from_iter(expected.iter().filter_map(|entry| entry.err())), "{ask:?}");
                assert_eq!(page.truncated, truncated, "{ask:?}");
            }
        }
    }
}
